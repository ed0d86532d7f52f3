//! Scripts of what happens to a group, and the steps that it takes. Times are in seconds.

use super::*;

const ALERTS: Timing = Timing {
    interval_ms: 10_000,
    offset_ms: 0,
    is_urgent: true,
    wait_ms: 10_000,
    data_age_ms: None,
    alert_wait_ms: 10_000,
    record_wait_ms: 60_000,
    backlog_wait_ms: 60_000,
    accept_age_ms: 600_000,
};
const RECORDS: Timing = Timing { is_urgent: false, wait_ms: 60_000, ..ALERTS };

/// Starts at 1000. Each line is `NOW OUTCOME => STEP`. The outcome is `fails`, `ok`, or a number:
/// the finished time that a takeover finds, or until when an evaluation waited.
fn play(timing: Timing, script: &str) -> Schedule {
    let mut schedule = Schedule::new(timing, 1_000_000);
    for line in script.split(';').map(str::trim) {
        let (event, expected) = line.split_once(" => ").unwrap();
        let (now, outcome) = event.split_once(' ').unwrap_or((event, "ok"));
        let now_ms = now.parse::<i64>().unwrap() * 1000;
        let number_ms = outcome.parse::<i64>().ok().map(|seconds| seconds * 1000);
        let step = schedule.step(now_ms);
        let mut text = text_of(step);
        match step {
            _ if outcome == "fails" => {
                let Retry { pause_ms, alert_ms } = schedule.blocked(Some(now_ms));
                text += &format!(", pause {}", pause_ms / 1000);
                text.extend(alert_ms.map(|alert_ms| format!(", alert {}", alert_ms / 1000)));
            }
            Step::TakeOver => schedule.finished(number_ms.unwrap()),
            Step::Evaluate(Due { time_ms, .. }) => {
                schedule.finished(time_ms);
                schedule.adapt_delay(number_ms.map(|until_ms| until_ms - time_ms));
            }
            Step::Skip(_) | Step::Sleep { .. } => {}
        }
        assert_eq!(text, expected, "{line}");
    }
    schedule
}

fn text_of(step: Step) -> String {
    match step {
        Step::TakeOver => "take over".to_owned(),
        Step::Skip(count) => format!("skip {count}"),
        Step::Evaluate(Due { time_ms, is_current: true, .. }) => format!("send {}", time_ms / 1000),
        Step::Evaluate(Due { time_ms, .. }) => format!("record {}", time_ms / 1000),
        Step::Sleep { length_ms, has_caught_up } => {
            format!("{}sleep {}", if has_caught_up { "show, " } else { "" }, length_ms / 1000)
        }
    }
}

#[test]
fn a_takeover_evaluates_the_missed_times_and_sends_only_the_newest() {
    play(
        ALERTS,
        "1003 970 => take over; 1003 => record 980; 1003 => record 990; 1003 => send 1000;
         1004 => show, sleep 6; 1009 => sleep 1; 1010 => send 1010; 1010 => sleep 10",
    );
}

#[test]
fn a_group_that_never_reaches_the_newest_time_sends_alerts_again() {
    let timing = Timing { backlog_wait_ms: 300_000, ..ALERTS };
    // It is no later than its wait makes it.
    play(timing, "1000 990 => take over; 1012 => record 1000; 1024 => send 1010");
    // It has waited for the senders' backlog until 1040.
    play(
        timing,
        "1000 960 => take over; 1001 => record 970; 1020 => record 980; 1040 => record 990;
         1060 => record 1000; 1099 => record 1010; 1100 => send 1020",
    );
}

#[test]
fn a_quick_group_sends_no_old_alerts_after_a_long_wait_for_its_senders() {
    play(
        Timing { backlog_wait_ms: 300_000, ..ALERTS },
        "1000 950 => take over; 1000 => record 960; 1010 => record 970; 1020 => record 980;
         1030 => record 990; 1040 => record 1000; 1071 => record 1010; 1071 => record 1020;
         1072 => record 1030; 1072 => record 1040; 1072 => record 1050; 1072 => send 1060",
    );
}

#[test]
fn a_blocked_group_retries_its_time_and_alerts_from_memory() {
    play(
        ALERTS,
        "1000 1000 => take over; 1000 => show, sleep 10; 1010 fails => send 1010, pause 1;
         1019 fails => send 1010, pause 1; 1026 fails => record 1010, pause 2, alert 1010;
         1070 fails => record 1010, pause 5, alert 1060; 1075 => record 1010;
         1076 fails => record 1020, pause 1",
    );
}

#[test]
fn a_takeover_that_fails_is_tried_again() {
    play(
        ALERTS,
        "1000 fails => take over, pause 1; 1090 fails => take over, pause 5, alert 1080;
         1095 990 => take over; 1095 => record 1000",
    );
}

#[test]
fn only_alerts_give_up_a_backlog() {
    let start = "1000 900 => take over; 1060 => record 910";
    play(ALERTS, &format!("{start}; 1061 => skip 14; 1061 => send 1060; 1061 => sleep 9"));
    play(RECORDS, &format!("{start}; 1061 => record 920"));
}

#[test]
fn times_that_are_too_old_to_store_are_skipped() {
    play(RECORDS, "1000 100 => take over; 1000 => skip 36; 1000 => record 470");
    let rare = Timing { interval_ms: 60_000, accept_age_ms: 30_000, ..ALERTS };
    play(rare, "1000 900 => take over; 1000 => skip 1; 1000 => show, sleep 10; 1020 => send 1020");
    play(rare, "1045 900 => take over; 1045 => skip 1; 1045 => send 1020");
}

#[test]
fn an_evaluation_begins_shortly_before_its_data_is_expected() {
    play(
        RECORDS,
        "1000 1000 => take over; 1000 => show, sleep 10; 1010 1030 => send 1010;
         1030 => sleep 8; 1038 => send 1020; 1038 => sleep 8",
    );
}

#[test]
fn recording_rules_leave_new_series_the_time_to_arrive() {
    for (interval_s, age_s, wait_s, begins_s) in [
        (100, 0, 60, 1007),
        (100, 4, 60, 1003),
        (100, 30, 60, 1000),
        (100, 0, 2, 1002),
        (10, 0, 60, 1005),
    ] {
        let timing = Timing {
            interval_ms: interval_s * 1000,
            data_age_ms: Some(age_s * 1000),
            wait_ms: wait_s * 1000,
            ..RECORDS
        };
        let [last_s, before_s] = [1000 - interval_s, begins_s - 1];
        let start = format!("{before_s} {last_s} => take over; {before_s} => show, sleep 1");
        play(timing, &format!("{start}; {begins_s} => send 1000"));
    }
}

#[test]
fn a_group_that_catches_up_waits_for_the_backlog_of_senders() {
    for (timing, finished, until_ms, backoff_ms) in [
        (ALERTS, 900, 1_060_000, 50_000),
        (ALERTS, 960, 1_040_000, 20_000),
        (ALERTS, 970, 1_010_000, 0),
        (RECORDS, 900, i64::MAX, 0),
    ] {
        let patience = play(timing, &format!("1000 {finished} => take over")).patience();
        assert_eq!(patience, Patience::Backlog { since_ms: 1_000_000, until_ms, backoff_ms });
    }
    let on_time = play(ALERTS, "1000 1000 => take over; 1000 => show, sleep 10");
    assert_eq!(on_time.patience(), Patience::Usual);
}

#[test]
fn a_new_interval_applies_at_once_and_keeps_the_backlog() {
    let hourly = Timing { interval_ms: 3_600_000, ..RECORDS };
    for (timing, finished, interval_ms, next_ms) in
        [(hourly, 0, 10_000, 1_010_000), (RECORDS, 900, 20_000, 920_000)]
    {
        let mut schedule = play(timing, &format!("1000 {finished} => take over"));
        schedule.retime(Timing { interval_ms, ..RECORDS }, Some(1_005_000));
        assert_eq!(schedule.next_ms(), Some(next_ms));
    }
}
