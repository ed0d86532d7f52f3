//! What a retention or a drop rule for a selector would save, and its lines for the limits file.

use std::collections::BTreeSet;

use cluster::state::{Cutoffs, RetentionRule};
use proto::labels::METRIC_NAME;
use proto::tombstones::Tombstone;
use proto::{MatchOp, Matcher};
use read::TenantScope;
use read::sources::usage::{BlockRange, UsageSums};
use serde::{Deserialize, Serialize};
use tenants::limits_file::Limits;
use tenants::retention::Insertion;

use super::readers::Readers;
use super::{UsageReport, joined};
use crate::query_api::params::{Params, invalid};
use crate::query_api::reply::ApiError;

const DAY_MS: i64 = 86_400_000;
const DAYS_MIN: i64 = 2;
const DAYS_MAX: i64 = 36_500;
/// A shorter time says too little about a day.
const COVERED_MS_MIN: i64 = 1_800_000;
/// Most metrics that a note names.
const NAMES_MAX: usize = 5;
const FOREIGN: &str = "Blocks of another system have such samples too. The rule hides them for good, \
    but frees their space only after `granary bucket own`.";

#[derive(Clone, Copy)]
pub(super) enum Change {
    Keep { days: i64 },
    Drop,
}

/// A change for one tenant and selector.
pub(super) struct Proposal {
    change: Change,
    lines: String,
    /// The tenant's retention rules without it and with it.
    lists: Option<[Vec<RetentionRule>; 2]>,
    selector: Vec<Matcher>,
    /// The rules before it.
    earlier: Vec<RetentionRule>,
    /// The metrics that a drop rule cannot stop, because the tenant's rules write them.
    pub recorded: BTreeSet<String>,
}

/// What a measurement has found out about a change.
pub(super) struct Savings {
    bytes: i64,
    foreign_bytes: i64,
    sent_ranges: Vec<BlockRange>,
}

impl Savings {
    pub(super) fn take(sums: &mut UsageSums) -> Savings {
        let sent_ranges = joined(std::mem::take(&mut sums.sent_ranges));
        Savings { bytes: sums.saved_bytes, foreign_bytes: sums.foreign_bytes, sent_ranges }
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Preview {
    /// For a retention: blocks that end by this time are rewritten.
    pub cutoff_ms: Option<i64>,
    pub saved_bytes: Option<u64>,
    /// For a drop rule, which erases nothing.
    pub saved_bytes_per_day: Option<u64>,
    pub readers: Readers,
    pub lines: String,
    /// What the rule cannot remove, and the remedy.
    pub notes: Vec<String>,
}

impl Change {
    pub(super) fn of(params: &Params) -> Result<Option<Change>, ApiError> {
        match (params.duration("keep")?, params.flag("drop", false)?) {
            (None, drops) => Ok(drops.then_some(Change::Drop)),
            (Some(_), true) => Err(ApiError::bad_data("give either keep or drop")),
            (Some(ms), false) if (DAYS_MIN * DAY_MS..=DAYS_MAX * DAY_MS).contains(&ms) => {
                Ok(Some(Change::Keep { days: (ms + DAY_MS - 1) / DAY_MS }))
            }
            (Some(_), false) => Err(invalid("keep", "it must be between 2d and 100y")),
        }
    }

    pub(super) fn propose(
        self,
        scope: &TenantScope,
        selector: &str,
        matchers: &[Matcher],
        tenant_label: &str,
        limits: &Limits,
    ) -> Result<Proposal, ApiError> {
        let tenant =
            scope.payer().ok_or_else(|| invalid("tenant", "a preview needs one tenant"))?;
        if matchers.iter().any(|matcher| matcher.name() == tenant_label) {
            return Err(invalid("match[]", &format!("a rule must not name {tenant_label}")));
        }
        if let Some(name) = matchers.iter().map(Matcher::name).find(|name| limits.is_added(name)) {
            let why =
                format!("a rule cannot match {name}, which queries add and series do not store");
            return Err(invalid("match[]", &why));
        }
        if selector.is_empty() {
            return Err(invalid("match[]", "a preview needs a selector"));
        }
        if matches!(self, Change::Drop) && matchers.iter().all(Matcher::matches_empty) {
            let why = "a drop rule needs a matcher that does not match the empty value";
            return Err(invalid("match[]", why));
        }
        let mut lists = None;
        let mut earlier = Vec::new();
        let (section, list, entries) = match self {
            Change::Keep { days } => {
                let (rules, _) = limits.retention_rules();
                let before = rules.get(tenant.as_str()).cloned().unwrap_or_default();
                let insertion = Insertion::of(&before, matchers, days as u32);
                let list = format!("by_selector:  # {}", advice(&insertion));
                earlier = before[..insertion.at].to_vec();
                lists = Some([before, insertion.rules]);
                let entry = format!("selector: {}, period: {days}d", quoted(selector.trim()));
                ("retention", list, vec![entry])
            }
            Change::Drop => (
                "write",
                "metric_relabel_configs:  # replaces the list under default".to_owned(),
                drop_rules(matchers),
            ),
        };
        let entries = String::from_iter(entries.iter().map(|it| format!("        - {{{it}}}\n")));
        let tenant = quoted(tenant.as_str());
        let lines = format!("{section}:\n  tenants:\n    {tenant}:\n      {list}\n{entries}");
        limits.check_lines(&lines).map_err(|why| {
            invalid("match[]", &format!("the limits file would be refused with this rule: {why}"))
        })?;
        let selector = matchers.to_vec();
        Ok(Proposal { change: self, lines, lists, selector, earlier, recorded: BTreeSet::new() })
    }
}

impl Proposal {
    pub(super) fn cutoffs(&self, now_ms: i64) -> Option<[Cutoffs; 2]> {
        Some(self.lists.as_ref()?.each_ref().map(|rules| Cutoffs::at(rules, now_ms)))
    }

    /// Names the reported metrics whose selected series an earlier rule may match.
    fn taken_by(&self, rule: &RetentionRule, report: &UsageReport) -> Option<String> {
        let rule = Tombstone::new("", rule.compile()?, 0, 0);
        let mut taken = report.rows.iter().filter(|row| {
            let metric = [Matcher::equal(METRIC_NAME, &row.value)];
            rule.may_match(&[&metric, &self.selector[..]].concat())
        });
        let first = quoted(&taken.next()?.value);
        Some(match taken.count() {
            0 => format!("the series that it matches of {first}"),
            more => format!("the series that it matches of {first} and {more} more"),
        })
    }

    /// Names the reported metrics that a drop rule leaves alone.
    fn still_recorded(&self, report: &UsageReport) -> Option<String> {
        let all = report.rows.iter().map(|row| row.value.as_str());
        let all = Vec::from_iter(all.filter(|metric| self.recorded.contains(*metric)));
        let more = if all.len() > NAMES_MAX { " and others" } else { "" };
        (!all.is_empty()).then(|| {
            format!(
                "A drop rule does not stop what rules write, so the saving leaves out {}{more}. \
                 Remove their rules instead.",
                all[..all.len().min(NAMES_MAX)].join(", ")
            )
        })
    }

    pub(super) fn preview(self, report: &UsageReport, savings: &Savings) -> Preview {
        let readers = Readers::of_all(&report.rows);
        let notes = (1..).zip(&self.earlier).filter_map(|(number, rule)| {
            let metrics = self.taken_by(rule, report)?;
            Some(format!("        # rule {number} comes first for {metrics}\n"))
        });
        let lines = self.lines.clone() + &String::from_iter(notes);
        let preview = Preview { lines, readers, ..Preview::default() };
        match self.change {
            Change::Keep { days } => Preview {
                cutoff_ms: Some((report.time_ms.div_euclid(DAY_MS) - days) * DAY_MS),
                saved_bytes: Some(savings.bytes.max(0).unsigned_abs()),
                notes: Vec::from_iter((savings.foreign_bytes > 0).then(|| FOREIGN.to_owned())),
                ..preview
            },
            Change::Drop => {
                let note = self.still_recorded(report);
                let ranges = if note.is_some() { &savings.sent_ranges } else { &report.ranges };
                let each = ranges.chunk_by(|a, b| a.resolution_ms == b.resolution_ms);
                let saved_bytes_per_day = Some(each.map(bytes_per_day).sum());
                Preview { saved_bytes_per_day, notes: Vec::from_iter(note), ..preview }
            }
        }
    }
}

/// The preview holds only if the rule gets this position.
fn advice(Insertion { rules, at, replaces }: &Insertion) -> String {
    let number = at + 1;
    match (rules.len(), replaces) {
        (_, true) => format!("replaces rule {number} of the tenant's list"),
        (1, false) => "the first match wins".to_owned(),
        (_, false) => format!("insert it as rule {number} of the tenant's list"),
    }
}

/// The growth in the newest day of one resolution's sorted ranges.
fn bytes_per_day(ranges: &[BlockRange]) -> u64 {
    // Copies vanish in compaction, so they only stand in for series that are too new.
    let is_compacted = ranges.iter().any(|range| !range.uncompacted && range.bytes > 0);
    let ranges = ranges.iter().filter(|range| range.uncompacted != is_compacted);
    let ranges = ranges.skip_while(|range| range.bytes == 0);
    let newest_ms = ranges.clone().map(|range| range.to_ms).max().unwrap_or(0);
    let mut bytes = 0;
    let mut covered_ms = 0_i64;
    let mut until_ms = i64::MIN;
    for range in ranges {
        // A range begins at its first sample, but the pause of a daily job is part of its day.
        let is_continued = range.from_ms < until_ms.saturating_add(DAY_MS);
        let from_ms = if is_continued { until_ms } else { range.from_ms };
        if range.to_ms > newest_ms.saturating_sub(DAY_MS) {
            bytes += range.bytes;
            covered_ms = covered_ms.saturating_add(range.to_ms.saturating_sub(from_ms).max(0));
        }
        until_ms = until_ms.max(range.to_ms);
    }
    (bytes as f64 * DAY_MS as f64 / covered_ms.max(COVERED_MS_MIN) as f64) as u64
}

/// Relabel rules that drop exactly the series that match all matchers.
fn drop_rules(matchers: &[Matcher]) -> Vec<String> {
    if let [only] = matchers {
        let action = if only.is_negative() { "keep" } else { "drop" };
        return vec![format!("{}, action: {action}", condition(matchers))];
    }
    if matchers.iter().all(|it| it.op() == MatchOp::Equal && !it.value().contains(';')) {
        return vec![format!("{}, action: drop", condition(matchers))];
    }
    // A joined pattern cannot negate, and could match across the separator.
    let mut rules = Vec::new();
    let mut marks = Vec::new();
    for (at, one) in matchers.chunks(1).enumerate() {
        let mark = format!("__tmp_drop_{at}");
        rules.push(format!("{}, target_label: {mark}, replacement: x", condition(one)));
        marks.push(Matcher::equal(&mark, if one[0].is_negative() { "" } else { "x" }));
    }
    rules.push(format!("{}, action: drop", condition(&marks)));
    rules.push("regex: '__tmp_drop_.*', action: labeldrop".to_owned());
    rules
}

fn condition(matchers: &[Matcher]) -> String {
    let names = Vec::from_iter(matchers.iter().map(|matcher| quoted(matcher.name())));
    let patterns = Vec::from_iter(matchers.iter().map(|matcher| match matcher.op() {
        MatchOp::Equal | MatchOp::NotEqual => regex::escape(matcher.value()),
        MatchOp::Regex | MatchOp::NotRegex => matcher.value().to_owned(),
    }));
    format!("source_labels: [{}], regex: {}", names.join(", "), quoted(&patterns.join(";")))
}

fn quoted(text: &str) -> String {
    match text.contains(char::is_control) {
        true => serde_json::Value::from(text).to_string(),
        false => format!("'{}'", text.replace('\'', "''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each range has its first and last hour, 1 if it is uncompacted, and its bytes.
    fn ranges_of(ranges: &[[i64; 4]]) -> Vec<BlockRange> {
        let ranges = ranges.iter().map(|[from, to, uncompacted, bytes]| BlockRange {
            resolution_ms: 0,
            from_ms: from * DAY_MS / 24,
            to_ms: to * DAY_MS / 24,
            uncompacted: *uncompacted == 1,
            bytes: *bytes as u64,
        });
        ranges.collect()
    }

    #[test]
    fn a_drop_rule_saves_the_growth_of_the_newest_compacted_blocks() {
        for (ranges, saved) in [
            (&[][..], 0),
            (&[[0, 48, 0, 999], [48, 96, 0, 200], [96, 98, 1, 999]], 100),
            (&[[0, 48, 0, 999], [48, 96, 0, 0]], 0),
            (&[[0, 8, 0, 0], [8, 16, 0, 0], [22, 24, 0, 10]], 120),
            (&[[23, 24, 0, 10], [47, 48, 0, 10], [71, 72, 0, 10]], 10),
            (&[[0, 48, 0, 0], [48, 50, 1, 4], [49, 50, 1, 1]], 60),
        ] {
            assert_eq!(bytes_per_day(&ranges_of(ranges)), saved, "{ranges:?}");
        }
    }
}
