//! Corrections replace stored samples by those of a *revision*: imported blocks with its ID in an
//! external label. See docs/dev/adr/0064.
//!
//! A correction is made of ordinary deletions, so delays, backups and erasure apply as they are.

use std::sync::Arc;

use proto::tombstones::Tombstones;
use proto::{MatchOp, Matcher};
use serde::{Deserialize, Serialize};

use super::{ClusterState, DeletionPhase, Effect, SeriesDeletion, SeriesDeletions};

pub(super) const CORRECTIONS_VERSION: u32 = 11;
/// The external label with the ID of a revision. Queries drop it.
pub const REVISION_LABEL: &str = "__granary_revision__";
/// An ID begins with so many hexadecimal digits of its time.
const TIME_DIGITS: usize = 11;
/// An unfinished revision is erased after this time, or after the usual delay if that is longer.
const STAGING_MS_MIN: i64 = 24 * 3_600_000;
/// A revision's last stale marker may be a little later than its beginning.
const AHEAD_MS_MAX: i64 = 3_600_000;

/// The part that a deletion has in a correction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Correction {
    /// It hides a revision that is being uploaded, and has the deletion that is to follow.
    Staging(Box<SeriesDeletion>),
    /// It deletes what a revision replaces, and has the revision's ID.
    Replacing,
    /// It deletes a revision whose correction was undone.
    Withdrawing,
}

/// Matches all series except those of the revisions that began after a time. No state has to list
/// them, so a state from before a correction does not erase it either.
pub(in crate::state) fn not_after(time_ms: i64) -> Option<Matcher> {
    const DIGITS: &str = "0123456789abcdef";
    let time = format!("{:0TIME_DIGITS$x}", time_ms.max(0));
    let later = time.char_indices().filter_map(|(at, digit)| {
        let greater = DIGITS.split_once(digit)?.1;
        (!greater.is_empty()).then(|| format!("{}[{greater}]", &time[..at]))
    });
    let pattern = format!("(?:{})[0-9a-f]+", Vec::from_iter(later).join("|"));
    Matcher::new(REVISION_LABEL, MatchOp::NotRegex, &pattern).ok()
}

impl SeriesDeletion {
    /// The deletion that begins a correction, which this one will finish. It hides a new revision.
    pub fn staging(mut self, random: u64) -> SeriesDeletion {
        self.id = format!("{:0TIME_DIGITS$x}{:05x}", self.created_ms, random % (1 << 20));
        self.correction = Some(Correction::Replacing);
        let own = (REVISION_LABEL.to_owned(), MatchOp::NotEqual, self.id.clone());
        self.matchers.iter_mut().for_each(|matchers| matchers.push(own.clone()));
        SeriesDeletion {
            final_ms: self.final_ms.max(self.created_ms + STAGING_MS_MIN),
            correction: Some(Correction::Staging(Box::new(self.clone()))),
            ..self.of_revision(staging_id(&self.id), self.created_ms)
        }
    }

    /// The ID of the revision that it hides during its upload.
    pub fn staged_revision(&self) -> Option<&str> {
        self.staged().map(|replacing| replacing.id.as_str())
    }

    /// The deletion that finishes the correction that this one has begun.
    pub fn staged(&self) -> Option<&SeriesDeletion> {
        match &self.correction {
            Some(Correction::Staging(replacing)) => Some(replacing),
            Some(Correction::Replacing | Correction::Withdrawing) | None => None,
        }
    }

    /// Whether it deletes a revision. Undoing that would show it beside the old samples.
    pub fn is_of_revision(&self) -> bool {
        self.correction.as_ref().is_some_and(|part| *part != Correction::Replacing)
    }

    /// A deletion of the revision that has the ID of this one.
    fn of_revision(&self, id: String, created_ms: i64) -> SeriesDeletion {
        SeriesDeletion {
            id,
            selectors: vec![format!("{{{REVISION_LABEL}={:?}}}", self.id)],
            matchers: vec![vec![(REVISION_LABEL.to_owned(), MatchOp::Equal, self.id.clone())]],
            start_ms: i64::MIN,
            end_ms: self.created_ms + AHEAD_MS_MAX,
            created_ms,
            final_ms: created_ms.saturating_add(self.final_ms - self.created_ms),
            phase: DeletionPhase::Pending,
            ..self.clone()
        }
    }
}

fn staging_id(revision: &str) -> String {
    format!("{revision}-new")
}

impl SeriesDeletions {
    fn of_tenant(&self, tenant: &str) -> &[SeriesDeletion] {
        self.tenants.get(tenant).map_or(&[], |of_tenant| &of_tenant.deletions)
    }

    /// Times decide which revisions a deletion covers, so they must follow the order of the log,
    /// even if a clock does not.
    pub(super) fn put_in_order(&self, new: &mut SeriesDeletion) -> Result<(), String> {
        let earlier = self.of_tenant(&new.tenant).iter();
        if new.staged().is_some() && earlier.clone().any(|it| it.created_ms >= new.created_ms) {
            return Err("another deletion has just been made: try again".to_owned());
        }
        let corrections = earlier.filter(|it| it.correction.is_some());
        let behind_ms = corrections.map(|it| it.created_ms - new.created_ms).fold(0, i64::max);
        new.created_ms += behind_ms;
        new.final_ms = new.final_ms.saturating_add(behind_ms);
        Ok(())
    }

    /// Shows a revision, and deletes what it replaces.
    pub(super) fn correct(&mut self, index: u64, id: &str, time_ms: i64) -> Result<(), String> {
        if self.get(id).is_some() {
            return Ok(());
        }
        let staging = self.get(&staging_id(id)).filter(|it| it.phase == DeletionPhase::Pending);
        let Some((staging, planned)) = staging.and_then(|it| Some((it, it.staged()?))) else {
            return Err(format!("the correction {id} is unknown, or is being erased"));
        };
        // Its results may have come from samples that are now deleted, and two corrections at once
        // would delete each other's revision.
        let mut others = self.of_tenant(&staging.tenant).iter().filter(|it| it.id != staging.id);
        if let Some(later) =
            others.find(|it| it.created_ms >= staging.created_ms && it.has(Effect::Hidden))
        {
            return Err(format!("the deletion or correction {} has begun meanwhile", later.id));
        }
        let final_ms = time_ms.saturating_add(planned.final_ms - planned.created_ms);
        let replacing = SeriesDeletion { created_ms: time_ms, final_ms, ..planned.clone() };
        let undone = SeriesDeletion { phase: DeletionPhase::Undone, ..staging.clone() };
        self.request(index, &replacing)?;
        self.put(undone);
        Ok(())
    }

    /// Hides the revision of a deletion that is being undone, if it has one.
    pub(super) fn withdraw(
        &mut self,
        index: u64,
        undone: &SeriesDeletion,
        time_ms: i64,
    ) -> Result<(), String> {
        if undone.is_of_revision() {
            return Err(format!(
                "{} hides samples of a correction that is not in effect",
                undone.id
            ));
        }
        if undone.correction.is_none() || journal::planted!("undo-keeps-the-revision") {
            return Ok(());
        }
        let deletion = undone.of_revision(format!("{}-undone", undone.id), time_ms);
        self.request(
            index,
            &SeriesDeletion { correction: Some(Correction::Withdrawing), ..deletion },
        )
    }
}

impl ClusterState {
    /// The deletion that hides a tenant's revision during its upload.
    pub fn staging(&self, tenant: &str, revision: &str) -> Option<&SeriesDeletion> {
        let mut own = self.series_deletions.of_tenant(tenant).iter();
        own.find(|it| it.staged_revision() == Some(revision) && it.phase == DeletionPhase::Pending)
    }

    /// What readers will not see of a tenant once this correction is finished.
    pub fn tombstones_after(&self, staging: &SeriesDeletion) -> Arc<Tombstones> {
        let own = self.series_deletions.of_tenant(&staging.tenant).iter();
        let others = own.filter(|it| it.has(Effect::Hidden) && it.id != staging.id);
        let all = others.chain(staging.staged()).flat_map(SeriesDeletion::tombstones);
        Arc::new(Tombstones::new(all.collect()))
    }

    /// When the last correction of some of these times took effect. An older list of the bucket may
    /// lack its revision.
    pub fn corrected_ms(&self, tenant: &str, start_ms: i64, end_ms: i64) -> Option<i64> {
        let corrections = self.series_deletions.of_tenant(tenant).iter().filter(|it| {
            it.correction == Some(Correction::Replacing)
                && it.has(Effect::Hidden)
                && it.start_ms <= end_ms
                && start_ms <= it.end_ms
        });
        corrections.map(|it| it.created_ms).max()
    }
}

#[cfg(test)]
mod tests {
    use proto::Labels;

    use super::super::DeletionChange;
    use super::*;

    const NOW_MS: i64 = 1_800_000_000_000;

    fn deletion(time_ms: i64) -> SeriesDeletion {
        SeriesDeletion {
            id: format!("d{time_ms}"),
            tenant: "t".to_owned(),
            matchers: vec![vec![("__name__".to_owned(), MatchOp::Equal, "m".to_owned())]],
            end_ms: 10,
            created_ms: NOW_MS + time_ms,
            final_ms: NOW_MS + time_ms + 1_000,
            ..SeriesDeletion::default()
        }
    }

    /// Plays words such as `b0`: begin, finish or undo a correction, or delete at that time.
    /// Returns what is visible (`-` is the old sample), and the words that were refused.
    fn play(script: &str) -> (String, String) {
        let mut state = ClusterState::default();
        let revision = |number: i64| deletion(number * 10).staging(7).staged().unwrap().id.clone();
        let mut refused = String::new();
        let mut begun = Vec::new();
        let mut time_ms = NOW_MS;
        for word in script.split(' ') {
            let number: i64 = word[1..].parse().unwrap();
            time_ms = time_ms.max(NOW_MS + number * 10) + 1;
            let change = match &word[..1] {
                "b" => {
                    begun.push(number);
                    DeletionChange::Request(Box::new(deletion(number * 10).staging(7)))
                }
                "f" => DeletionChange::Correct { id: revision(number), time_ms },
                "u" => DeletionChange::Undo { id: revision(number), time_ms },
                "x" => DeletionChange::Undo { id: staging_id(&revision(number)), time_ms },
                _ => DeletionChange::Request(Box::new(deletion(number * 10))),
            };
            // Each entry may be applied twice.
            if (1..3).any(|index| state.change_series_deletions(index, &change).is_err()) {
                refused += word;
            }
        }
        let tombstones = state.tombstones("t", Effect::Hidden).unwrap_or_default();
        let all = begun.iter().map(|number| (number.to_string(), revision(*number)));
        let visible = [("-".to_owned(), String::new())].into_iter().chain(all).filter(|(_, id)| {
            let labels = Labels::from_pairs([("__name__", "m"), (REVISION_LABEL, id)]).unwrap();
            !tombstones.covers(&labels, 5)
        });
        (visible.map(|(name, _)| name).collect(), refused)
    }

    #[test]
    fn readers_see_the_old_samples_or_those_of_one_revision() {
        for (script, visible, refused) in [
            ("b1", "-", ""),
            ("b1 f1", "1", ""),
            ("b1 x1", "-", "x1"),
            ("b1 f1 u1", "-", ""),
            ("b1 f1 u1 f1", "-", ""),
            ("b1 b2 f2", "2", ""),
            ("b1 b2 f1 f2", "2", "f1"),
            ("b1 b2 f2 f1", "2", "f1"),
            ("b1 f1 b2 f2", "2", ""),
            ("b1 f1 b2 f2 u2", "1", ""),
            ("b1 f1 b2 f2 u1", "2", ""),
            ("b1 f1 b2 f2 u1 u2", "-", ""),
            ("d0 b1 f1", "1", ""),
            ("b1 f1 d2", "", ""),
            ("b1 d2 f1", "", "f1"),
            // With a clock that is behind.
            ("b1 f1 d0", "", ""),
            ("f1", "-", "f1"),
        ] {
            assert_eq!(play(script), (visible.to_owned(), refused.to_owned()), "{script}");
        }
    }

    #[test]
    fn a_deletion_spares_exactly_the_later_revisions() {
        let times = [0, 1, 15, 16, 255, 256, 4_095, 4_096, 1 << 30, 77_777_777];
        for deleted_ms in times {
            let matcher = not_after(NOW_MS + deleted_ms).unwrap();
            assert!(matcher.matches(""));
            for begun_ms in times {
                let staging = deletion(begun_ms).staging(u64::MAX);
                let is_covered = matcher.matches(staging.staged_revision().unwrap());
                assert_eq!(is_covered, begun_ms <= deleted_ms, "{begun_ms} {deleted_ms}");
            }
        }
    }
}
