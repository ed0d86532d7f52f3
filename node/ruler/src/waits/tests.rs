//! A rule with an interval of 10 s reads series with a sample every 10 s. Times are in seconds.

use super::*;

const ALERT: Terms<'static> = Terms {
    time_ms: 0,
    patience: Patience::Usual,
    wait_ms: 10_000,
    silence_wait_ms: 0,
    backlog_wait_ms: 0,
    recorded: &BTreeSet::new(),
};
/// In a group with alerts.
const URGENT: Terms<'static> = Terms { silence_wait_ms: 900_000, backlog_wait_ms: 60_000, ..ALERT };
const RECORD: Terms<'static> = Terms { patience: since(0), wait_ms: 60_000, ..URGENT };
/// After the cluster was down until 1600.
const RECOVERING: Terms<'static> = Terms { patience: since(1_600_000), ..RECORD };

const fn since(since_ms: i64) -> Patience {
    Patience::Backlog { since_ms, until_ms: i64::MAX, backoff_ms: 0 }
}

/// What a query at `time` finds if its metrics, `0` and so on, are delivered up to these times.
fn found(time: i64, delivered: &[i64]) -> Punctuality {
    let seen = delivered.iter().enumerate().filter(|(_, last)| **last > time - 300);
    let metrics = seen.map(|(at, last)| {
        let last_ms = (time + 300).min(last / 10 * 10) * 1000;
        let due_ms = (last_ms < time * 1000).then_some(last_ms + 10_000);
        (at.to_string(), Progress { newest_ms: Some(last_ms), due_ms })
    });
    let values = delivered.iter().map(|last| time.min(*last) as usize / 10).sum();
    Punctuality { metrics: metrics.collect(), values, ..Punctuality::default() }
}

/// Evaluates the times from 1010 to 3000, starting at `now`. `look` gets such a time and the
/// present. Returns the first time that lacked a sample of metric `0`, and the longest delay.
fn run(
    terms: Terms<'_>,
    mut now: i64,
    look: impl Fn(i64, i64) -> Punctuality,
) -> (Option<i64>, i64) {
    let mut wait = Wait::default();
    let mut incomplete = None;
    let mut delay = 0;
    for time in (1_010..=3_000).step_by(10) {
        now = now.max(time);
        let terms = Terms { time_ms: time * 1000, ..terms };
        while wait.decide(&look(time, now), terms, now * 1000..now * 1000) != Decision::Use {
            now += 1;
            assert!(now < 3_100, "it never catches up");
        }
        let Punctuality { metrics, gap_ms, .. } = look(time, now);
        let is_complete =
            gap_ms.is_none() && metrics.get("0").is_some_and(|it| it.due_ms.is_none());
        incomplete = incomplete.or((!is_complete).then_some(time));
        delay = delay.max(now - time);
    }
    (incomplete, delay)
}

/// The newest sample of a sender that is cut off at 1000, and later sends at triple speed.
fn sent(now: i64, back: i64) -> i64 {
    (1_000 + 3 * (now - back).max(0)).min(now)
}

#[test]
fn a_recording_rule_waits_for_its_only_sender_for_15_minutes() {
    for (back, expected) in
        [(1_180, (None, 174)), (1_900, (None, 894)), (2_000, (Some(1_010), 900))]
    {
        for terms in [URGENT, RECORD] {
            assert_eq!(run(terms, 0, |time, now| found(time, &[sent(now, back)])), expected);
        }
    }
}

#[test]
fn a_sender_that_returns_without_a_backlog_ends_the_silence() {
    let mut wait = Wait::default();
    let mut decide = |time: i64, last: i64, now: i64| {
        let terms = Terms { time_ms: time * 1000, ..URGENT };
        wait.decide(&found(time, &[last]), terms, now * 1000..now * 1000)
    };
    assert_eq!([1_020, 1_400].map(|now| decide(1_010, 1_000, now)), [Decision::Defer; 2]);
    // Only a look at the present finds its new samples.
    decide(1_400, 1_400, 1_400);
    let found = [1_410, 1_460].map(|now| decide(1_010, 1_000, now));
    assert_eq!(found, [Decision::Wait(50_000), Decision::Use]);
}

#[test]
fn an_alert_stays_on_time() {
    let (incomplete, delay) = run(ALERT, 0, |time, now| found(time, &[sent(now, 1_180)]));
    assert_eq!((incomplete, delay), (Some(1_010), 10));
}

#[test]
fn a_rule_waits_briefly_while_other_inputs_go_on() {
    for (terms, delay) in [(URGENT, 10), (RECORD, 60)] {
        assert_eq!(run(terms, 0, |time, now| found(time, &[1_000, now])), (Some(1_010), delay));
        assert_eq!(run(terms, 0, |time, now| found(time, &[now, time - 10])), (None, delay));
    }
}

#[test]
fn a_shard_that_stops_earlier_and_returns_later_is_awaited() {
    let look = |time, now| found(time, &[sent(now, 1_230), if now < 1_180 { 1_010 } else { now }]);
    assert_eq!([URGENT, RECORD].map(|terms| run(terms, 0, look).0), [None, None]);
}

#[test]
fn a_rule_waits_for_another_group_although_its_senders_go_on() {
    let terms = Terms { recorded: &["0".to_owned()].into(), ..URGENT };
    assert_eq!(run(terms, 0, |time, now| found(time, &[sent(now, 1_180), now])).0, None);
    // A recorded constant says nothing about senders.
    let terms = Terms { recorded: &["1".to_owned()].into(), ..URGENT };
    assert_eq!(run(terms, 0, |time, now| found(time, &[sent(now, 1_180), now])).0, None);
}

#[test]
fn a_rule_stays_behind_a_slow_sender_although_series_keep_ending() {
    for terms in [URGENT, RECORD, RECOVERING] {
        let look =
            |time: i64, now| found(time, &[sent(now, 1_600), sent(now, 1_600).min(time - 10)]);
        assert_eq!(run(terms, 1_600, look).0, None);
    }
}

#[test]
fn after_an_outage_a_rule_stays_behind_the_slower_of_two_senders() {
    assert_eq!(run(RECOVERING, 1_600, |time, now| found(time, &[sent(now, 1_650), now])).0, None);
}

#[test]
fn gaps_are_awaited_only_in_a_backlog() {
    let with_gap = |time: i64, now, has_gap: bool| Punctuality {
        gap_ms: has_gap.then_some(time * 1000),
        values: usize::from(!has_gap),
        ..found(time, &[now])
    };
    let out_of_order = |time, now| with_gap(time, now, time < 1_600 && sent(now, 1_600) < time);
    assert_eq!(run(RECOVERING, 1_600, out_of_order).0, None);
    assert_eq!(run(RECORD, 0, |time, now| with_gap(time, now, true)).1, 0);
}

#[test]
fn only_a_read_that_begins_after_the_deadline_ends_the_wait() {
    let mut wait = Wait::default();
    let terms = Terms { time_ms: 1_000_000, ..RECORD };
    let reads = [1_000..1_001, 1_002..1_062, 1_062..1_122].map(|read| {
        wait.decide(&found(1_000, &[990, read.start]), terms, read.start * 1000..read.end * 1000)
    });
    assert_eq!(reads, [Decision::Wait(59_000), Decision::Wait(0), Decision::Use]);
}
