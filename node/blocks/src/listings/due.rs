//! Decides when a node lists the bucket, and how much of it.

use storage::block::tagged;
use tokio::time::Duration;
use ulid::Ulid;

use super::{FIRST_LIST, FULL_INTERVAL, Known, Lister, Listings, NEW_MS};

/// How long each node waits for the one before it to list the bucket, at most.
const TURN_MAX: Duration = Duration::from_secs(5);
/// Nodes that wait for each other. All others list the bucket together with the last of these.
const TURNS_MAX: usize = 5;
/// A list whose time is further ahead was made by a wrong clock, milliseconds.
const AHEAD_MS_MAX: i64 = 60_000;
/// Blocks that were made within this time are always new, milliseconds.
pub(crate) const NEW_MS_MIN: i64 = 6 * 3_600_000;
/// Up to [`NEW_MS`], so many blocks are new. Their objects fill two pages of a response.
const NEW_BLOCKS: usize = 600;

/// Since when blocks are new. `crowded_ms` is the time since which there are [`NEW_BLOCKS`].
fn new_since_ms(now_ms: i64, crowded_ms: Option<i64>) -> i64 {
    crowded_ms.unwrap_or(i64::MIN).clamp(now_ms - NEW_MS, now_ms - NEW_MS_MIN)
}

/// Whether Thanos or an import may still upload blocks. They ask for no full list if they are late.
fn has_other_writers(mut blocks: impl Iterator<Item = Ulid>, now_ms: i64) -> bool {
    blocks.any(|ulid| ulid.timestamp_ms() as i64 > now_ms - 2 * NEW_MS && tagged(ulid) != ulid)
}

/// How much longer than the leader a follower waits, with so many nodes before it. The leader's
/// next list takes about as long as the last one `took`, and nobody sees that it is under way.
fn follower_delay(
    interval: Duration,
    before: usize,
    took: Duration,
    age_max: Duration,
) -> Duration {
    interval.min(TURN_MAX) * (1 + before.min(TURNS_MAX) as u32) + (2 * took).min(age_max / 2)
}

impl Listings {
    /// Whether this node should list the bucket now.
    pub(super) fn is_due(&self, interval: Duration) -> bool {
        if self.awaits_audit() && !self.is_after_start() {
            return true;
        }
        let known = self.known.borrow();
        let mut wait = match known.at {
            Some(_) if !self.is_urgent(&known) => interval,
            _ => Duration::ZERO,
        };
        let shares = self.sharing_cluster().is_some();
        if shares && !self.cluster.leads() {
            let live = self.cluster.lease().live();
            let before = live.iter().take_while(|id| **id < self.cluster.node_id()).count();
            wait += follower_delay(interval, before, known.late, self.age_max);
        } else if !shares && !self.is_private && known.at.is_none() {
            // The nodes of a new cluster share lists in a moment.
            wait = FIRST_LIST;
        }
        known.at.map_or_else(|| self.began.elapsed(), |_| self.age_of(&known)) >= wait
    }

    /// Where a list of only the new blocks begins.
    pub(super) fn first_new(&self, now_ms: i64) -> Ulid {
        let listing = self.index.listing();
        // An old disk may have an old list, so it must look further back for what it has uploaded.
        let is_in_step = !self.awaits_audit() && !has_other_writers(listing.ulids(), now_ms);
        let crowded = listing.nth_newest(NEW_BLOCKS).filter(|_| is_in_step);
        let since_ms = new_since_ms(now_ms, crowded.map(|ulid| ulid.timestamp_ms() as i64));
        Ulid::from_parts(u64::try_from(since_ms).unwrap_or(0), 0)
    }

    /// Whether the cluster waits for a new list.
    fn is_urgent(&self, known: &Known) -> bool {
        self.cluster.is_listing_wanted() || self.is_outdated(known) || self.is_from_future(known)
    }

    /// Such a list may be of any age.
    pub(super) fn is_from_future(&self, known: &Known) -> bool {
        let times = known.listed_ms.zip(self.cluster.lease().cluster_time_ms());
        times.is_some_and(|(listed_ms, now_ms)| listed_ms.saturating_sub(now_ms) > AHEAD_MS_MAX)
    }

    /// Whether the bucket has blocks that queries need and this list lacks.
    pub(super) fn is_outdated(&self, known: &Known) -> bool {
        if journal::planted!("trust-old-list") {
            return false;
        }
        !self.is_private && known.applied < self.cluster.state().lists_from
    }

    /// Age of the list. The clock of this machine may have stood still, and so may cluster time.
    pub(super) fn age_of(&self, known: &Known) -> Duration {
        let own = known.at.map_or(Duration::ZERO, |at| at.elapsed() + known.late);
        own.max(self.passed(known.listed_ms))
    }

    /// How much cluster time has passed.
    pub(super) fn passed(&self, since_ms: Option<i64>) -> Duration {
        let now_ms = self.cluster.lease().cluster_time_ms();
        let passed_ms = now_ms.zip(since_ms).map_or(0, |(now_ms, since_ms)| now_ms - since_ms);
        Duration::from_millis(u64::try_from(passed_ms).unwrap_or(0))
    }

    /// Whether the next list must look at old blocks, too. That may take minutes, so followers
    /// leave it to the leader, and keep the list of new blocks fresh meanwhile.
    pub(super) fn is_full_due(&self, lister: &Lister) -> bool {
        let is_awaited = self.awaits_audit() && self.has_list();
        let known = self.known.borrow();
        let age = self.passed(Some(known.full_ms));
        let is_old = match self.cluster.leads() || self.sharing_cluster().is_none() {
            true => age >= FULL_INTERVAL || !lister.has_listed_all,
            false => age >= FULL_INTERVAL * 2,
        };
        is_old && !is_awaited || self.is_urgent(&known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_more_blocks_there_are_the_sooner_they_are_old() {
        let hours = |count: i64| count * 3_600_000;
        for (crowded, since) in [(None, 52), (Some(1), 52), (Some(70), 70), (Some(99), 94)] {
            assert_eq!(new_since_ms(hours(100), crowded.map(hours)), hours(since), "{crowded:?}");
        }
    }

    #[test]
    fn only_recent_blocks_of_others_count_as_another_writer() {
        let now_ms = 10 * NEW_MS;
        let [old, recent] = [7, 9].map(|at| Ulid::from_parts((at * NEW_MS).unsigned_abs(), 1));
        assert!(!has_other_writers([old, tagged(recent)].into_iter(), now_ms));
        assert!(has_other_writers([recent].into_iter(), now_ms));
    }

    #[test]
    fn followers_wait_for_a_slow_list_of_the_leader_but_not_until_theirs_is_stale() {
        let [interval, age_max] = [60, 300].map(Duration::from_secs);
        for took in [0, 4, 20, 60, 100].map(Duration::from_secs) {
            let next_arrives = interval.max(took) + took;
            assert!(interval + follower_delay(interval, 0, took, age_max) > next_arrives);
            assert!(interval + follower_delay(interval, 9, took, age_max) < age_max);
        }
    }
}
