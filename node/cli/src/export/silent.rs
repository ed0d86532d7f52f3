//! What receivers are known to drop although they accept the request.

use proto::labels::METRIC_NAME;
use proto::{Labels, is_stale};
use query::syntax::parse_duration_ms;
use ruler::backfill_client::date;
use storage::chunk::Value;

use super::delivery::Run;
use super::losses::{Kind, Losses};
use crate::notation::is_plain;

/// VictoriaMetrics' month.
const MONTH_MS: f64 = 31.0 * 86_400_000.0;
const NAN: &str = "VictoriaMetrics drops NaN";
const ODD_NAME: &str = "Prometheus 2 drops series with dots or other such characters in a name";
const REWRITING: [&str; 4] =
    ["relabelConfig", "dedup.minScrapeInterval", "streamAggr.config", "streamAggr.dedupInterval"];
const UNSEEN: &str = "this URL does not show the limits of VictoriaMetrics' storage, which drops \
    samples without an error. Check its -retentionPeriod, -storage.maxHourlySeries and \
    -storage.maxDailySeries, and that it has not crashed meanwhile";

/// The limits of VictoriaMetrics, and any receiver's retention. Zero is no limit on labels.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct SilentLimits {
    /// Whether they apply to this receiver.
    is_victoria: bool,
    /// Whether the receiver is the storage itself, and not vminsert, vmagent or a proxy.
    pub is_storage: bool,
    labels: usize,
    name_bytes: usize,
    value_bytes: usize,
    retention_ms: i64,
    too_old: String,
    /// One of [`REWRITING`] that is set.
    rewrites: Option<&'static str>,
}

impl SilentLimits {
    /// For other receivers, these limits are only a reason to warn. Prometheus shows its retention.
    pub(super) fn of_other(metrics: &str) -> SilentLimits {
        let seconds = gauge(metrics, "prometheus_tsdb_retention_limit_seconds");
        let seconds = seconds.filter(|seconds| *seconds > 0.0).unwrap_or(f64::MAX);
        SilentLimits {
            is_victoria: false,
            retention_ms: (seconds * 1_000.0) as i64,
            too_old: "Prometheus deletes what is older than its --storage.tsdb.retention.time"
                .to_owned(),
            ..SilentLimits::of_victoria("")
        }
    }

    /// A flag that its metrics lack is assumed to have its default.
    pub(super) fn of_victoria(metrics: &str) -> SilentLimits {
        let ages = ["retentionPeriod", "maxBackfillAge"].into_iter().filter_map(|name| {
            let text = flag(metrics, name)?;
            Some((period_ms(text).filter(|ms| *ms > 0)?, name, text))
        });
        let retention = ages.min();
        let too_old = match retention {
            Some((_, name, text)) => {
                format!("VictoriaMetrics drops what is older than its -{name}={text}")
            }
            None => "VictoriaMetrics drops what is older than its -retentionPeriod, by default a \
                     month"
                .to_owned(),
        };
        SilentLimits {
            is_victoria: true,
            is_storage: retention.is_some(),
            labels: number(metrics, "maxLabelsPerTimeseries").unwrap_or(40),
            name_bytes: number(metrics, "maxLabelNameLen").unwrap_or(256),
            value_bytes: number(metrics, "maxLabelValueLen").unwrap_or(4_096),
            retention_ms: retention.map_or(MONTH_MS as i64, |(ms, ..)| ms),
            too_old,
            rewrites: REWRITING
                .into_iter()
                .find(|name| flag(metrics, name).is_some_and(|it| !["", "0", "0s"].contains(&it))),
        }
    }

    /// Why an export should not go on from this time, if so.
    pub(super) fn refusal_of(&self, time_ms: i64, now_ms: i64) -> Option<String> {
        let is_assumed = self.is_victoria && !self.is_storage;
        let remedy = if is_assumed { "If it is longer, give --trust-receiver" } else { "Raise it" };
        (time_ms < now_ms.saturating_sub(self.retention_ms)).then(|| {
            format!(
                "{}, and the export is at {}. {remedy}. Otherwise give a later --start, or count \
                 those samples with --keep-going",
                self.too_old,
                date(time_ms)
            )
        })
    }

    /// What the report cannot know.
    pub(super) fn caveat(&self) -> Option<String> {
        let rewrites = self.rewrites.map(|name| {
            format!("VictoriaMetrics has -{name}, which may drop samples that count as stored")
        });
        (self.is_victoria && !self.is_storage).then(|| UNSEEN.to_owned()).or(rewrites)
    }

    /// Records the accepted samples that may be dropped. Returns how many count as stored.
    pub(super) fn sift(&self, run: Run<'_>, now_ms: i64, kind: Kind, losses: &mut Losses) -> u64 {
        let Run { labels, samples } = run;
        let mut dropped = 0;
        let mut add = |kind, why: &str, times_ms: &mut dyn Iterator<Item = i64>| {
            let count = losses.add(kind, why, labels, times_ms);
            dropped += if kind == Kind::Risky { 0 } else { count };
        };
        let oldest_ms = now_ms.saturating_sub(self.retention_ms);
        let (old, rest) = samples.split_at(samples.partition_point(|it| it.0 < oldest_ms));
        add(kind, &self.too_old, &mut old.iter().map(|it| it.0));
        let kind = if self.is_victoria { kind } else { Kind::Risky };
        if let Some(why) = self.excess(labels) {
            add(kind, &why, &mut rest.iter().map(|it| it.0));
        } else if self.is_victoria {
            add(kind, NAN, &mut rest.iter().filter(|it| is_plain_nan(&it.1)).map(|it| it.0));
        } else if !has_plain_names(labels) {
            add(kind, ODD_NAME, &mut rest.iter().map(|it| it.0));
        }
        samples.len() as u64 - dropped
    }

    fn excess(&self, labels: &Labels) -> Option<String> {
        let longest_name = labels.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
        let longest_value = labels.iter().map(|(_, value)| value.len()).max().unwrap_or(0);
        let all = [
            (labels.iter().count(), self.labels, "labels (-maxLabelsPerTimeseries)"),
            (longest_name, self.name_bytes, "bytes in a name (-maxLabelNameLen)"),
            (longest_value, self.value_bytes, "bytes in a value (-maxLabelValueLen)"),
        ];
        let (_, limit, what) = all.iter().find(|(found, limit, _)| *limit > 0 && found > limit)?;
        Some(format!("VictoriaMetrics drops series with over {limit} {what}"))
    }
}

fn is_plain_nan(value: &Value) -> bool {
    matches!(value, Value::Float(value) if value.is_nan() && !is_stale(*value))
}

fn has_plain_names(labels: &Labels) -> bool {
    labels.iter().all(|(name, value)| match name {
        METRIC_NAME => is_plain(value, ":"),
        _ => is_plain(name, ""),
    })
}

/// The value in a line such as `flag{name="retentionPeriod", value="1M", is_set="false"} 1`.
fn flag<'m>(metrics: &'m str, name: &str) -> Option<&'m str> {
    let start = format!("flag{{name=\"{name}\",");
    let rest = metrics.lines().find_map(|line| line.strip_prefix(&start))?;
    rest.trim_start().strip_prefix("value=\"")?.split('"').next()
}

fn number(metrics: &str, name: &str) -> Option<usize> {
    flag(metrics, name)?.parse().ok()
}

/// The value of a metric without labels.
pub(super) fn gauge(metrics: &str, name: &str) -> Option<f64> {
    metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

pub(super) fn duration_ms(metrics: &str, name: &str) -> Option<i64> {
    period_ms(flag(metrics, name)?)
}

/// A number may have a fraction. Without a unit it means months.
fn period_ms(text: &str) -> Option<i64> {
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit_ms = match &text[number.len()..] {
        "" | "M" => MONTH_MS,
        unit => parse_duration_ms(&format!("1{}", unit.to_lowercase())).ok()? as f64,
    };
    let single = number.parse::<f64>().ok().map(|number| (number * unit_ms) as i64);
    single.or_else(|| parse_duration_ms(text).ok())
}

/// The samples that it has dropped for its limits of new series; `None` without such a limit.
pub(super) fn over_series_limit(metrics: &str) -> Option<u64> {
    let counts = metrics.lines().filter_map(|line| {
        line.split_once("_series_limit_rows_dropped_total ")?.1.trim().parse::<u64>().ok()
    });
    let limits = ["storage.maxHourlySeries", "storage.maxDailySeries"];
    limits
        .iter()
        .any(|name| flag(metrics, name).is_some_and(|value| value != "0"))
        .then(|| counts.fold(0, u64::saturating_add))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::STALE_NAN_BITS;

    use super::*;

    const DAY_MS: i64 = 86_400_000;
    const METRICS: &str = r#"flag{name="maxLabelsPerTimeseries", value="2", is_set="true"} 1
flag{name="retentionPeriod", value="1y", is_set="true"} 1
flag{name="storage.maxDailySeries", value="5", is_set="true"} 1
vm_daily_series_limit_rows_dropped_total 7
"#;

    /// How many of four samples count as stored, in doubt and risky. One is two months old.
    fn sifted(limits: &SilentLimits, names: &[&str]) -> [u64; 3] {
        let labels = Labels::from_pairs(names.iter().map(|name| (name, "v"))).unwrap();
        let samples = [(0, 1.0), (60, 1.0), (61, f64::NAN), (62, f64::from_bits(STALE_NAN_BITS))];
        let samples = samples.map(|(day, value)| (day * DAY_MS, Value::Float(value)));
        let mut losses = Losses::default();
        let run = Run { labels: &labels, samples: &samples };
        let stored = limits.sift(run, 63 * DAY_MS, Kind::Uncertain, &mut losses);
        [stored, losses.samples(Kind::Uncertain), losses.samples(Kind::Risky)]
    }

    #[test]
    fn only_the_limits_of_this_receiver_make_samples_uncertain() {
        let long = "n".repeat(257);
        let unknown = SilentLimits::of_other("");
        let prometheus =
            SilentLimits::of_other("prometheus_tsdb_retention_limit_seconds 1.296e+06");
        assert_eq!(sifted(&prometheus, &["a"]), [3, 1, 0]);
        assert!(prometheus.refusal_of(0, 63 * DAY_MS).is_some_and(|it| it.contains("Raise it")));
        let by_default = SilentLimits::of_victoria("");
        let by_flags = SilentLimits::of_victoria(METRICS);
        assert_eq!(sifted(&unknown, &["a"]), [4, 0, 0]);
        assert_eq!(sifted(&unknown, &[&long]), [4, 0, 4]);
        assert_eq!(sifted(&unknown, &["a.b"]), [4, 0, 4]);
        assert_eq!(sifted(&by_default, &["a.b", "c", "d"]), [2, 2, 0]);
        assert_eq!(sifted(&by_default, &[&long]), [0, 4, 0]);
        assert_eq!(sifted(&by_flags, &["a", "b"]), [3, 1, 0]);
        assert_eq!(sifted(&by_flags, &["a", "b", "c"]), [0, 4, 0]);
        let recent = format!("{METRICS}flag{{name=\"maxBackfillAge\", value=\"9d\"}} 1");
        assert_eq!(sifted(&SilentLimits::of_victoria(&recent), &["a"]), [2, 2, 0]);
        let all = [&unknown, &by_default, &by_flags];
        assert_eq!(all.map(|it| it.refusal_of(0, 63 * DAY_MS).is_some()), [false, true, false]);
        assert_eq!(all.map(|it| it.caveat().is_some()), [false, true, false]);
        assert_eq!([METRICS, ""].map(over_series_limit), [Some(7), None]);
        assert_eq!(["2", "2M", "62d"].map(period_ms), [Some(62 * DAY_MS); 3]);
        assert_eq!(["1.5d", "36h0m0s"].map(period_ms), [Some(3 * DAY_MS / 2); 2]);
        let merges = format!("{METRICS}flag{{name=\"streamAggr.config\", value=\"a.yml\"}} 1");
        assert!(SilentLimits::of_victoria(&merges).caveat().is_some_and(|it| it.contains("Aggr")));
    }

    proptest! {
        #[test]
        fn any_value_of_a_flag_leaves_usable_limits(value in "[-0-9.eMydinf\"]{0,8}") {
            let metrics = METRICS.replace("1y", &value).replace("\"2\"", &format!("\"{value}\""));
            let counts = sifted(&SilentLimits::of_victoria(&metrics), &["a"]);
            prop_assert_eq!(counts.iter().sum::<u64>(), 4);
        }
    }
}
