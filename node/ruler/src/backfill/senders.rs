//! Notices senders that may have a backlog. Results for its times would lack their samples for
//! good. A sender that is gone looks the same, so only the operator can decide.

use proto::labels::METRIC_NAME;
use proto::{Labels, MatchOp, Matcher, is_stale};
use query::Columns;
use read::EndpointReach;
use read::sources::TimeRange;
use read::{QueryOptions, late};

use super::{Reader, Refusal};
use crate::Ruler;
use crate::backfill_client::wire::Plan;
use crate::backfill_client::{HOUR_MS, date};
use crate::definition::Definition;
use crate::schedule::Patience;
use crate::source::TenantSource;

/// A target counts as gone once its last sample is so much older than `--receive.accept-age`.
const GONE_AFTER_MS: i64 = 3 * 3_600_000;
/// The default of Prometheus, for a target with a single sample.
const INTERVAL_MS: i64 = 60_000;

/// OTLP senders have this series in place of `up`.
const TARGET_INFO: &str = "target_info";

/// What the series of a target lacks, after its sample of this time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lack {
    Hole(i64),
    Rest(i64),
}

impl Ruler {
    /// Notes the targets that lack samples of these times, which the nodes would still accept.
    pub(super) async fn check_senders(
        &self,
        reader: &Reader<'_>,
        definition: &Definition,
        read: TimeRange,
        plan: &mut Plan,
    ) -> Result<(), Refusal> {
        let now_ms = self.time_for_backfill()?;
        let accepted_ms = now_ms - self.accept_age_ms;
        if read.end_ms < accepted_ms {
            return Ok(());
        }
        let open = TimeRange { start_ms: read.start_ms.max(accepted_ms), ..read };
        let source = TenantSource::new(self, definition, Patience::None);
        let options = QueryOptions { reach: EndpointReach::Nowhere, ..source.options() };
        let running = reader.querier.admit(options).await?;
        let times = TimeRange { start_ms: accepted_ms - GONE_AFTER_MS, end_ms: now_ms };
        let names = Matcher::new(METRIC_NAME, MatchOp::Regex, &format!("up|{TARGET_INFO}"));
        let names = vec![names.expect("a valid pattern")];
        let lacks = running.inspect(names, times, move |columns| lack_of(columns, open)).await;
        match lacks.map_err(Refusal::from) {
            Ok(lacks) => note(&lacks.unwrap_or_default(), plan),
            Err(Refusal::TooLarge(why)) => {
                plan.warnings.push(format!("cannot check whether senders have a backlog: {why}"));
            }
            Err(refusal) => return Err(refusal),
        }
        Ok(())
    }
}

fn lack_of(columns: &Columns, open: TimeRange) -> Option<Lack> {
    let Columns { timestamps, values, .. } = columns;
    let last = timestamps.len().checked_sub(1)?;
    let interval_ms = |at: usize| late::interval_ms(columns, at).unwrap_or(INTERVAL_MS);
    if !is_stale(values[last]) && timestamps[last] + interval_ms(last) <= open.end_ms {
        return Some(Lack::Rest(timestamps[last]));
    }
    let hole = (0..last).rfind(|at| {
        let [from_ms, to_ms] = [timestamps[*at], timestamps[at + 1]];
        // The first distances may be those between the two servers of a pair.
        let usual_ms = interval_ms(last).max(late::interval_ms(columns, *at).unwrap_or(0));
        !is_stale(values[*at])
            && to_ms - from_ms > 5 * usual_ms / 2
            && from_ms < open.end_ms
            && open.start_ms < to_ms
    });
    hole.map(|at| Lack::Hole(timestamps[at]))
}

fn note(lacks: &[(Labels, Lack)], plan: &mut Plan) {
    let mut stops = Vec::new();
    let mut holes = Vec::new();
    let mut quiet = Vec::new();
    for (labels, lack) in lacks {
        let is_otlp = labels.get(METRIC_NAME) == Some(TARGET_INFO);
        match lack {
            Lack::Rest(time_ms) if is_otlp => quiet.push((*time_ms, labels)),
            Lack::Rest(time_ms) => stops.push((*time_ms, labels)),
            Lack::Hole(time_ms) => holes.push((*time_ms, labels)),
        }
    }
    if let Some(((first_ms, _), (last_ms, labels))) = stops.iter().min().zip(stops.iter().max()) {
        // A correction covers whole hours.
        let end_ms = first_ms - if plan.replaced.is_some() { first_ms % HOUR_MS } else { 0 };
        let shorter = (end_ms > plan.start_ms).then(|| format!(", or give --end={}", date(end_ms)));
        plan.missing.push(format!(
            "{} of the targets stop without a stale marker, the last one {labels} at {}. If a \
             sender has a backlog, wait for it{}",
            stops.len(),
            date(*last_ms),
            shorter.unwrap_or_default()
        ));
    }
    // OTLP has no stale markers, so a refusal would follow each pod that has ended.
    plan.warnings.extend(quiet.iter().max().map(|(time_ms, labels)| {
        format!(
            "{} of the OTLP senders stop, the last one {labels} at {}. If it has a backlog, the \
             results will lack that, until you replace them with --replace",
            quiet.len(),
            date(*time_ms)
        )
    }));
    plan.warnings.extend(holes.iter().max().map(|(time_ms, labels)| {
        format!(
            "{} of the targets have a gap, the last one {labels} after {}. Samples that still \
             arrive for it will not change the results",
            holes.len(),
            date(*time_ms)
        )
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples at these minutes, where `x` marks a stale one. Minutes 10 to 30 are read.
    fn lack(minutes: &str) -> Option<Lack> {
        let mut columns = Columns::default();
        for minute in minutes.split(' ') {
            columns.timestamps.push(minute.trim_end_matches('x').parse::<i64>().ok()? * 60_000);
            let is_marker = minute.ends_with('x');
            columns.values.push(if is_marker { f64::from_bits(proto::STALE_NAN_BITS) } else { 1. });
        }
        lack_of(&columns, TimeRange { start_ms: 600_000, end_ms: 1_800_000 })
    }

    #[test]
    fn an_otlp_sender_that_stops_gets_a_warning_and_no_refusal() {
        for (metric, expected) in [("up", [1, 0]), (TARGET_INFO, [0, 1])] {
            let labels = Labels::from_pairs([(METRIC_NAME, metric)]).unwrap();
            let mut plan = Plan::default();
            note(&[(labels, Lack::Rest(0))], &mut plan);
            assert_eq!([plan.missing.len(), plan.warnings.len()], expected);
        }
    }

    #[test]
    fn a_target_lacks_the_samples_that_were_due() {
        for complete in ["29 30", "14 21 28", "1 2 3x", "1 2 3x 29 30", "0 1 9 10x", "2 17"] {
            assert_eq!(lack(complete), None, "{complete}");
        }
        assert_eq!(lack("10 11 16 21 26 31"), None);
        assert_eq!(lack("28 29"), Some(Lack::Rest(29 * 60_000)));
        assert_eq!(lack("28"), Some(Lack::Rest(28 * 60_000)));
        assert_eq!(lack("20 21 22 27"), Some(Lack::Rest(27 * 60_000)));
        assert_eq!(lack("25 26 29 30"), Some(Lack::Hole(26 * 60_000)));
        assert_eq!(lack("11 12 29 30"), Some(Lack::Hole(12 * 60_000)));
    }
}
