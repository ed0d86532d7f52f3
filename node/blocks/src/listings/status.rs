//! Says how good a node's list of the bucket is.

use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};
use tokio::time::Duration;

use super::lost::OTHER_BUCKET;
use super::{FIRST_LIST, Listings};
use crate::backup::{IS_A_COPY, Phase};

#[derive(Debug, Serialize, Deserialize)]
pub struct BucketStatus {
    pub bucket: String,
    /// Blocks that can be read.
    pub blocks: usize,
    /// Blocks that are left out, because they name no tenant.
    pub left_out: usize,
    /// Damaged blocks, and why they cannot be read.
    pub damaged: Vec<(String, String)>,
    /// Unfinished uploads.
    pub partial: usize,
    pub marked: usize,
    /// Age of the last list; `None` before the first.
    pub listed_seconds_ago: Option<u64>,
    /// Why the last attempt to list it failed.
    pub error: Option<String>,
}

/// The samples of other clusters' nodes in the bucket of a new cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum History {
    /// The first list is about to show them.
    Awaited,
    Unknown,
    /// All are before this time; `i64::MIN` if there are none.
    Until(i64),
}

impl Listings {
    /// The history by the current list. Samples that arrive later count as strays or imports.
    pub(crate) fn history(&self, now_ms: i64) -> History {
        // A node without a list knows of imports only through the cluster's state.
        let state = self.cluster.state();
        let agreed = state.imports().map_or(0, |imports| imports.digest);
        let is_listed = self.has_list() && self.index.digests().1.imports == agreed;
        let waited = self.passed(Some(*self.started_ms.get_or_init(|| now_ms)));
        if self.known.borrow().error.is_some() || self.why_shared().is_some() {
            History::Unknown
        } else if is_listed {
            let is_member = |node| state.members.contains_key(&node);
            let until_ms = self.index.listing().samples_of_others_until_ms(is_member);
            History::Until(until_ms.unwrap_or(i64::MIN))
        } else if waited < FIRST_LIST {
            History::Awaited
        } else {
            History::Unknown
        }
    }

    /// Age of the list, or time since the start without one.
    pub fn age(&self) -> Duration {
        let known = self.known.borrow();
        if known.at.is_some() { self.age_of(&known) } else { self.began.elapsed() }
    }

    /// Whether this node has compared the cluster's state with the bucket's heartbeat.
    pub(crate) fn is_compared(&self) -> bool {
        matches!(self.backups.phase(), Phase::Watching | Phase::Owner)
    }

    /// Why the cluster's state is known to be older than the bucket. It may lack deletions.
    pub fn why_behind(&self) -> Option<String> {
        match self.backups.phase() {
            Phase::Behind => Some(match &self.known.borrow().error {
                Some((_, error)) => format!("its disk is older than the bucket: {error}"),
                None => "its disk is older than the bucket. It catches up once no other cluster \
                    with its ID has written there for a minute or two; `granary bucket claim` ends \
                    the wait"
                    .to_owned(),
            }),
            Phase::Copy => Some(IS_A_COPY.to_owned()),
            Phase::Unknown | Phase::Watching | Phase::Owner => None,
        }
    }

    /// Why this node serves no query.
    pub(crate) fn why_no_queries(&self) -> Option<String> {
        let is_unknown = self.backups.phase() == Phase::Unknown && self.is_starting();
        let text = || "it has not compared its disk with the bucket yet".to_owned();
        self.why_behind().or_else(|| is_unknown.then(text))
    }

    /// Why this node's disk may lack samples without knowing it.
    pub fn why_disk_is_old(&self) -> Option<String> {
        let text = || "it has not compared its blocks with the bucket yet".to_owned();
        self.why_behind().or_else(|| self.awaits_audit().then(text))
    }

    /// Whether this is a restart that still waits for the bucket. It does not if that is down.
    fn is_starting(&self) -> bool {
        self.began.elapsed() < FIRST_LIST
            && !self.cluster.is_new()
            && self.known.borrow().error.is_none()
    }

    /// Whether no other copy would make up for this disk, if it is an old one.
    pub(super) fn awaits_audit(&self) -> bool {
        if self.is_audited() || !self.is_starting() {
            return false;
        }
        let state = self.cluster.state();
        let ring = state.ring_with(self.cluster.node_id());
        ring.is_some_and(|ring| ring.read_copies() == 1)
    }

    /// Whether the list began after this process did.
    pub(crate) fn is_after_start(&self) -> bool {
        self.started_ms.get().is_some_and(|started_ms| self.listed_ms() >= *started_ms)
    }

    /// Whether the disk was compared with such a list.
    pub(crate) fn is_audited(&self) -> bool {
        self.is_audited.load(Ordering::Relaxed)
    }

    pub(crate) fn note_audited(&self) {
        self.is_audited.store(true, Ordering::Relaxed);
    }

    /// Why this node may lack imported or adopted blocks of these times that others have listed.
    pub(crate) fn why_imports_lack(&self, start_ms: i64, end_ms: i64) -> Option<String> {
        let imports = self.cluster.state().imports()?;
        let (listed_ms, digests) = self.index.digests();
        let differs = imports.times.from_ms <= end_ms
            && imports.times.to_ms >= start_ms
            && digests.imports != imports.digest;
        if differs && self.is_split() {
            return Some(OTHER_BUCKET.to_owned());
        }
        let lacks = differs && listed_ms < imports.listed_ms;
        let error = || self.known.borrow().error.as_ref().map(|(_, error)| error.clone());
        lacks.then(|| self.why_stale().or_else(error))?
    }

    pub(crate) fn has_list(&self) -> bool {
        self.known.borrow().at.is_some()
    }

    /// Whether this node has no list yet, and no attempt has failed, as after every start.
    pub(crate) fn awaits_first_list(&self) -> bool {
        !self.has_list() && self.known.borrow().error.is_none()
    }

    /// Waits for a list that shows all blocks that the cluster relies on.
    pub(crate) async fn wait_current(&self) {
        let mut known = self.known.subscribe();
        let listed = known.wait_for(|known| {
            known.at.is_some() && known.applied >= self.cluster.state().lists_from
        });
        // The sender is `self.known`, which outlives this call.
        let _ = listed.await;
    }

    /// When the last list began, in cluster time; 0 without one.
    pub fn listed_ms(&self) -> i64 {
        self.known.borrow().listed_ms.unwrap_or(0)
    }

    /// When the last list of all blocks began, in cluster time; 0 without one.
    pub fn full_list_ms(&self) -> i64 {
        self.known.borrow().full_ms
    }

    /// Why a node that has just started should not serve yet, as far as the bucket matters.
    pub fn obstacle(&self) -> Option<String> {
        if let Some(why) = self.why_disk_is_old() {
            return Some(why);
        }
        let is_compared = self.is_compared();
        let known = self.known.borrow();
        let has_list = known.at.is_some() && is_compared;
        let is_first = (!has_list || self.is_outdated(&known)) && known.error.is_none();
        let waits = is_first && self.began.elapsed() < FIRST_LIST;
        let text = || "it waits for a list of the bucket's blocks".to_owned();
        known.stranger.clone().or_else(|| waits.then(text))
    }

    pub fn status(&self) -> BucketStatus {
        let other_bucket = self.doubts_bucket().then(|| OTHER_BUCKET.to_owned());
        let known = self.known.borrow();
        let damaged = self.index.damaged().into_iter();
        BucketStatus {
            bucket: self.index.bucket().name().to_owned(),
            blocks: known.found.blocks,
            left_out: known.found.foreign,
            damaged: damaged.map(|(ulid, why)| (ulid.to_string(), why)).collect(),
            partial: known.found.partial,
            marked: known.found.marked,
            listed_seconds_ago: known.at.map(|_| self.age_of(&known).as_secs()),
            error: known.error.as_ref().map(|(_, error)| error.clone()).or(other_bucket),
        }
    }

    /// What is wrong with this node's access to the bucket.
    pub fn warning(&self) -> Option<String> {
        if let Some(error) = self.status().error {
            return Some(format!("this node cannot use the bucket: {error}"));
        }
        let text = "this node's reads from the bucket fail, or take over 10 s";
        self.index.bucket().has_trouble().then(|| text.to_owned()).or_else(|| self.why_shared())
    }

    /// Why the list is stale, if it is. A single failed attempt does not make it stale: blocks stay
    /// on the disks for longer than a list may be used after they are in the bucket.
    pub fn why_stale(&self) -> Option<String> {
        let is_doubted = self.doubts_bucket();
        let known = self.known.borrow();
        let age = self.age_of(&known);
        let lease = self.cluster.lease();
        let is_old = known.at.is_none() || age > self.age_max || lease.cluster_time_ms().is_none();
        let why = if is_doubted && known.stranger.is_none() {
            OTHER_BUCKET.to_owned()
        } else if is_old && !lease.valid() {
            "this node has no lease, and gets no list of blocks without one".to_owned()
        } else if known.at.is_none() {
            "it was not listed yet".to_owned()
        } else if self.is_outdated(&known) {
            "it was not listed since the cluster needs it for lost disks".to_owned()
        } else if self.is_from_future(&known) {
            "it was not listed since the clocks were set back".to_owned()
        } else if is_old {
            format!("it was last listed {} s ago", age.as_secs())
        } else {
            return None;
        };
        Some(match &known.error {
            Some((_, error)) => format!("{why}: {error}"),
            None => why,
        })
    }
}
