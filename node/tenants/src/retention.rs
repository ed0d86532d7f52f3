//! The section `retention` of the limits file: how long the bucket keeps a tenant's blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::state::RetentionRule;
use config::value::duration_text;
use config::yaml::{by_name, or_default};
use config::{millis, retention};
use proto::TenantName;
use query::functions::rfc3339;
use serde::Deserialize;
use serde_json::json;
use storage::bucket::compaction::{Retention, Retentions};
use storage::survey::Amount;

use super::by_tenant::ByTenant;

mod by_selector;

pub use by_selector::Insertion;

pub type RetentionRules = BTreeMap<String, Vec<RetentionRule>>;

/// A shorter `--delete-delay` gets a warning if anything expires.
const DELETE_DELAY_SAFE_MIN: Duration = Duration::from_secs(60 * 60);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RetentionSection {
    #[serde(deserialize_with = "by_name")]
    tenants: BTreeMap<String, Entry>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Entry {
    resolution_raw: Option<String>,
    resolution_5m: Option<String>,
    resolution_1h: Option<String>,
    #[serde(deserialize_with = "or_default")]
    by_selector: Vec<by_selector::Entry>,
}

/// What the file says of raw, 5m and 1h blocks, in milliseconds.
#[derive(Debug, Default)]
pub(super) struct TenantRetentions {
    /// The default is always empty: the flags give it.
    times: ByTenant<[Option<i64>; 3]>,
    checksum: u64,
    pub rules: Arc<RetentionRules>,
    /// Of those alone, and 0 without any. Nodes without a bucket compare it.
    pub rules_checksum: u64,
    /// The labels that they match, with a line for each.
    labels: BTreeMap<String, u64>,
}

impl RetentionSection {
    pub(super) fn parse(self) -> Result<TenantRetentions, String> {
        let mut rules = RetentionRules::new();
        let mut labels = BTreeMap::new();
        let times = ByTenant::parse([None; 3], self.tenants, |name, entry, _| {
            for (line, rule) in by_selector::parse(entry.by_selector)? {
                labels.extend(rule.label_names().map(|label| (label.to_owned(), line)));
                rules.entry(name.to_owned()).or_default().push(rule);
            }
            let texts = [entry.resolution_raw, entry.resolution_5m, entry.resolution_1h];
            let mut times = [None; 3];
            for (time_ms, text) in times.iter_mut().zip(texts) {
                let Some(text) = text else { continue };
                let parsed = retention(&text)
                    .map_err(|why| format!("the retention {text:?} of tenant {name:?} {why}"))?;
                *time_ms = Some(millis(parsed));
            }
            Ok(times)
        })?;
        let each = times.tenants.iter().map(|(name, times)| checksum_of(name.as_str(), *times));
        let of_rules = rules.iter().map(|it| checksum_of(&json!(it).to_string(), [None; 3]));
        let rules_checksum = of_rules.fold(0, u64::wrapping_add);
        let checksum = each.fold(rules_checksum, u64::wrapping_add);
        Ok(TenantRetentions { checksum, times, rules: rules.into(), rules_checksum, labels })
    }
}

impl TenantRetentions {
    /// A rule that should keep series by a label that only queries add would match none of them.
    pub(super) fn check_labels(&self, added: &[String]) -> Result<(), String> {
        let used = added.iter().find_map(|name| self.labels.get_key_value(name));
        used.map_or(Ok(()), |(name, line)| {
            Err(format!(
                "line {line}: a retention rule cannot match the label {name}, which queries add \
                 and series do not store"
            ))
        })
    }

    /// With the flags' `default` where the file is silent.
    pub(super) fn over(&self, default: Retention) -> Retentions {
        let tenants = self.times.tenants.iter().map(|(name, [raw, five_minutes, hour])| {
            let own = Retention {
                raw_ms: raw.unwrap_or(default.raw_ms),
                five_minutes_ms: five_minutes.unwrap_or(default.five_minutes_ms),
                hour_ms: hour.unwrap_or(default.hour_ms),
            };
            (name.clone(), own)
        });
        Retentions { default, tenants: tenants.collect() }
    }

    /// Nodes compare it, so it must not change between releases.
    pub(super) fn checksum(&self, default: Retention) -> u64 {
        let times = [default.raw_ms, default.five_minutes_ms, default.hour_ms].map(Some);
        self.checksum.wrapping_add(checksum_of("", times))
    }
}

/// A sentence for each retention that has become shorter.
pub fn shortened(before: &Retentions, after: &Retentions) -> Vec<String> {
    let mut texts = Vec::new();
    let names: BTreeSet<&TenantName> = before.tenants.keys().chain(after.tenants.keys()).collect();
    for tenant in names {
        let both =
            by_resolution(before.of(tenant)).into_iter().zip(by_resolution(after.of(tenant)));
        for ((resolution, old_ms), (_, new_ms)) in both {
            if new_ms < old_ms {
                texts.push(format!(
                    "the {resolution} retention of tenant {tenant} is now {}, and was {}",
                    time_text(new_ms),
                    time_text(old_ms)
                ));
            }
        }
    }
    texts
}

/// A sentence for each retention that looks like a typo. `disk` is `--tsdb.retention`.
pub fn warnings(retentions: &Retentions, disk: Duration, delete_delay: Duration) -> Vec<String> {
    let own = retentions.tenants.iter().map(|(name, one)| (format!("tenant {name}"), *one));
    let mut texts = Vec::new();
    for (whose, retention) in
        [("--retention.*".to_owned(), retentions.default)].into_iter().chain(own)
    {
        let [_, (_, five_minutes_ms), (_, hour_ms)] = by_resolution(retention);
        if hour_ms < five_minutes_ms && five_minutes_ms < i64::MAX {
            texts.push(format!(
                "{whose}: 1h blocks are kept for {}, which is shorter than the {} of 5m blocks",
                time_text(hour_ms),
                time_text(five_minutes_ms)
            ));
        }
        if retention.longest_ms() < millis(disk) {
            texts.push(format!(
                "{whose}: the bucket deletes all samples after {}, which is shorter than \
                 --tsdb.retention={}",
                time_text(retention.longest_ms()),
                duration_text(disk)
            ));
        }
    }
    if *retentions != Retentions::default() && delete_delay < DELETE_DELAY_SAFE_MIN {
        texts.push(format!(
            "--delete-delay={} leaves no time to correct a wrong retention; m means minutes",
            duration_text(delete_delay)
        ));
    }
    texts
}

/// A sentence for each tenant whose blocks expire before one of its rules has run out.
pub fn overruled(retentions: &Retentions, rules: &RetentionRules) -> Vec<String> {
    let each = rules.iter().filter_map(|(tenant, rules)| {
        let kept_ms = retentions.of(&TenantName::new(tenant).ok()?).longest_ms();
        let days = rules.iter().filter_map(RetentionRule::days).max()?;
        (i64::from(days) * 86_400_000 > kept_ms).then(|| {
            format!(
                "a retention rule of tenant {tenant} asks for {days}d, but all its samples are \
                 deleted after {}: raise the tenant's retention",
                time_text(kept_ms)
            )
        })
    });
    each.collect()
}

/// The name of each resolution, and how long it is kept; `i64::MAX` for ever.
fn by_resolution(retention: Retention) -> [(&'static str, i64); 3] {
    [("raw", retention.raw_ms), ("5m", retention.five_minutes_ms), ("1h", retention.hour_ms)]
        .map(|(name, kept_ms)| (name, if kept_ms > 0 { kept_ms } else { i64::MAX }))
}

pub fn time_text(kept_ms: i64) -> String {
    match kept_ms {
        i64::MAX => "unlimited".to_owned(),
        _ => duration_text(Duration::from_millis(kept_ms.unsigned_abs())),
    }
}

pub fn amount_text(amount: Amount) -> String {
    let [from, until] = [amount.from_ms, amount.until_ms].map(|ms| rfc3339(ms.div_euclid(1_000)));
    format!("{} blocks ({} bytes, {from} to {until})", amount.blocks, amount.bytes)
}

fn checksum_of(name: &str, times: [Option<i64>; 3]) -> u64 {
    let mut bytes = name.as_bytes().to_vec();
    bytes.extend(times.iter().flat_map(|time_ms| time_ms.unwrap_or(-1).to_le_bytes()));
    proto::SeriesId::of(&bytes, 0).0 as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits_file::Limits;

    const FLAGS: Retention = Retention { raw_ms: 7, five_minutes_ms: 8, hour_ms: 9 };

    #[test]
    fn the_file_overrides_the_flags_for_a_tenant() {
        let text = "retention: {tenants: {01: {resolution_raw: 1d, resolution_1h: 0}}}";
        let limits = Limits::fixed(text).unwrap();
        let (retentions, checksum) = limits.retentions(FLAGS);
        let own = retentions.tenants[&TenantName::new("01").unwrap()];
        assert_eq!(own, Retention { raw_ms: 86_400_000, five_minutes_ms: 8, hour_ms: 0 });
        assert_eq!(checksum, limits.retention_checksum(FLAGS));
        assert_ne!(checksum, Limits::default().retention_checksum(FLAGS));
        assert_ne!(checksum, limits.retention_checksum(Retention::default()));
    }

    fn of_tenant(keys: &str) -> Retentions {
        let limits = Limits::fixed(&format!("retention: {{tenants: {{a: {{{keys}}}}}}}")).unwrap();
        limits.retentions(Retention::default()).0
    }

    #[test]
    fn only_a_shorter_retention_is_reported() {
        let before = of_tenant("resolution_raw: 30d, resolution_5m: 5d");
        let after = of_tenant("resolution_raw: 3d, resolution_1h: 4d");
        let expected = [
            "the raw retention of tenant a is now 3d, and was 30d",
            "the 1h retention of tenant a is now 4d, and was unlimited",
        ];
        assert_eq!(shortened(&before, &after), expected);
        assert!(shortened(&before, &Retentions::default()).is_empty());
    }

    #[test]
    fn likely_typos_get_a_warning() {
        let day = Duration::from_secs(86_400);
        let text = warnings(&of_tenant("resolution_raw: 9d"), day, day / 720).concat();
        assert!(text.starts_with("--delete-delay=2m leaves no time"), "{text}");
        for (keys, expected) in [
            ("resolution_raw: 1d, resolution_5m: 1y", ""),
            ("resolution_5m: 1y, resolution_1h: 5d", "tenant a: 1h blocks are kept for 5d"),
            ("resolution_raw: 1d, resolution_5m: 1d, resolution_1h: 1d", "all samples after 1d"),
        ] {
            let text = warnings(&of_tenant(keys), 15 * day, 2 * day).concat();
            assert!(text.contains(expected) && text.is_empty() == expected.is_empty(), "{text}");
        }
    }

    #[test]
    fn a_retention_without_a_unit_or_of_minutes_is_refused() {
        let error = Limits::fixed("retention: {tenants: {a: {resolution_5m: 6m}}}").unwrap_err();
        assert!(error.contains("m means minutes"), "{error}");
        let error = Limits::fixed("retention: {tenants: {a: {resolution_raw: 30}}}").unwrap_err();
        assert!(error.contains(r#""30" of tenant "a""#), "{error}");
    }
}
