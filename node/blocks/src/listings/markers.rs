//! Decides by the markers in a bucket whose it is. Pure functions.
//!
//! A takeover deletes the markers of other clusters, but that may fail, and a replica of the bucket
//! keeps them. So the highest number owns the bucket. Only a takeover raises it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use storage::bucket::{FoundMarker, Marker};

/// A cluster that wrote to the bucket this recently may still be running, milliseconds.
pub(crate) const RUNNING_MS: i64 = 3 * 60 * 1_000;

/// The markers of a bucket, as one cluster sees them.
#[derive(Debug, Default)]
pub(crate) struct Markers {
    /// Its own, also from before a recovery.
    pub own: Vec<FoundMarker>,
    pub others: Vec<FoundMarker>,
    /// The time of each cluster's last heartbeat.
    pub heartbeats_ms: BTreeMap<String, i64>,
}

impl Markers {
    fn rank<'m>(&self, found: &'m FoundMarker) -> impl Ord + use<'m> {
        let heartbeat_ms = self.heartbeats_ms.get(&found.cluster).copied();
        (found.takeover, found.marker == Marker::Owner, heartbeat_ms, &found.cluster)
    }

    pub(crate) fn highest_number(&self) -> u64 {
        self.own.iter().chain(&self.others).map(|found| found.takeover).max().unwrap_or(0)
    }

    /// The other cluster that has used the bucket last, unless this one has taken it over since.
    pub(crate) fn last_other(&self) -> Option<&FoundMarker> {
        let last = self.others.iter().max_by_key(|found| self.rank(found))?;
        let is_replaced = self.own.iter().any(|own| {
            own.takeover > last.takeover
                || last.marker == Marker::Owner && self.rank(own) > self.rank(last)
        });
        (!is_replaced).then_some(last)
    }

    /// The cluster that keeps this one out. Two clusters that both have a private marker, as
    /// releases before 0.8 allowed, go on sharing their directory.
    pub(super) fn excluded_by(&self) -> Option<&str> {
        let last = self.last_other()?;
        let is_excluded = match self.own.iter().map(|own| own.takeover).max() {
            _ if last.marker == Marker::Owner => true,
            Some(own) => own < last.takeover,
            None => !journal::planted!("private-marker-is-ignored"),
        };
        is_excluded.then_some(&last.cluster)
    }

    /// The other clusters that use the bucket as their private directory.
    pub(super) fn neighbours(&self) -> impl Iterator<Item = &str> {
        let own = self.own.iter().map(|own| own.takeover).max().unwrap_or(0);
        let private = self.others.iter().filter(|found| found.marker == Marker::Private);
        private.filter(move |found| found.takeover >= own).map(|found| found.cluster.as_str())
    }

    /// The neighbours that have stopped, the newest first. Without the time, only those count that
    /// have written no heartbeat since this cluster marked the bucket.
    pub(super) fn predecessors(&self, now_ms: Option<i64>) -> Vec<&str> {
        let has_stopped = |last_ms: &i64| {
            self.own.iter().all(|own| *last_ms < own.written_ms)
                || now_ms.is_some_and(|now_ms| now_ms.saturating_sub(*last_ms) >= RUNNING_MS)
        };
        let stopped = |cluster: &&str| self.heartbeats_ms.get(*cluster).is_some_and(has_stopped);
        let mut found = Vec::from_iter(self.neighbours().filter(stopped));
        found.sort_by_key(|cluster| Reverse(self.heartbeats_ms.get(*cluster)));
        found
    }

    /// The end of the times that a predecessor's rules and deletions concern.
    pub(super) fn ran_until_ms(&self, cluster: &str) -> i64 {
        // Markers are renewed, so this may be later than the start of this cluster.
        let marked_ms = self.own.iter().map(|own| own.written_ms).min().unwrap_or(i64::MAX);
        match self.heartbeats_ms.get(cluster).copied().filter(|last_ms| *last_ms > 0) {
            Some(last_ms) if last_ms < marked_ms => marked_ms.min(last_ms + RUNNING_MS),
            Some(last_ms) => last_ms + RUNNING_MS,
            None => marked_ms,
        }
    }

    /// Whether no takeover has come after this cluster's marker.
    pub(super) fn is_current(&self, cluster: &str) -> bool {
        self.others.iter().any(|it| it.cluster == cluster && it.takeover == self.highest_number())
    }

    /// Refuses to take the bucket from a cluster that the operator has not named.
    pub(crate) fn check_takeover(&self, from: Option<&str>) -> Result<(), String> {
        let Some(last) = self.last_other() else { return Ok(()) };
        let is_private = last.marker == Marker::Private;
        let mut equals = self.others.iter().filter(|it| is_private && it.takeover == last.takeover);
        let last = &last.cluster;
        match from {
            Some(from) if from == last || equals.any(|it| it.cluster == from) => Ok(()),
            Some(from) if is_private => {
                Err(format!("the cluster {last} has used the bucket since {from}: name that one"))
            }
            _ => Err(format!("the bucket belongs to the cluster {last}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 10 * RUNNING_MS;

    /// Each word is a cluster, `O` or `P`, and a number. This cluster is `x`. Heartbeats follow the
    /// order of the words, and only that of `l` is recent.
    fn markers(text: &str) -> Markers {
        let mut markers = Markers::default();
        for (at, word) in (0..).zip(text.split_whitespace()) {
            let marker = if &word[1..2] == "O" { Marker::Owner } else { Marker::Private };
            let found = FoundMarker::new(&word[..1], marker, word[2..].parse().unwrap(), 0);
            let time_ms = if found.cluster == "l" { NOW_MS } else { at };
            markers.heartbeats_ms.insert(found.cluster.clone(), time_ms);
            if found.cluster == "x" { &mut markers.own } else { &mut markers.others }.push(found);
        }
        markers
    }

    #[test]
    fn the_highest_number_owns_the_bucket_and_else_the_newest_heartbeat() {
        // Who keeps this cluster out, and its neighbour.
        for (text, expected) in [
            ("", [None, None]),
            ("aO0", [Some("a"), None]),
            ("bO1 aO0", [Some("b"), None]),
            ("bO0 aO0", [Some("a"), None]),
            ("xO1 aO0", [None, None]),
            ("aO1 xO0", [Some("a"), None]),
            ("aO0 xO0", [None, None]),
            ("lP0", [Some("l"), Some("l")]),
            ("aP0", [Some("a"), Some("a")]),
            ("aP2 xO2", [None, Some("a")]),
            ("lP0 xP0", [None, Some("l")]),
            ("aO0 xP0", [Some("a"), None]),
            ("aO0 bP0 xP1", [None, None]),
            ("aP1 xP0", [Some("a"), Some("a")]),
        ] {
            let markers = markers(text);
            assert_eq!([markers.excluded_by(), markers.neighbours().next()], expected, "{text}");
        }
    }

    #[test]
    fn all_neighbours_that_have_stopped_are_predecessors() {
        let mut markers = markers("aP0 bP0 lP0 xP0");
        markers.own[0].written_ms = NOW_MS - 1;
        assert_eq!(markers.predecessors(Some(NOW_MS)), ["b", "a"]);
        assert_eq!(markers.predecessors(Some(NOW_MS + RUNNING_MS)), ["l", "b", "a"]);
    }

    #[test]
    fn a_predecessor_concerns_no_time_after_this_cluster_began_unless_it_ran_on() {
        // Its last heartbeat, which is 0 if that is lost, and the end of its times.
        for (last_ms, expected_ms) in [
            (1, 1 + RUNNING_MS),
            (NOW_MS - 1, NOW_MS),
            (0, NOW_MS),
            (NOW_MS + 1, NOW_MS + 1 + RUNNING_MS),
        ] {
            let mut markers = markers("aP0 xP0");
            markers.own[0].written_ms = NOW_MS;
            markers.heartbeats_ms.insert("a".to_owned(), last_ms);
            assert_eq!(markers.ran_until_ms("a"), expected_ms, "{last_ms}");
        }
    }

    #[test]
    fn only_the_last_user_can_be_taken_over() {
        for (text, from, refusal) in [
            ("aO0 bO1", Some("b"), ""),
            ("aO0 bO1", Some("a"), "belongs to the cluster b"),
            ("aO0", None, "belongs to the cluster a"),
            ("aO0 xO1", None, ""),
            ("aP0 bP0", Some("a"), ""),
            ("aP0 bP1", Some("a"), "b has used the bucket since a"),
        ] {
            let found = markers(text).check_takeover(from).err().unwrap_or_default();
            assert!(found.contains(refusal) && found.is_empty() == refusal.is_empty(), "{found}");
        }
    }
}
