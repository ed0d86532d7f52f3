//! What an import leaves out or replaces, and what it says about that afterwards.

use std::collections::BTreeSet;

use api::responses::bucket::LoadedRule;
use cluster::state::{Backup, Effect};
use proto::labels::METRIC_NAME;
use proto::tombstones::Tombstone;
use proto::{Matcher, TenantName};
use ruler::backfill_client::{HOUR_MS, date};
use storage::StorageError;
use storage::bucket::Marker;
use storage::import::{Sieve, Sifted};
use storage::objstore::Bucket;
use tenants::stored_group::unpack;

use super::{ImportFlags, ImportRules};
use crate::admin::Question;
use crate::arguments::NodeFlags;
use crate::correction::{Scope, saved_state};
use crate::times::{seconds, time_ms};
use crate::{CliError, notation};

const NAMES_MAX: usize = 10;
/// Results are looked for this long before their group was created, in such steps.
const EARLIER_MS: i64 = 24 * HOUR_MS;
const STEP_MS: i64 = 10_000;
const PAUSE_MS_MAX: i64 = 5 * 60_000;
const REMEDY: &str = "Add --node to leave out the results that the cluster has too, or \
    --keep-rule-results to import them anyway";

/// The times that steps with these ends cover, without the pauses between slow evaluations.
fn runs(ends_ms: impl Iterator<Item = i64>) -> Vec<(i64, i64)> {
    let mut runs: Vec<(i64, i64)> = Vec::new();
    for end_ms in ends_ms {
        let joined = runs.pop_if(|(_, last_ms)| end_ms - *last_ms <= PAUSE_MS_MAX);
        runs.push((joined.map_or(end_ms - STEP_MS + 1, |(start_ms, _)| start_ms), end_ms));
    }
    runs
}

/// Asks the node which results its recording rules have from before their groups were created.
pub(super) fn find_earlier(node: &NodeFlags, tenant: &TenantName, rules: &mut ImportRules) {
    let mut all = rules.recorded.iter_mut().flatten().filter(|rule| !rule.is_alert);
    if let Err(error) = all.try_for_each(|rule| find_earlier_results(rule, node, tenant)) {
        eprintln!("warning: results of a backfill may count twice after this import: {error}");
    }
}

/// The results that the rules in a backup may have. Only a node knows which ones they do have.
///
/// # Errors
/// The backup names a group of the tenant, but not its rules.
fn doubled_in(saved: &Backup, tenant: &TenantName) -> Result<Vec<Tombstone>, String> {
    let mut unknown = saved.file_groups.clone();
    let mut doubled = Vec::new();
    let groups = saved.rule_groups.iter().chain(&saved.file_rules);
    for (key, stored) in groups.filter(|(key, _)| key.tenant == tenant.as_str()) {
        unknown.remove(key);
        let group = unpack(&stored.packed)?;
        let from_ms = stored.created_ms - group.query_offset_ms;
        for rule in &group.rules {
            let is_alert = rule.alerting.is_some();
            let earlier_ms = Vec::from_iter((!is_alert).then_some((from_ms - EARLIER_MS, from_ms)));
            let recorded = LoadedRule { name: rule.name.clone(), is_alert, from_ms, earlier_ms };
            doubled.extend(tombstones(&recorded));
        }
    }
    for tombstone in &mut doubled {
        tombstone.deletion = format!(
            "the source has results of the rule {}, which tenant {tenant} evaluates too, so they \
             could count twice. {REMEDY}",
            tombstone.deletion
        );
    }
    match unknown.iter().find(|key| key.tenant == tenant.as_str()) {
        Some(key) => Err(format!("the cluster's backup lacks the rules of the group {}", key.name)),
        None => Ok(doubled),
    }
}

/// What an import without `--node` refuses, by the backups of all clusters in the bucket.
async fn doubled(bucket: &Bucket, tenant: &TenantName) -> Result<Vec<Tombstone>, String> {
    let clusters = Marker::all_clusters(bucket.store().as_ref()).await;
    let mut doubled = Vec::new();
    for cluster in clusters.map_err(|error| error.to_string())? {
        let saved = saved_state(bucket, &cluster).await.map_err(|error| error.to_string())?;
        doubled.extend(doubled_in(&saved, tenant)?);
    }
    Ok(doubled)
}

pub(super) async fn plain(
    flags: &ImportFlags,
    bucket: &Bucket,
    tenant: &TenantName,
    rules: Option<&ImportRules>,
) -> Result<Sieve, StorageError> {
    let mut sieve = Sieve::default();
    match rules {
        _ if flags.keep_rule_results => {}
        Some(rules) => {
            sieve.except = rules.recorded.iter().flatten().flat_map(tombstones).collect();
        }
        None => {
            sieve.refused = doubled(bucket, tenant).await.map_err(|why| {
                StorageError::Invalid(format!(
                    "the rules of tenant {tenant} are unknown, so imported results could count \
                     twice: {why}. {REMEDY}"
                ))
            })?;
        }
    }
    // The backup of a lost cluster may have deletions that no longer apply.
    let clusters = match rules.and_then(|rules| rules.cluster.clone()) {
        Some(cluster) => vec![cluster],
        None => Marker::all_clusters(bucket.store().as_ref()).await.into_iter().flatten().collect(),
    };
    if let [cluster] = &clusters[..] {
        // The importer warns of a backup that cannot be read.
        let saved = saved_state(bucket, cluster).await.unwrap_or_default();
        let all = saved.series_deletions.iter();
        let own = all.filter(|it| it.tenant == tenant.as_str() && it.has(Effect::Hidden));
        sieve.deleted = own.flat_map(|deletion| deletion.tombstones()).collect();
        let cutoffs = saved.cutoffs.get(tenant.as_str()).into_iter().flatten();
        sieve.deleted.extend(cutoffs.flat_map(|cutoffs| cutoffs.tombstones()));
    }
    Ok(sieve)
}

/// The warnings about a plain import. Fails if a deletion hides all of it.
pub(super) fn review(sifted: &Sifted, warn: &mut dyn FnMut(String)) -> Result<(), String> {
    if !sifted.excepted.is_empty() {
        let names = first_of(&sifted.excepted);
        warn(format!(
            "the times for which loaded rules have results were left out of {names}; see \
             --keep-rule-results"
        ));
    }
    let advice = "see `granary series ls` and the limits file. To show them, remove any such rule, \
        and import them with --replace";
    if !sifted.of_skipped.is_empty() {
        let ids = first_of(&sifted.of_skipped);
        warn(format!(
            "the deletions or retention rules {ids} may have removed samples that were imported \
             before, and this run does not bring those back: {advice}"
        ));
    }
    if sifted.deletions.is_empty() {
        return Ok(());
    }
    let ids = first_of(&sifted.deletions);
    if !sifted.has_visible {
        return Err(format!(
            "the deletions or retention rules {ids} hide all imported samples: {advice}"
        ));
    }
    warn(format!("the deletions or retention rules {ids} hide some imported samples: {advice}"));
    Ok(())
}

fn first_of(names: &BTreeSet<String>) -> String {
    let first = Vec::from_iter(names.iter().take(NAMES_MAX).cloned()).join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// What `--replace` replaces, and the sieve that imports nothing else.
pub(super) fn replacing<'a>(
    flags: &'a ImportFlags,
    node: &'a NodeFlags,
    tenant: &TenantName,
    rules: &ImportRules,
    now_ms: i64,
) -> Result<(Scope<'a>, Sieve), CliError> {
    let start_ms = time_ms("start", flags.start.as_deref(), now_ms)?.unwrap_or(0);
    let times = start_ms..time_ms("end", flags.end.as_deref(), now_ms)?.unwrap_or(0);
    if times.is_empty()
        || times.start % HOUR_MS != 0
        || times.end % HOUR_MS != 0
        || times.end > now_ms
    {
        let why =
            "--replace replaces whole hours that have ended: give --start and --end on the hour";
        return Err(CliError::Usage(why.to_owned()));
    }
    let raw_ms = rules.retention_ms[0];
    if raw_ms > 0 && times.start < now_ms - raw_ms {
        return Err(CliError::Failed(format!(
            "the tenant keeps no raw samples from before {}: give a later --start",
            date(now_ms - raw_ms)
        )));
    }
    let mut sieve = Sieve::default();
    for text in &flags.selectors {
        let mut matchers = notation::matchers_of("--match", text)?;
        matchers.retain(|matcher| matcher.name() != rules.tenant_label);
        sieve.only.push(Tombstone::new("", matchers, times.start, times.end - 1));
    }
    let scope = Scope {
        node,
        bucket: &flags.bucket,
        tmp_dir: flags.tmp_dir.as_deref(),
        flags: &flags.correction,
        tenant: tenant.clone(),
        selectors: flags.selectors.clone(),
        times,
    };
    Ok((scope, sieve))
}

/// The old system's results for these times would count beside the cluster's own.
fn tombstones(rule: &LoadedRule) -> Vec<Tombstone> {
    let of_metric = |metric: &str| Matcher::equal(METRIC_NAME, metric);
    let alert = Matcher::equal("alertname", &rule.name);
    let all: Vec<Vec<Matcher>> = match rule.is_alert {
        true => ["ALERTS", "ALERTS_FOR_STATE"].map(|it| vec![of_metric(it), alert.clone()]).into(),
        false => vec![vec![of_metric(&rule.name)]],
    };
    // Another ruler's alerts have other labels or states, and last for the lookback.
    let from_ms = rule.from_ms - if rule.is_alert { PAUSE_MS_MAX } else { 0 };
    let times = rule.earlier_ms.iter().copied().chain([(from_ms, i64::MAX)]);
    let each = times.flat_map(|times| all.iter().map(move |matchers| (matchers, times)));
    each.map(|(it, times)| Tombstone::new(&rule.name, it.clone(), times.0, times.1)).collect()
}

fn find_earlier_results(
    rule: &mut LoadedRule,
    node: &NodeFlags,
    tenant: &TenantName,
) -> Result<(), CliError> {
    let selector = notation::selector(&[Matcher::equal(METRIC_NAME, &rule.name)]);
    let question = Question::below_api(node, &["query_range"])?
        .with("query", &format!("group(present_over_time({selector}[{STEP_MS}ms]))"))
        .with("tenant", tenant.as_str())
        .with("start", &seconds(rule.from_ms - EARLIER_MS))
        .with("end", &seconds(rule.from_ms))
        .with("step", &seconds(STEP_MS))
        .with("partial_response", "false")
        .with("count_as_read", "false");
    let found: serde_json::Value = question.in_form().answer_of()?;
    let points = found["data"]["result"][0]["values"].as_array().into_iter().flatten();
    let ends_ms = points.filter_map(|it| Some((it[0].as_f64()? * 1e3).round() as i64));
    // The interval between a backfill and the first live result has no room for another one.
    rule.earlier_ms = runs(ends_ms.chain([rule.from_ms]));
    Ok(())
}

#[cfg(test)]
mod tests {
    use cluster::state::GroupKey;

    use super::*;

    #[test]
    fn a_group_without_its_rules_fails_only_the_imports_of_its_tenant() {
        let key = GroupKey { tenant: "a".into(), namespace: "rules.yml".into(), name: "g".into() };
        let mut saved = Backup::default();
        saved.file_groups.insert(key);
        let [own, other] = ["a", "b"].map(|it| doubled_in(&saved, &TenantName::new(it).unwrap()));
        assert!(own.unwrap_err().contains("lacks the rules of the group g"));
        assert!(other.unwrap().is_empty());
    }

    #[test]
    fn results_that_are_minutes_apart_cover_the_time_between_them() {
        let found = runs([20_000, 30_000, 330_000, 700_000].into_iter());
        assert_eq!(found, [(10_001, 330_000), (690_001, 700_000)]);
    }
}
