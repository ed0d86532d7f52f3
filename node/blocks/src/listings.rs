//! Knows the blocks of the bucket. One node, mostly the leader, lists the bucket and saves the list
//! there; the others load it. If nobody does, each node lists the bucket itself.

use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use cluster::state::BucketList;
use cluster::{Answer, Cluster, Command};
use env::Env;
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::StdRng;
use storage::StorageError;
use storage::bucket::{CacheDir, IndexOwner, ListKey, Listing, Refreshed, SavedLists};
use tokio::sync::watch;
use tokio::time::{Duration, Instant};
use ulid::Ulid;

use super::agreed::{deleted_tenants, foreign_blocks, leased_ms};
use super::backup::{Backups, Next};
use super::mailbox::{ListSince, Mailbox};

mod comparison;
mod due;
mod lost;
pub(super) mod markers;
mod owner;
mod status;

pub(super) use due::NEW_MS_MIN;
use lost::LostList;
use owner::Neighbour;
pub(super) use owner::Ownership;
pub use status::BucketStatus;
pub(super) use status::History;

/// A bucket listing older than this many sync intervals is stale.
pub(super) const LIST_AGE_INTERVALS_MAX: u32 = 10;
/// How far two nodes may differ about cluster time: a node may not have heard the leader for as
/// long as a lease lasts.
pub(super) const TIME_SKEW_MAX: Duration = Duration::from_secs(20);
/// Pause after a failed attempt.
const RETRY: Duration = Duration::from_secs(5);
/// How long a new node is not ready because it has no list yet.
const FIRST_LIST: Duration = Duration::from_secs(10);
/// Time between two lists of all blocks. Those in between look only at new ones.
const FULL_INTERVAL: Duration = Duration::from_secs(3_600);
/// Only blocks that were made within this time can be new, milliseconds.
pub(crate) const NEW_MS: i64 = 2 * 24 * 3_600 * 1_000;
/// Folder of the copies of lists within the data directory.
const DIRECTORY: &str = "bucket-list";

pub struct Listings {
    pub(super) cluster: Cluster,
    pub(super) index: IndexOwner,
    copies: CacheDir,
    /// Known once the cluster is founded.
    saved: OnceLock<SavedLists>,
    /// Whether the bucket is a directory that other nodes do not see.
    pub(super) is_private: bool,
    known: watch::Sender<Known>,
    requests: Mailbox<ListSince>,
    lister: tokio::sync::Mutex<Lister>,
    age_max: Duration,
    began: Instant,
    lost_list: Mutex<Option<LostList>>,
    /// Cluster time of this process's first lease.
    pub(super) started_ms: OnceLock<i64>,
    /// Whether the disk was compared with a list that began after that.
    is_audited: AtomicBool,
    pub backups: Backups,
    neighbour: Mutex<Option<Neighbour>>,
    random: Mutex<StdRng>,
}

/// What only the listing worker knows.
#[derive(Default)]
struct Lister {
    has_listed_all: bool,
    /// Whether this process has asked the bucket for its owner.
    knows_owner: bool,
    /// Whether this process has told the cluster that it uses a bucket.
    has_reported_use: bool,
    /// The last list before the bucket became foreign. It shows what is missing when it is back.
    dropped: Option<Arc<Listing>>,
    /// The last list of all blocks that was [`ListStatus::Overtaken`] here.
    overtaken_ms: i64,
}

/// The last list, and what went wrong since. The listing worker publishes it.
#[derive(Clone, Default)]
struct Known {
    /// Cluster time when the listing node began, milliseconds since 1970.
    listed_ms: Option<i64>,
    /// The same for the last list of all blocks, from which it has its old blocks.
    full_ms: i64,
    /// The last entry that the listing node had applied when it began.
    applied: u64,
    /// Where the list is, if it was loaded.
    key: Option<ListKey>,
    /// When this node got it.
    at: Option<Instant>,
    /// Its age then.
    late: Duration,
    found: Refreshed,
    /// When the last attempt failed, and why.
    error: Option<(Instant, String)>,
    /// Why nothing may be uploaded to the bucket.
    stranger: Option<String>,
}

/// How a node's list compares with the agreed one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ListStatus {
    Current,
    Behind,
    /// The agreed list began later, but has its old blocks from an earlier list. The node lists the
    /// new blocks once more, so that its own list wins.
    Overtaken,
}

impl Known {
    /// A node that was overtaken gets one attempt: it may be too slow to win, or unable to list.
    fn standing(&self, agreed: &BucketList, overtaken_ms: i64) -> ListStatus {
        let had = (self.listed_ms, self.applied);
        let new = (Some(agreed.listed_ms), agreed.applied);
        // Only a look at the bucket can show that a foreign one is this cluster's again.
        if self.stranger.is_some() || had == new || had.0 > new.0 || had.1 > new.1 {
            ListStatus::Current
        } else if (1..self.full_ms).contains(&agreed.full_ms) && overtaken_ms != self.full_ms {
            ListStatus::Overtaken
        } else {
            ListStatus::Behind
        }
    }
}

impl Listings {
    /// No list yet. Copies of lists go into the data directory.
    pub(super) fn new(
        cluster: &Cluster,
        env: &Env,
        index: IndexOwner,
        data_directory: &Path,
        is_private: bool,
        age_max: Duration,
    ) -> Listings {
        let copies = CacheDir {
            files: env.files.clone(),
            dir: data_directory.join(DIRECTORY),
            blocking: env.threads.blocking(),
        };
        let requests = Mailbox::default();
        let store = index.bucket().store().clone();
        let interval = age_max / LIST_AGE_INTERVALS_MAX;
        Listings {
            backups: Backups::new(cluster.clone(), store, requests.clone(), interval, env.seed),
            started_ms: OnceLock::new(),
            is_audited: AtomicBool::new(false),
            cluster: cluster.clone(),
            index,
            copies,
            saved: OnceLock::new(),
            is_private,
            known: watch::Sender::default(),
            requests,
            lister: Default::default(),
            age_max,
            began: Instant::now(),
            lost_list: Mutex::default(),
            neighbour: Mutex::default(),
            random: Mutex::new(StdRng::seed_from_u64(env.seed ^ 0x6c69_7374)),
        }
    }

    /// Asks for a new list of all blocks soon.
    pub fn want(&self) {
        self.requests.tell(ListSince::NOW);
    }

    /// Whether a list of all blocks has begun since this cluster time, and this node has it.
    pub fn has_full_list(&self, since_ms: i64) -> bool {
        let known = self.known.borrow();
        known.at.is_some() && known.full_ms >= since_ms && !self.is_from_future(&known)
    }

    /// Asks for such a list. Returns whether this node has it already.
    pub fn request_list_since(&self, since_ms: i64) -> bool {
        let has_it = self.has_full_list(since_ms);
        if !has_it {
            self.requests.tell(ListSince(since_ms));
        }
        has_it
    }

    /// Whether blocks of others are read as the cluster has agreed last.
    pub(super) fn has_agreed_rule(&self) -> bool {
        let agreed = self.cluster.state().foreign_blocks.as_ref().and_then(foreign_blocks);
        self.index.options().foreign == agreed
    }

    /// Waits for the first list. Returns whether there is one; `false` after a failed attempt.
    pub async fn first(&self) -> bool {
        let mut known = self.known.subscribe();
        let tried = known.wait_for(|known| known.at.is_some() || known.error.is_some());
        tried.await.is_ok_and(|known| known.at.is_some())
    }

    /// Reads blocks by the adoption and the deletions of the state. A list that counts as current
    /// after a restore must not be read by the rules from before it.
    fn follow_state(&self) {
        let foreign = self.cluster.state().foreign_blocks.as_ref().and_then(foreign_blocks);
        let deleted = deleted_tenants(&self.cluster.state());
        for found in [self.index.set_foreign(foreign), self.index.set_deleted(deleted)] {
            found.into_iter().for_each(|found| self.known.send_modify(|known| known.found = found));
        }
    }

    /// Loads the newest list, or lists the bucket if that is due here.
    pub(super) async fn refresh_if_due(&self, interval: Duration) {
        let lister = &mut *self.lister.lock().await;
        self.follow_state();
        if let Some(now_ms) = self.cluster.lease().cluster_time_ms() {
            self.started_ms.get_or_init(|| now_ms);
        }
        self.backups.note_start().await;
        let failed = self.known.borrow().error.as_ref().map(|(at, _)| at.elapsed());
        if failed.is_some_and(|ago| ago < RETRY.min(interval)) {
            return;
        }
        let refreshed = async {
            self.refresh(lister, interval).await?;
            self.report_use(lister).await?;
            self.watch_neighbour(interval).await
        };
        match refreshed.await {
            Ok(()) => {}
            // Readiness and queries wait for the first list only until the bucket has failed.
            Err(StorageError::TryAgain(why)) => tracing::debug!(why, "the list has to wait"),
            Err(error) => {
                let text = "the bucket could not be listed; blocks stay on the disk";
                match failed {
                    Some(_) => tracing::error!(%error, "{text}"),
                    None => tracing::warn!(%error, "{text}"),
                }
                let error = Some((Instant::now(), error.to_string()));
                self.known.send_modify(|known| known.error = error);
            }
        }
    }

    async fn refresh(&self, lister: &mut Lister, interval: Duration) -> Result<(), StorageError> {
        let state = self.cluster.state();
        let agreed = state.bucket_list.as_ref();
        let standing = agreed.map(|list| self.known.borrow().standing(list, lister.overtaken_ms));
        if standing == Some(ListStatus::Overtaken) {
            lister.overtaken_ms = self.full_list_ms();
        }
        if let (Some(agreed), Some(ListStatus::Behind)) = (agreed, standing) {
            self.follow_state();
            self.load(agreed).await?;
            self.index.recheck_withheld().await;
        }
        // After the load, so that a node can use its copy of the list while the bucket is down.
        if self.backups.tick() != Next::Wait {
            // A cluster checks no markers until it has formed.
            if state.formed_id().is_none() {
                return Ok(());
            }
            if !self.is_compared() {
                self.settle_ownership(lister).await?;
            }
            self.backups.advance().await?;
        }
        if !self.is_compared() {
            return Ok(());
        }
        let is_wanted = self.requests.take().is_some_and(|since| !self.has_full_list(since.0));
        if is_wanted || standing == Some(ListStatus::Overtaken) || self.is_due(interval) {
            let listed = self.list(lister, is_wanted).await;
            if is_wanted && !matches!(listed, Ok(true)) {
                self.want();
            }
            return listed.map(drop);
        }
        // A node must not become ready on a foreign bucket while it waits for its turn.
        if self.known.borrow().at.is_none() && !lister.knows_owner {
            self.settle_ownership(lister).await?;
        }
        Ok(())
    }

    pub(super) fn is_seen_by_all(&self) -> bool {
        !self.is_private || self.cluster.state().members.len() <= 1
    }

    /// Id of the cluster, if the nodes share lists.
    fn sharing_cluster(&self) -> Option<String> {
        self.marking_cluster().filter(|_| !self.is_private)
    }

    /// The lists in the bucket. A private directory has them for a takeover.
    fn saved(&self) -> Option<&SavedLists> {
        let cluster = self.marking_cluster()?;
        Some(self.saved.get_or_init(|| {
            let store = self.index.bucket().store().clone();
            let saved = SavedLists::new(store, cluster, self.copies.clone());
            if self.is_private { saved.without_copies() } else { saved }
        }))
    }

    async fn load(&self, agreed: &BucketList) -> Result<(), StorageError> {
        let shared = self.saved().filter(|_| !self.is_private);
        let Some((saved, ulid)) = shared.zip(Ulid::from_string(&agreed.key).ok()) else {
            return Ok(());
        };
        if self.is_lost(agreed) {
            return Ok(());
        }
        let known = self.known.borrow().clone();
        if known.at.is_none() && self.is_own_unchecked(ulid) {
            self.note_lost(agreed);
            return Ok(());
        }
        let key = ListKey { ulid, crc32c: agreed.crc32c };
        let is_same = known.key == Some(key) && known.found.marked == 0;
        let found = match is_same {
            true => {
                self.index.confirm(agreed.listed_ms);
                known.found
            }
            false => match saved.load(key).await? {
                Some(listing) => self.index.adopt(listing, agreed.listed_ms),
                None => {
                    self.note_lost(agreed);
                    return Ok(());
                }
            },
        };
        // An earlier build does not say it. That is no reason to list all blocks again.
        let full_ms = if agreed.full_ms == 0 { known.full_ms } else { agreed.full_ms };
        self.record(found, &BucketList { full_ms, ..agreed.clone() }, Some(key));
        Ok(())
    }

    /// Lists the bucket, and saves the list for the others. `false` without a lease.
    async fn list(&self, lister: &mut Lister, is_wanted: bool) -> Result<bool, StorageError> {
        let Some(listed_ms) = leased_ms(&self.cluster) else {
            return Ok(false);
        };
        let applied = self.cluster.applied();
        self.follow_state();
        let is_full = is_wanted || self.is_full_due(lister);
        let full_ms = if is_full { listed_ms } else { self.known.borrow().full_ms };
        let first = (!is_full).then(|| self.first_new(listed_ms));
        self.settle_ownership(lister).await?;
        let saved = self.saved();
        // Before the objects are listed: those lists must not have newer ones.
        let before = self.lists_before(lister).await?;
        let imports = self.imports_before();
        let mut listing = self.index.make_list(first, saved).await?;
        self.compare(&mut listing, before, listed_ms).await;
        lister.dropped = None;
        lister.has_listed_all |= is_full;
        let list = BucketList { key: String::new(), crc32c: 0, applied, listed_ms, full_ms };
        self.record(self.index.adopt(listing.clone(), listed_ms), &list, None);
        if let Some(saved) = saved {
            self.share(saved, &listing, list).await.inspect_err(|_| self.note_unshared())?;
        }
        self.report_imports(imports).await;
        Ok(true)
    }

    async fn share(
        &self,
        saved: &SavedLists,
        listing: &Listing,
        list: BucketList,
    ) -> Result<(), StorageError> {
        let time_ms = u64::try_from(list.listed_ms).unwrap_or(0);
        let key = saved.save(listing, || self.new_list_id(time_ms)).await?;
        if self.is_private {
            return Ok(());
        }
        let list = BucketList { key: key.ulid.to_string(), crc32c: key.crc32c, ..list };
        match self.cluster.propose(Command::ListBucket { list }).await {
            Ok(Answer::Done) => self.known.send_modify(|known| known.key = Some(key)),
            Ok(Answer::Refused(why)) => tracing::warn!(why, "the others do not get the list"),
            Err(error) => tracing::debug!(%error, "the others do not get the list"),
        }
        Ok(())
    }

    fn record(&self, found: Refreshed, list: &BucketList, key: Option<ListKey>) {
        let BucketList { listed_ms, full_ms, applied, .. } = *list;
        if found.added + found.removed > 0 {
            tracing::info!(blocks = found.blocks, added = found.added, "bucket listed");
        }
        self.known.send_replace(Known {
            listed_ms: Some(listed_ms),
            full_ms,
            applied,
            key,
            at: Some(Instant::now()),
            late: self.passed(Some(listed_ms)),
            found,
            error: None,
            stranger: None,
        });
        // A bucket of its own does not show this node what the others have uploaded.
        if !self.is_private && !self.is_split() {
            self.cluster.record_listing(applied);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_new_blocks_does_not_replace_a_later_list_of_all() {
        let known = Known { listed_ms: Some(50), full_ms: 50, applied: 7, ..Known::default() };
        for (listed_ms, full_ms, expected) in [
            (40, 40, ListStatus::Current),
            (50, 50, ListStatus::Current),
            (60, 50, ListStatus::Behind),
            (60, 60, ListStatus::Behind),
            (60, 0, ListStatus::Behind),
            (60, 10, ListStatus::Overtaken),
        ] {
            let list = BucketList { key: String::new(), crc32c: 0, applied: 7, listed_ms, full_ms };
            assert_eq!(known.standing(&list, 0), expected, "{list:?}");
            assert_ne!(known.standing(&list, 50), ListStatus::Overtaken, "only one attempt");
        }
    }
}
