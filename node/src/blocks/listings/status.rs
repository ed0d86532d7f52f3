//! Says how good a node's list of the bucket is.

use serde::Serialize;
use tokio::time::Duration;

use super::{FIRST_LIST, Listings};
use crate::blocks::backup::Comparison;

/// The bucket as this node knows it.
#[derive(Debug, Serialize)]
pub struct BucketStatus {
    /// Its name.
    pub bucket: String,
    /// Blocks that can be read.
    pub blocks: usize,
    /// Blocks that are left out, because they name no tenant.
    pub left_out: usize,
    /// Damaged blocks, and why they cannot be read.
    pub damaged: Vec<(String, String)>,
    /// Unfinished uploads.
    pub partial: usize,
    /// Blocks that are marked for deletion.
    pub marked: usize,
    /// Age of the last list; `None` before the first.
    pub listed_seconds_ago: Option<u64>,
    /// Why the last attempt to list it failed.
    pub error: Option<String>,
}

impl Listings {
    /// Age of the list, or time since the start without one.
    pub fn age(&self) -> Duration {
        let known = self.known.borrow();
        if known.at.is_some() { self.age_of(&known) } else { self.began.elapsed() }
    }

    /// Whether this node has compared the cluster's state with the bucket's heartbeat.
    pub(crate) fn is_compared(&self) -> bool {
        self.backups.comparison() == Comparison::Current
    }

    /// Whether this node has a list.
    pub(in crate::blocks) fn has_list(&self) -> bool {
        self.known.borrow().at.is_some()
    }

    /// Waits for a list that shows all blocks that the cluster relies on.
    pub(in crate::blocks) async fn wait_current(&self) {
        let mut known = self.known.subscribe();
        let listed = known.wait_for(|known| {
            known.at.is_some() && known.applied >= self.cluster.state().lists_from
        });
        // The sender is `self.known`, which outlives this call.
        let _ = listed.await;
    }

    /// When the last list began, in cluster time; 0 without one.
    pub(crate) fn listed_ms(&self) -> i64 {
        self.known.borrow().listed_ms.unwrap_or(0)
    }

    /// When the last list of all blocks began, in cluster time; 0 without one.
    pub(crate) fn full_list_ms(&self) -> i64 {
        self.known.borrow().full_ms
    }

    /// Why a node that has just started should not serve yet, as far as the bucket matters.
    pub fn obstacle(&self) -> Option<String> {
        let comparison = self.backups.comparison();
        if comparison == Comparison::Behind {
            return Some("its disk is older than the bucket, and it is catching up".to_owned());
        }
        let known = self.known.borrow();
        let has_list = known.at.is_some() && comparison == Comparison::Current;
        let is_first = (!has_list || self.is_outdated(&known)) && known.error.is_none();
        let waits = is_first && self.began.elapsed() < FIRST_LIST;
        let text = || "it waits for a list of the bucket's blocks".to_owned();
        known.stranger.clone().or_else(|| waits.then(text))
    }

    /// What this node knows of the bucket.
    pub fn status(&self) -> BucketStatus {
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
            error: known.error.as_ref().map(|(_, error)| error.clone()),
        }
    }

    /// Why the list is stale, if it is. A single failed attempt does not make it stale: blocks stay
    /// on the disks for longer than a list may be used after they are in the bucket.
    pub fn why_stale(&self) -> Option<String> {
        let known = self.known.borrow();
        let age = self.age_of(&known);
        let why = if known.at.is_none() {
            "it was not listed yet".to_owned()
        } else if self.is_outdated(&known) {
            "it was not listed since the cluster needs it for lost disks".to_owned()
        } else if self.is_from_future(&known) {
            "it was not listed since the clocks were set back".to_owned()
        } else if age > self.age_max || self.cluster.lease().cluster_time_ms().is_none() {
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
