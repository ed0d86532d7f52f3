//! Cluster time: the median of the voters' wall clocks. Between two middle clocks it runs on at its
//! own pace, so one wrong clock of two moves nothing. It never goes back and runs at most at twice
//! real speed. Only if all clocks that count agree on a later time for a minute, it jumps there:
//! then the machines were suspended together. A cluster may have started from a slow clock, so
//! most of them are enough until a leader has seen most of them match its time.

use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::time::Instant;

/// How long the clocks must agree before cluster time jumps.
const AGREE: Duration = Duration::from_secs(60);
/// Longest jump, milliseconds. By a wrong time that is further ahead, nodes could delete too much.
const JUMP_MS_MAX: i64 = 24 * 60 * 60 * 1_000;
/// Longest pause between two looks at the clocks that agree.
const LOOK_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Most that clocks differ which agree, milliseconds.
const AGREE_MS_MAX: i64 = 5_000;
/// So many voters outvote one wrong clock by themselves.
const OUTVOTING_MIN: usize = 3;

/// Cluster time, as the leader computes it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClusterClock {
    last: Option<(i64, Instant)>,
    is_running: bool,
    /// Whether most of three or more clocks have matched this time.
    is_confirmed: bool,
    /// Whether it began at the lower of two clocks that disagreed, which may be years behind.
    is_guessed: bool,
    /// Since when enough clocks agree on a time that this clock cannot reach yet.
    agree_since: Option<Instant>,
}

impl ClusterClock {
    /// Continues from the previous leader's clock, as reported by a follower. Ignored once this
    /// clock runs.
    pub fn follow(&mut self, time_ms: i64, at: Instant) {
        let is_later = self.last.is_none_or(|(last, _)| last < time_ms);
        if is_later && !self.is_running {
            self.last = Some((time_ms, at));
        }
    }

    /// Cluster time now, given the clocks of the voters and of the other nodes. Without a voter
    /// it stops. The others can keep fewer than three voters from moving it, but never move it.
    pub(crate) fn advance(
        &mut self,
        now: Instant,
        voters_ms: &mut [i64],
        others_ms: &[i64],
    ) -> Option<i64> {
        let (time, at) = match (self.last, middle(voters_ms)) {
            (None, middle) => {
                let (lower, upper) = middle?.into_inner();
                self.is_guessed = upper - lower > AGREE_MS_MAX;
                (lower, now)
            }
            (Some((last, _)), None) => (last, now),
            (Some((last, at)), Some(of_voters)) => {
                let pause = now.saturating_duration_since(at);
                if pause > LOOK_PAUSE_MAX {
                    self.agree_since = None;
                }
                let mut all = voters_ms.to_vec();
                if all.len() < OUTVOTING_MIN {
                    all.extend(others_ms);
                }
                let of_all = middle(&mut all)?;
                let passed = i64::try_from(pause.as_millis()).unwrap_or(i64::MAX);
                let wanted = last.saturating_add(passed).clamp(
                    *of_voters.start().min(of_all.start()),
                    *of_voters.end().max(of_all.end()),
                );
                let latest = last.saturating_add(passed.saturating_mul(2));
                let must_jump = self.must_jump(now, latest, &all);
                // The fraction of a millisecond counts next time, or the time would fall behind.
                let at = now.min(at + Duration::from_millis(passed.unsigned_abs()));
                (if must_jump { wanted } else { wanted.clamp(last, latest) }, at)
            }
        };
        self.last = Some((time, at));
        self.is_running = true;
        Some(time)
    }

    /// Whether enough clocks, which are sorted, have agreed for long on a time after `latest`.
    fn must_jump(&mut self, now: Instant, latest: i64, clocks_ms: &[i64]) -> bool {
        let count = clocks_ms.len();
        let matching = clocks_ms.iter().filter(|it| it.abs_diff(latest) <= AGREE_MS_MAX as u64);
        let matching = matching.count();
        self.is_confirmed |= count >= OUTVOTING_MIN && 2 * matching > count;
        self.is_guessed &= matching < 2;
        let needed = if self.is_confirmed { count.max(1) } else { count / 2 + 1 };
        let agreed = clocks_ms.windows(needed).any(|most| {
            let [first, last] = [most[0], most[most.len() - 1]];
            first.abs_diff(last) <= AGREE_MS_MAX as u64
                && first > latest
                && (last - latest <= JUMP_MS_MAX || self.is_guessed)
        });
        if !agreed {
            self.agree_since = None;
            return false;
        }
        let since = *self.agree_since.get_or_insert(now);
        now.saturating_duration_since(since) >= AGREE
    }
}

/// Sorts the values. Returns the middle one, or the range between the two middle ones.
fn middle(values: &mut [i64]) -> Option<RangeInclusive<i64>> {
    values.sort_unstable();
    let last = values.len().checked_sub(1)?;
    if journal::planted!("latest-clock-wins") {
        return Some(values[last]..=values[last]);
    }
    if journal::planted!("slower-of-two-clocks-wins") {
        return Some(values[last / 2]..=values[last / 2]);
    }
    Some(values[last / 2]..=values[last.div_ceil(2)])
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn time_is_monotone_and_at_most_twice_real_speed() {
        let start = Instant::now();
        let mut clock = ClusterClock::default();
        assert_eq!(clock.advance(start, &mut [], &[]), None);
        for (second, clocks, expected) in [
            (0, vec![100_000, 5_000_000, 101_000], 101_000), // one wild clock does not matter
            (1, vec![100_000, 101_000], 101_000),            // not beyond the later of two
            (2, vec![50_000, 50_000, 50_000], 101_000),      // stepped back: it stops
            (3, vec![104_000], 103_000),                     // at most two seconds a second
            (4, vec![104_000], 104_000),
            (9, vec![900_000], 114_000),
            (10, vec![], 114_000),
        ] {
            let mut clocks = clocks;
            let now = start + Duration::from_secs(second);
            assert_eq!(clock.advance(now, &mut clocks, &[]), Some(expected), "at {second} s");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_wrong_clock_moves_nothing_however_few_voters_are_left() {
        for offset_ms in [-840_000, 840_000] {
            // The offsets of the voters and of the other nodes.
            let table: [(&[i64], &[i64]); 5] = [
                (&[0, offset_ms], &[]),
                (&[offset_ms], &[0]),
                (&[0], &[offset_ms]),
                (&[0], &[offset_ms, offset_ms]),
                (&[0, 0, offset_ms, offset_ms], &[]),
            ];
            for (voters, others) in table {
                let start = Instant::now();
                let mut clock = ClusterClock::default();
                clock.advance(start, &mut [1_000_000; 3], &[]);
                for round in 1..1_000 {
                    let passed = Duration::from_micros(round * 1_000_700);
                    let true_ms = 1_000_000 + passed.as_millis() as i64;
                    let [mut voters_ms, others_ms] = [voters, others]
                        .map(|all| Vec::from_iter(all.iter().map(|ms| true_ms + ms)));
                    let time = clock.advance(start + passed, &mut voters_ms, &others_ms);
                    assert_eq!(time, Some(true_ms), "{voters:?} and {others:?} in round {round}");
                }
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn time_jumps_once_enough_clocks_agree_for_a_minute() {
        const LATER: i64 = 9_000_000;
        // The offsets of the clocks in the first second, and from then on.
        let table: [(&[i64], [i64; 3], bool); 3] = [
            (&[0, 0, 0], [LATER, LATER, LATER + 3_000], true),
            (&[0, 0, 0], [LATER, LATER, 0], false),
            (&[0, LATER], [LATER, LATER, 0], true),
        ];
        for (first, then, jumps) in table {
            let start = Instant::now();
            let mut clock = ClusterClock::default();
            for second in 0..=62 {
                let offsets = if second < 2 { first } else { &then };
                let mut clocks = Vec::from_iter(offsets.iter().map(|ms| second * 1_000 + ms));
                let time =
                    clock.advance(start + Duration::from_secs(second as u64), &mut clocks, &[]);
                assert_eq!(time > Some(LATER), jumps && second == 62, "{then:?} at {second} s");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_start_from_a_slow_clock_is_corrected_also_by_the_next_leader() {
        // How far the first time is behind, and whether it comes from another leader.
        for (behind_ms, is_followed, jumps) in
            [(900_000, true, true), (9 * JUMP_MS_MAX, false, true), (9 * JUMP_MS_MAX, true, false)]
        {
            let start = Instant::now();
            let mut clock = ClusterClock::default();
            if is_followed {
                clock.follow(0, start);
            }
            clock.advance(start, &mut [0, behind_ms], &[]);
            let times = (1..=62).map(|second| {
                let mut clocks = [0, behind_ms, behind_ms].map(|ms| second * 1_000 + ms);
                clock.advance(start + Duration::from_secs(second as u64), &mut clocks, &[])
            });
            assert_eq!(times.max().flatten() > Some(behind_ms), jumps, "{behind_ms}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_goes_on_from_the_old_ones_time() {
        let start = Instant::now();
        let mut clock = ClusterClock::default();
        clock.follow(49_000, start);
        clock.follow(50_000, start);
        clock.follow(48_000, start);
        let later = start + Duration::from_secs(5);
        assert_eq!(clock.advance(later, &mut [40_000], &[]), Some(50_000));
        clock.follow(70_000, later);
        assert_eq!(clock.advance(later, &mut [60_000], &[]), Some(50_000), "it runs by itself");
    }
}
