//! Parses answers of the query API.

use std::collections::BTreeMap;

use proto::{Labels, LabelsBuilder, TenantName};
use serde::Deserialize;

use super::{Answer, ReadSeries};
use crate::workload::value::EMPTY_HISTOGRAM;
use crate::workload::{SeriesKey, histogram};

/// Why a body is no answer with series.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("not an answer of the query API: {0}")]
pub struct ReplyError(pub String);

/// A vector or matrix.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reply {
    /// With a warning the answer may lack samples.
    pub warnings: Vec<String>,
    /// Labels and samples (timestamp in milliseconds, bits of the value). A vector has one each.
    pub series: Vec<(Labels, Vec<(i64, u64)>)>,
}

#[derive(Deserialize)]
struct Body<'a> {
    status: &'a str,
    #[serde(default)]
    warnings: Vec<String>,
    data: Data<'a>,
}

#[derive(Deserialize)]
struct Data<'a> {
    #[serde(borrow)]
    result: Vec<Entry<'a>>,
}

#[derive(Deserialize)]
struct Entry<'a> {
    metric: BTreeMap<String, String>,
    #[serde(borrow)]
    value: Option<Point<'a>>,
    values: Option<Vec<Point<'a>>>,
    #[serde(default)]
    histograms: Vec<(f64, Histogram<'a>)>,
}

#[derive(Deserialize)]
struct Histogram<'a> {
    count: &'a str,
    sum: &'a str,
    /// Which bounds belong to the bucket, the lower and the upper bound, and the count.
    #[serde(default)]
    buckets: Vec<(u8, &'a str, &'a str, &'a str)>,
}

impl Histogram<'_> {
    /// The value that stands for it.
    fn bits(&self) -> Result<u64, ReplyError> {
        let count = number(self.count)?;
        let bits = if count == 0.0 { EMPTY_HISTOGRAM } else { (-count).to_bits() };
        let Some(sent) = histogram::of(bits) else { return Ok(histogram::UNKNOWN) };
        let mut found = vec![[number(self.sum)?; 3]];
        for (_, lower, upper, count) in &self.buckets {
            found.push([number(lower)?, number(upper)?, number(count)?]);
        }
        let sent = sent.to_float();
        let buckets = sent.all_buckets().filter(|bucket| bucket.count != 0.0);
        let buckets = buckets.map(|bucket| [bucket.lower, bucket.upper, bucket.count]);
        let is_same = [[sent.sum; 3]].into_iter().chain(buckets).eq(found);
        Ok(if is_same { bits } else { histogram::UNKNOWN })
    }
}

/// Seconds, and the value as text.
#[derive(Deserialize)]
struct Point<'a>(f64, &'a str);

impl Reply {
    /// Parses the body of a successful answer.
    pub fn parse(body: &[u8]) -> Result<Reply, ReplyError> {
        let text = std::str::from_utf8(body).map_err(|e| ReplyError(e.to_string()))?;
        let Body { status, warnings, data } =
            serde_json::from_str(text).map_err(|e| ReplyError(e.to_string()))?;
        if status != "success" {
            return Err(ReplyError(text.to_owned()));
        }
        let series = data.result.iter().map(series).collect::<Result<_, _>>()?;
        Ok(Reply { warnings, series })
    }

    /// Converts the reply for the history. Every series must name its tenant by `tenant_label`.
    pub fn answer(&self, tenant_label: &str, ended_ms: i64) -> Result<Answer, ReplyError> {
        let series = self.series.iter().map(|(labels, samples)| {
            let key = split_tenant(labels, tenant_label)?;
            Ok(ReadSeries { key, samples: samples.clone() })
        });
        let series = series.collect::<Result<_, ReplyError>>()?;
        Ok(Answer { ended_ms, is_complete: self.warnings.is_empty(), series })
    }

    /// Labels and value of each row of a vector.
    pub fn rows(&self) -> Vec<(Labels, f64)> {
        let mut rows = Vec::new();
        for (labels, samples) in &self.series {
            if let Some((_, bits)) = samples.last() {
                rows.push((labels.clone(), f64::from_bits(*bits)));
            }
        }
        rows
    }

    /// The same for one step of a matrix.
    pub(crate) fn rows_at(&self, at_ms: i64) -> Vec<(Labels, f64)> {
        let rows = self.series.iter().filter_map(|(labels, samples)| {
            let (_, bits) = samples.iter().find(|(time_ms, _)| *time_ms == at_ms)?;
            Some((labels.clone(), f64::from_bits(*bits)))
        });
        rows.collect()
    }
}

/// The series that an answer shows with these labels.
pub fn split_tenant(labels: &Labels, tenant_label: &str) -> Result<SeriesKey, ReplyError> {
    let tenant = labels.get(tenant_label).unwrap_or_default();
    let tenant = TenantName::new(tenant).map_err(|e| ReplyError(format!("{labels}: {e}")))?;
    let mut builder = LabelsBuilder::from_labels(labels);
    builder.remove(tenant_label);
    let labels = builder.build().map_err(|e| ReplyError(e.to_string()))?;
    Ok(SeriesKey { tenant, labels })
}

fn series(entry: &Entry<'_>) -> Result<(Labels, Vec<(i64, u64)>), ReplyError> {
    let labels = Labels::from_pairs(&entry.metric).map_err(|e| ReplyError(e.to_string()))?;
    let mut samples = match (&entry.value, &entry.values) {
        (Some(one), _) => vec![sample(one)?],
        (None, Some(many)) => many.iter().map(sample).collect::<Result<_, _>>()?,
        (None, None) if !entry.histograms.is_empty() => Vec::new(),
        (None, None) => return Err(ReplyError(format!("{labels} has no value"))),
    };
    let is_mixed = !samples.is_empty() && !entry.histograms.is_empty();
    for (seconds, histogram) in &entry.histograms {
        samples.push((milliseconds(*seconds), histogram.bits()?));
    }
    if is_mixed {
        samples.sort_by_key(|(t, _)| *t);
    }
    Ok((labels, samples))
}

fn sample(point: &Point<'_>) -> Result<(i64, u64), ReplyError> {
    let Point(seconds, text) = point;
    Ok((milliseconds(*seconds), number(text)?.to_bits()))
}

pub(super) fn milliseconds(seconds: f64) -> i64 {
    (seconds * 1e3).round() as i64
}

pub(super) fn number(text: &str) -> Result<f64, ReplyError> {
    text.parse().map_err(|_| ReplyError(format!("{text:?} is no value")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MATRIX: &str = r#"{"status":"success","data":{"resultType":"matrix","result":[
        {"metric":{"__name__":"up","tenant_id":"a"},"values":[[1700000000.123,"5"],[1.5,"+Inf"]]}
        ]},"warnings":["n1 is down"]}"#;

    #[test]
    fn series_are_split_into_tenant_and_labels() {
        let reply = Reply::parse(MATRIX.as_bytes()).unwrap();
        let answer = reply.answer("tenant_id", 7).unwrap();
        assert!(!answer.is_complete);
        assert_eq!(answer.series[0].key.to_string(), "a/up{}");
        let samples = [(1_700_000_000_123, 5f64.to_bits()), (1_500, f64::INFINITY.to_bits())];
        assert_eq!(answer.series[0].samples, samples);
    }

    #[test]
    fn vectors_are_rows() {
        let body = r#"{"status":"success","data":{"resultType":"vector","result":[
            {"metric":{"tenant_id":"a"},"value":[3,"NaN"]}]}}"#;
        let reply = Reply::parse(body.as_bytes()).unwrap();
        assert!(reply.warnings.is_empty() && reply.rows()[0].1.is_nan());
    }

    #[test]
    fn anything_else_is_an_error() {
        for body in ["", "{}", r#"{"status":"error"}"#, r#"{"status":"success","data":{}}"#] {
            assert!(Reply::parse(body.as_bytes()).is_err(), "{body}");
        }
        let body = r#"{"status":"success","data":{"result":[{"metric":{},"value":[1,"1"]}]}}"#;
        let reply = Reply::parse(body.as_bytes()).unwrap();
        assert!(reply.answer("tenant_id", 1).is_err());
    }
}
