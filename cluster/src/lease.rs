//! Whether a node may act on what it knows.
//!
//! The leader sends every node a heartbeat each second. While a quorum of the voters answers, each
//! heartbeat grants a lease. A lease lasts ten seconds, counted from the node's last answer that
//! reached the leader. Without a lease the node neither acks nor accepts writes of peers, deletes
//! nothing, and calls no answer complete. All of this is plain state: time is an argument.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use journal::planted;
use parking_lot::Mutex;
use proto::NodeId;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::files::FileHashes;
use crate::health::Faults;
use crate::options::WallClock;
use crate::pairs::PairReport;
use crate::state::ClusterState;
use crate::wire::{Grant, Heartbeat, HeartbeatReply, KnownTime, Reached};
use shares::Shares;

pub mod clock;
pub(crate) mod heartbeats;
pub mod shares;

/// A node whose clock is further off than this is not ready.
pub(crate) const CLOCK_SKEW_MS_MAX: i64 = 30_000;
/// If the wall clock runs so much ahead of the monotonic clock at once, the machine was suspended:
/// the monotonic clock stands still then.
const SUSPENDED_MS_MIN: i64 = 2_000;
/// Number of answers whose time is remembered. A leader refers to one of the last two.
const ANSWERS_MAX: usize = 16;

/// A node's lease, cluster time and list of live nodes. Clones share it.
#[derive(Clone, Debug)]
pub struct Lease {
    state: Arc<Mutex<LeaseState>>,
    clock: Arc<dyn WallClock>,
    agreed: watch::Receiver<Arc<ClusterState>>,
}

/// The lease of a node as plain state.
#[derive(Debug)]
struct LeaseState {
    length: Duration,
    term: u64,
    /// When this node answered the heartbeat of a (term, round).
    answers: BTreeMap<(u64, u64), Instant>,
    until: Option<Instant>,
    /// Whether the machine was suspended since the last lease, which may have ended meanwhile, or
    /// the lease itself was.
    was_suspended: bool,
    /// Both clocks at the last heartbeat.
    compared: Option<(Instant, i64)>,
    time: Option<ClusterTime>,
    live: Arc<BTreeSet<NodeId>>,
    /// How far the wall clock was ahead of cluster time at the last grant.
    clock_offset_ms: i64,
    shares: Option<Arc<Shares>>,
}

/// The cluster time that the last heartbeat with a lease brought.
#[derive(Clone, Copy, Debug)]
struct ClusterTime {
    granted_ms: i64,
    at: Instant,
    /// Cluster time before that heartbeat: it never goes back.
    floor_ms: i64,
}

impl Lease {
    /// No lease yet; each will last for `length`.
    pub(crate) fn new(
        length: Duration,
        clock: Arc<dyn WallClock>,
        agreed: watch::Receiver<Arc<ClusterState>>,
    ) -> Lease {
        let state = LeaseState {
            length,
            term: 0,
            answers: BTreeMap::new(),
            until: None,
            was_suspended: false,
            compared: None,
            time: None,
            live: Arc::default(),
            clock_offset_ms: 0,
            shares: None,
        };
        Lease { state: Arc::new(Mutex::new(state)), clock, agreed }
    }

    /// Whether the node may ack, accept writes of peers and call answers complete.
    pub fn valid(&self) -> bool {
        self.is_granted() && self.agreed.borrow().is_supported()
    }

    /// Whether a leader with a quorum hears this node. That suffices to run the Raft group, and so
    /// to raise the version of the state.
    pub fn is_granted(&self) -> bool {
        let mut state = self.state.lock();
        let now = Instant::now();
        if state.runs_behind(now, self.clock.now_ms()) {
            state.was_suspended = true;
        }
        if planted!("endless-lease") {
            return state.until.is_some();
        }
        !state.was_suspended && state.until.is_some_and(|until| now < until)
    }

    /// The end of the last lease; `None` before the first. It never goes back.
    pub fn until(&self) -> Option<Instant> {
        self.state.lock().until
    }

    /// Cluster time in milliseconds since 1970; `None` before the first lease. Between heartbeats
    /// it advances with this node's monotonic clock. It stops when the lease ends.
    pub fn cluster_time_ms(&self) -> Option<i64> {
        self.state.lock().time_at(Instant::now())
    }

    pub fn live(&self) -> Arc<BTreeSet<NodeId>> {
        self.state.lock().live.clone()
    }

    /// Whether this node's wall clock is more than [`CLOCK_SKEW_MS_MAX`] from the cluster's.
    pub fn is_clock_skewed(&self) -> bool {
        self.clock_offset_ms().unsigned_abs() > CLOCK_SKEW_MS_MAX.unsigned_abs()
    }

    /// How far this node's wall clock is ahead of cluster time; negative if it is behind.
    pub fn clock_offset_ms(&self) -> i64 {
        self.state.lock().clock_offset_ms
    }

    /// Whether the lease is on hold before its end, as after a jump of the wall clock.
    pub fn is_suspended(&self) -> bool {
        let state = self.state.lock();
        state.was_suspended && state.until.is_some_and(|until| Instant::now() < until)
    }

    /// What this node may use of the limits of the cluster while it has a lease. `None` before the
    /// first lease.
    pub fn shares(&self) -> Option<Arc<Shares>> {
        self.state.lock().shares.clone()
    }

    /// What this node may still use of the limits of the cluster. Without a lease that is nothing:
    /// other nodes may have got it since. The node gives it up for good, as a late heartbeat can
    /// renew a lease without bringing shares.
    pub(crate) fn held(&self) -> Shares {
        let is_valid = self.is_granted();
        let mut state = self.state.lock();
        if !is_valid && state.shares.is_some() {
            state.shares = Some(Arc::default());
        }
        state.shares.as_deref().cloned().unwrap_or_default()
    }

    /// Ends the lease until the next heartbeat that grants one.
    pub(crate) fn suspend(&self) {
        self.state.lock().was_suspended = true;
    }

    /// Cluster time for an answer to a node that may not grant leases.
    pub(crate) fn known(&self) -> Option<KnownTime> {
        self.state.lock().known_at(Instant::now())
    }

    /// Ignores heartbeats of terms before this one from now on.
    pub(crate) fn ignore_terms_before(&self, term: u64) {
        let mut state = self.state.lock();
        state.term = state.term.max(term);
    }

    /// Answers a heartbeat. A heartbeat of an earlier term changes nothing.
    pub(crate) fn take(&self, heartbeat: &Heartbeat, now: Instant, wall_ms: i64) -> HeartbeatReply {
        let mut state = self.state.lock();
        let own_ms = self.clock.now_ms();
        if state.runs_behind(now, own_ms) {
            state.was_suspended = true;
            // A heartbeat that waited meanwhile must not renew the lease.
            state.answers.clear();
        }
        state.compared = Some((now, own_ms));
        let known = state.known_at(now);
        let term = state.take(heartbeat, now, wall_ms);
        HeartbeatReply {
            term,
            wall_ms,
            known,
            reached: Reached::default(),
            files: FileHashes::new(),
            claims: None,
            is_unaware: false,
            load: None,
            faults: Faults::default(),
            pairs: PairReport::default(),
        }
    }
}

impl LeaseState {
    /// Whether the monotonic clock has fallen behind the wall clock since the last heartbeat: the
    /// machine was suspended.
    fn runs_behind(&self, now: Instant, wall_ms: i64) -> bool {
        let Some((at, at_ms)) = self.compared else { return false };
        let passed = now.saturating_duration_since(at).as_millis();
        let passed_ms = i64::try_from(passed).unwrap_or(i64::MAX);
        wall_ms.saturating_sub(at_ms).saturating_sub(passed_ms) >= SUSPENDED_MS_MIN
    }

    fn take(&mut self, heartbeat: &Heartbeat, now: Instant, wall_ms: i64) -> u64 {
        if heartbeat.term < self.term {
            return self.term;
        }
        self.term = heartbeat.term;
        // Older answers give no lease. Those to forged rounds would else stay the newest for ever.
        self.answers.retain(|_, answered| now < *answered + self.length);
        if let Some(grant) = &heartbeat.grant {
            self.take_grant(heartbeat, grant, now, wall_ms);
        }
        self.answers.insert((heartbeat.term, heartbeat.round), now);
        while self.answers.len() > ANSWERS_MAX {
            self.answers.pop_first();
        }
        self.term
    }

    fn take_grant(&mut self, heartbeat: &Heartbeat, grant: &Grant, now: Instant, wall_ms: i64) {
        let Heartbeat { term, round, .. } = *heartbeat;
        let Some(answered) = self.answers.get(&(term, grant.heard_round)) else { return };
        let until = *answered + self.length;
        if until <= now || self.until.is_some_and(|had| until < had) {
            return;
        }
        self.was_suspended = false;
        let floor_ms = self.time_at(now).unwrap_or(i64::MIN);
        self.until = Some(until);
        let mut granted_ms = grant.cluster_time_ms;
        if planted!("own-clock-as-cluster-time") {
            granted_ms = wall_ms;
        }
        self.time = Some(ClusterTime { granted_ms, at: now, floor_ms });
        self.clock_offset_ms = wall_ms.saturating_sub(grant.cluster_time_ms);
        if *self.live != grant.live {
            self.live = Arc::new(grant.live.clone());
        }
        // The leader relies on what this node answered to later heartbeats.
        let is_newest = self.answers.last_key_value().is_none_or(|(last, _)| *last < (term, round));
        if is_newest {
            self.shares = grant.shares.clone().map(Arc::new);
        }
    }

    fn known_at(&self, now: Instant) -> Option<KnownTime> {
        let stood = self.until.map_or(Duration::ZERO, |until| now.saturating_duration_since(until));
        let stood_ms = u64::try_from(stood.as_millis()).unwrap_or(u64::MAX);
        Some(KnownTime { time_ms: self.time_at(now)?, stood_ms })
    }

    fn time_at(&self, now: Instant) -> Option<i64> {
        let time = self.time?;
        let until = self.until.map_or(now, |until| until.min(now));
        let passed = until.saturating_duration_since(time.at);
        let passed_ms = i64::try_from(passed.as_millis()).unwrap_or(i64::MAX);
        Some(time.granted_ms.saturating_add(passed_ms).max(time.floor_ms))
    }
}

#[cfg(test)]
mod tests;
