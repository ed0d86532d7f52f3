//! I32: the StoreAPI, remote read and PromQL show equal samples.
//!
//! Under faults the history judges their answers as it does those of PromQL. At rest they are also
//! compared with each other. Readers rely on the form, too: series are sorted, and no chunk
//! overlaps another one, has samples outside of its times, or goes on over a counter reset. Deltas
//! arrive as a running total without their label.

use proto::labels::{DELTA, TEMPORALITY_LABEL};
use proto::{Labels, LabelsBuilder, STALE_NAN_BITS};
use storage::Chunk;

use super::{Contents, add_samples, missing_from};
use crate::history::{Answer, Question, ReadSeries, split_tenant};
use crate::violation::Violation;
use crate::workload::{DELTAS, histogram};

/// The series of an answer of the StoreAPI or of remote read, as they arrive.
#[derive(Default)]
pub struct Exported {
    series: Vec<(Labels, Vec<(i64, u64)>)>,
}

impl Exported {
    /// Adds samples. A series may go on in the next message.
    pub fn add(&mut self, labels: &Labels, samples: &[(i64, u64)]) -> Result<(), String> {
        match self.series.last_mut() {
            Some((last, _)) if *last > *labels => return Err(format!("{labels} follows {last}")),
            Some((last, all)) if last == labels => all.extend(samples),
            _ => self.series.push((labels.clone(), samples.to_vec())),
        }
        Ok(())
    }

    /// Adds the samples of a chunk.
    pub fn add_chunk(&mut self, labels: &Labels, chunk: &Chunk) -> Result<(), String> {
        let samples = histogram::samples_of(chunk).map_err(|error| format!("{labels}: {error}"))?;
        let times = chunk.min_ms..=chunk.max_ms;
        if let Some((t, _)) = samples.iter().find(|(t, _)| !times.contains(t)) {
            return Err(format!("{labels} at {t} is in a chunk of {times:?}"));
        }
        if let Some(t) = histogram::first_reset(&samples) {
            return Err(format!("a chunk of {labels} goes on over the counter reset at {t}"));
        }
        self.add(labels, &samples)
    }

    /// The series as the history knows them. Chunks may reach beyond the times of the question.
    pub fn read(self, question: &Question, tenant_label: &str) -> Result<Vec<ReadSeries>, String> {
        let mut all = Vec::new();
        for (mut labels, mut samples) in self.series {
            if labels.get(TEMPORALITY_LABEL).is_some() {
                return Err(format!("{labels} has the label of deltas"));
            }
            samples.retain(|(t, _)| (question.from_ms..=question.to_ms).contains(t));
            if labels.get("__name__") == Some(DELTAS) {
                let mut builder = LabelsBuilder::from_labels(&labels);
                builder.set(TEMPORALITY_LABEL, DELTA);
                labels = builder.build().map_err(|error| error.to_string())?;
                take_differences(&mut samples);
            }
            let key = split_tenant(&labels, tenant_label).map_err(|error| error.to_string())?;
            all.push(ReadSeries { key, samples });
        }
        Ok(all)
    }
}

fn take_differences(totals: &mut [(i64, u64)]) {
    let mut before = 0.0;
    for (_, bits) in totals.iter_mut().filter(|(_, bits)| *bits != STALE_NAN_BITS) {
        let total = f64::from_bits(*bits);
        *bits = (total - before).to_bits();
        before = total;
    }
}

/// Checks that a reader shows the samples that PromQL shows, which hides stale markers.
pub fn check_equal(reader: &str, promql: &Answer, exported: &Answer) -> Result<(), Violation> {
    let [promql, exported] = [promql, exported].map(contents_of);
    let mut different = missing_from(&promql, &[&exported]);
    different.extend(missing_from(&exported, &[&promql]));
    let Some((key, t)) = different.first() else { return Ok(()) };
    Err(Violation::new("I32", format!("at rest {reader} and PromQL differ in {key} at {t}")))
}

fn contents_of(answer: &Answer) -> Contents {
    let mut contents = Contents::new();
    for series in &answer.series {
        let samples = series.samples.iter().filter(|(_, bits)| *bits != STALE_NAN_BITS);
        add_samples(&mut contents, &series.key, samples.copied());
    }
    contents
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fakes::{bits, key, labels};

    fn answer(samples: &[(i64, u64)]) -> Answer {
        let series = vec![ReadSeries { key: key("a"), samples: samples.to_vec() }];
        Answer { series, ..Answer::default() }
    }

    #[test]
    fn answers_may_differ_only_in_stale_markers() {
        let promql = answer(&[(5, bits(2))]);
        check_equal("it", &promql, &answer(&[(5, bits(2)), (6, STALE_NAN_BITS)])).unwrap();
        for other in [&[][..], &[(5, bits(1))], &[(5, bits(3))], &[(5, bits(2)), (6, bits(3))]] {
            assert!(check_equal("it", &promql, &answer(other)).is_err(), "{other:?}");
        }
    }

    #[test]
    fn series_are_sorted_and_totals_become_deltas() {
        let jobs = labels(&[("__name__", DELTAS), ("tenant_id", "a")]);
        let mut exported = Exported::default();
        exported.add(&jobs, &[(5, bits(2)), (6, STALE_NAN_BITS)]).unwrap();
        exported.add(&jobs, &[(7, bits(5))]).unwrap();
        assert!(exported.add(&labels(&[("__name__", "a")]), &[]).is_err());
        let read = exported.read(&Question::range("n1", Vec::new(), 9, 9), "tenant_id").unwrap();
        assert_eq!(read[0].key.labels.get(TEMPORALITY_LABEL), Some(DELTA));
        assert_eq!(read[0].samples, [(5, bits(2)), (6, STALE_NAN_BITS), (7, bits(3))]);
    }
}
