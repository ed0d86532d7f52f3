//! A group with an interval of 10 s catches up after an outage from 1000 s to 1600 s.

use super::*;

const RECOVERING: Patience =
    Patience::Backlog { since_ms: 1_600_000, until_ms: i64::MAX, backoff_ms: 0 };
const ON_TIME: Patience = Patience::Backlog { since_ms: 0, until_ms: i64::MAX, backoff_ms: 0 };

fn late(due: i64) -> Punctuality {
    let awaited = Some(Awaited { due_ms: due * 1000, position: due });
    Punctuality { awaited, silent: awaited, ..Punctuality::default() }
}

/// `look` gets an evaluation time and the present, and returns what is missing. Returns the times
/// that were evaluated without all samples, and when the group was on time again.
fn catch_up(patience: Patience, look: impl Fn(i64, i64) -> Option<Punctuality>) -> (Vec<i64>, i64) {
    let mut history = History::default();
    let mut time = 1_010;
    let mut now = 1_600;
    let mut incomplete = Vec::new();
    while time <= now {
        let mut wait = Wait::new(patience, time * 1000);
        let mut left_ms = |now: i64| {
            let found = look(time, now).unwrap_or_default();
            wait.left_ms(&mut history, &found, 60_000, now * 1000..now * 1000)
        };
        while left_ms(now).is_some() {
            now += 1;
        }
        incomplete.extend(look(time, now).map(|_| time));
        history.note_evaluation(10_000);
        time += 10;
        assert!(now < 5_000, "it never catches up");
    }
    (incomplete, now)
}

/// The newest sample of a sender that sends its backlog at three times real speed.
fn sent(now: i64) -> i64 {
    (1_000 + 3 * (now - 1_600)).min(now) / 10 * 10
}

#[test]
fn a_group_never_overtakes_a_sender_that_is_catching_up() {
    // Cluster time can also jump, and then the group knows of no outage.
    for patience in [RECOVERING, ON_TIME] {
        let look = |time, now| (sent(now) < time).then(|| late(sent(now) + 10));
        assert_eq!(catch_up(patience, look), (vec![], 1_897));
    }
}

#[test]
fn a_series_that_has_ended_does_not_use_up_the_wait_for_others() {
    let (incomplete, _) = catch_up(RECOVERING, |time, now| match sent(now) < time {
        true => Some(late(sent(now) + 10)),
        false => (time <= 1_100).then(|| late(1_005)),
    });
    assert_eq!(incomplete.last(), Some(&1_100));
}

#[test]
fn a_backlog_that_comes_out_of_order_is_awaited() {
    let look = |time: i64, now: i64| {
        let gaps = late(time).awaited;
        (time < 1_600 && sent(now) < time).then(|| Punctuality { gaps, ..Punctuality::default() })
    };
    assert_eq!(catch_up(RECOVERING, look), (vec![], 1_797));
}

#[test]
fn series_that_always_have_gaps_hold_up_only_the_times_of_the_outage() {
    let look = |time: i64, now: i64| {
        let gaps = late(now.min(time + 30)).awaited;
        Some(Punctuality { gaps, ..Punctuality::default() })
    };
    assert!(catch_up(RECOVERING, look).1 <= 1_800);
}

#[test]
fn a_group_catches_up_although_series_keep_ending() {
    let (_, on_time) = catch_up(RECOVERING, |time, _| (time < 1_600).then(|| late(time)));
    assert!(on_time <= 1_600 + 60 + 300, "{on_time}");
}

#[test]
fn only_a_read_that_begins_after_the_deadline_ends_the_wait() {
    for patience in [Patience::Usual, ON_TIME] {
        let mut history = History::default();
        let mut wait = Wait::new(patience, 1_000_000);
        let reads = [1_000..1_001, 1_002..1_062, 1_062..1_122].map(|read| {
            wait.left_ms(&mut history, &late(1_000), 60_000, read.start * 1000..read.end * 1000)
        });
        assert_eq!(reads, [Some(59_000), Some(0), None]);
    }
}

#[test]
fn a_series_that_only_some_reads_await_does_not_prolong_the_wait() {
    let mut history = History::default();
    let mut wait = Wait::new(ON_TIME, 1_000_000);
    let silent = Awaited::all([late(925).silent, late(1_000).silent]);
    let ended = (1_000..1_200).find(|now| {
        let awaited = if now % 2 == 0 { silent } else { late(1_000).awaited };
        let found = Punctuality { awaited, silent, ..Punctuality::default() };
        wait.left_ms(&mut history, &found, 60_000, now * 1000..now * 1000).is_none()
    });
    assert_eq!(ended, Some(1_060));
}
