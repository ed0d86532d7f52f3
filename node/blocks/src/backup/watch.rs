//! Decides when a process may change the bucket. Pure functions. See ADR 0043.
//!
//! A process cannot tell whether its disk is the original or a copy. So it waits until it sees its
//! own cluster at work, or until the heartbeat in the bucket has stood still for two periods.

use cluster::ClusterState;
use cluster::state::Run;
use serde::{Deserialize, Serialize};
use tokio::time::{Duration, Instant};

pub(super) const PERIOD_MAX: Duration = Duration::from_secs(60);
/// Writing a heartbeat takes a moment.
const SLACK: Duration = Duration::from_secs(1);

/// The content of `heartbeat.json`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Heartbeat {
    pub generation: u64,
    /// Cluster time, milliseconds since 1970.
    pub time_ms: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<Run>,
    /// The time until the next one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub period_ms: Option<u64>,
    /// Set in a snapshot, to which no cluster writes: the time up to which it lacks no samples.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_until_ms: Option<i64>,
}

/// What a process knows about its cluster's hold on the bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    #[default]
    Unknown,
    /// The state is as new as the bucket, but a copy of it may be running.
    Watching,
    /// The bucket is ahead: the disks were rolled back, or they are a copy.
    Behind,
    /// Another run has the bucket.
    Copy,
    Owner,
}

/// What the cluster's state says about that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Agreed {
    pub generation: u64,
    pub generation_ms: Option<i64>,
    pub claim: Option<u64>,
    pub run: Option<Run>,
    pub is_copy: bool,
}

impl Agreed {
    pub(super) fn of(state: &ClusterState) -> Agreed {
        Agreed {
            generation: state.generation(),
            generation_ms: state.generation_ms(),
            claim: state.settings.bucket_claim,
            run: state.run(),
            is_copy: state.is_copy(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Wait,
    ReadHeartbeat,
    /// Repair a rollback if there is one, and begin a run.
    TakeBucket,
    /// Tell the cluster that it is a copy.
    Yield,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Tick {
        agreed: Agreed,
        period: Duration,
    },
    /// `is_own` says whether this cluster may have written the heartbeat.
    Read {
        found: Heartbeat,
        is_own: bool,
    },
    ReadFailed,
    /// The bucket has no heartbeat, or this cluster has begun a run.
    Won,
    /// The heartbeat is that of a run with a better right to the bucket.
    Outranked,
    /// The bucket may be another one than before.
    Unsure,
}

#[derive(Debug, Default)]
pub(super) struct Watch {
    phase: Phase,
    /// The state when the watch began, once this node had caught up, and the cluster time then.
    pub start: Option<(Agreed, i64)>,
    first: Option<Heartbeat>,
    /// Since when each read has succeeded. Nobody can write while the bucket is down.
    since: Option<Instant>,
    last_read: Option<Instant>,
}

impl Watch {
    pub(super) fn phase(&self) -> Phase {
        self.phase
    }

    /// The only way to change the phase.
    pub(super) fn step(&mut self, event: Event, now: Instant) -> Next {
        match event {
            Event::Tick { agreed, period } => return self.follow(agreed, period, now),
            Event::Read { found, is_own } => return self.judge(found, is_own, now),
            Event::ReadFailed => self.since = None,
            Event::Won => self.phase = Phase::Owner,
            Event::Outranked => self.restart(Phase::Copy),
            Event::Unsure if self.phase == Phase::Unknown => {}
            Event::Unsure => self.restart(Phase::Unknown),
        }
        Next::Wait
    }

    /// Forgets all that was found.
    fn restart(&mut self, phase: Phase) {
        *self = Watch { phase, ..Watch::default() };
    }

    fn follow(&mut self, agreed: Agreed, period: Duration, now: Instant) -> Next {
        if agreed.is_copy && self.phase != Phase::Copy {
            self.restart(Phase::Copy);
        }
        if let Some((start, start_ms)) = self.start.filter(|_| !agreed.is_copy) {
            // A repaired rollback raises the generation, too, but begins none.
            let has_begun = agreed.generation > start.generation
                && agreed.generation_ms.is_some_and(|began_ms| began_ms >= start_ms);
            if has_begun || agreed.run != start.run {
                self.phase = Phase::Owner;
            } else if agreed.claim != start.claim && self.phase != Phase::Owner {
                return Next::TakeBucket;
            }
        }
        match self.phase {
            Phase::Owner | Phase::Copy => Next::Wait,
            Phase::Unknown => Next::ReadHeartbeat,
            Phase::Watching | Phase::Behind => match self.last_read {
                Some(at) if now < at + period / 2 => Next::Wait,
                _ => Next::ReadHeartbeat,
            },
        }
    }

    fn judge(&mut self, found: Heartbeat, is_own: bool, now: Instant) -> Next {
        self.last_read = Some(now);
        self.phase = if is_own { Phase::Watching } else { Phase::Behind };
        let has_advanced = *self.first.get_or_insert(found) != found;
        let period = found.period_ms.map_or(PERIOD_MAX, Duration::from_millis).min(PERIOD_MAX);
        let is_over = now >= *self.since.get_or_insert(now) + 2 * period + SLACK;
        if self.start.is_none() {
            Next::Wait
        } else if has_advanced && !is_own {
            self.phase = Phase::Copy;
            Next::Yield
        } else if is_over {
            Next::TakeBucket
        } else {
            Next::Wait
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(10);
    const START: Agreed =
        Agreed { generation: 5, generation_ms: Some(0), claim: None, run: None, is_copy: false };

    fn started() -> Watch {
        Watch { start: Some((START, 100)), ..Watch::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_heartbeat_that_stands_still_for_two_periods_ends_the_watch() {
        // The second and the generation of each read, where 0 is a failure; the outcome.
        for (reads, expected) in [
            (&[(0, 5), (20, 5)][..], (Phase::Watching, Next::Wait)),
            (&[(0, 5), (21, 5)], (Phase::Watching, Next::TakeBucket)),
            (&[(0, 9), (20, 9)], (Phase::Behind, Next::Wait)),
            (&[(0, 9), (21, 9)], (Phase::Behind, Next::TakeBucket)),
            (&[(0, 5), (10, 6)], (Phase::Copy, Next::Yield)),
            (&[(0, 9), (30, 10)], (Phase::Copy, Next::Yield)),
            (&[(0, 9), (5, 0), (30, 9)], (Phase::Behind, Next::Wait)),
            (&[(0, 4), (10, 5)], (Phase::Watching, Next::Wait)),
        ] {
            let mut watch = started();
            let mut next = Next::Wait;
            for (second, generation) in reads.iter().copied() {
                let found = Heartbeat { generation, period_ms: Some(10_000), ..Default::default() };
                let now = Instant::now() + Duration::from_secs(second);
                match generation {
                    0 => next = watch.step(Event::ReadFailed, now),
                    _ => next = watch.judge(found, generation <= START.generation, now),
                }
            }
            assert_eq!((watch.phase, next), expected, "{reads:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_own_cluster_at_work_or_a_claim_ends_it_sooner() {
        let run = Some(Run::default());
        for (agreed, expected) in [
            (START, (Phase::Unknown, Next::ReadHeartbeat)),
            (
                Agreed { generation: 6, generation_ms: Some(100), ..START },
                (Phase::Owner, Next::Wait),
            ),
            (Agreed { generation: 9, ..START }, (Phase::Unknown, Next::ReadHeartbeat)),
            (Agreed { run, ..START }, (Phase::Owner, Next::Wait)),
            (Agreed { claim: Some(7), ..START }, (Phase::Unknown, Next::TakeBucket)),
            (Agreed { run, is_copy: true, ..START }, (Phase::Copy, Next::Wait)),
        ] {
            let mut watch = started();
            let next = watch.follow(agreed, PERIOD, Instant::now());
            assert_eq!((watch.phase, next), expected, "{agreed:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_event_leads_from_each_phase_to_the_expected_one() {
        use Phase::*;
        let phases = [Unknown, Watching, Behind, Copy, Owner];
        let tick = |agreed| Event::Tick { agreed, period: PERIOD };
        let read = |is_own| Event::Read { found: Heartbeat::default(), is_own };
        for (event, expected) in [
            (tick(START), phases),
            // A claim must first repair a rollback.
            (tick(Agreed { claim: Some(7), ..START }), phases),
            (tick(Agreed { run: Some(Run::default()), ..START }), [Owner; 5]),
            (tick(Agreed { is_copy: true, ..START }), [Copy; 5]),
            (read(true), [Watching; 5]),
            (read(false), [Behind; 5]),
            (Event::ReadFailed, phases),
            (Event::Won, [Owner; 5]),
            (Event::Outranked, [Copy; 5]),
            (Event::Unsure, [Unknown; 5]),
        ] {
            let after = phases.map(|phase| {
                let mut watch = Watch { phase, ..started() };
                watch.step(event, Instant::now());
                watch.phase
            });
            assert_eq!(after, expected, "{event:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_run_from_before_a_setback_does_not_make_the_owner_again() {
        let agreed = Agreed { run: Some(Run::default()), ..START };
        for (setback, expected) in
            [(Event::Outranked, Phase::Copy), (Event::Unsure, Phase::Unknown)]
        {
            let mut watch = started();
            for event in [Event::Won, setback, Event::Tick { agreed, period: PERIOD }] {
                watch.step(event, Instant::now());
            }
            assert_eq!(watch.phase, expected);
        }
    }
}
