//! The planted bugs of rules and alerts.

use super::{Bug, bug};

pub const BUGS: [Bug; 14] = [
    bug(
        "G76",
        "finished-before-ack",
        "a time counts as finished before its results are durable",
        &["I27", "I28"],
        "the next evaluator goes on after a time that has no results",
    ),
    bug(
        "G77",
        "takeover-restarts-for",
        "`for` begins anew at a takeover",
        &["I28"],
        "an alert that fired is pending again",
    ),
    bug(
        "G78",
        "skip-missed-times",
        "a group that is behind takes the newest time",
        &["I26"],
        "a failover leaves a gap",
    ),
    bug(
        "G79",
        "rules-do-not-wait",
        "samples that are due are not waited for",
        &["I27"],
        "results are of old samples",
    ),
    bug(
        "G80",
        "alerts-wait-without-end",
        "alerts wait for a silent sender as long as it takes",
        &["I29"],
        "one sender delays all alerts of the group",
    ),
    bug(
        "G81",
        "missing-data-resolves",
        "an alert ends because its data is missing",
        &["I28"],
        "it flaps with its sender",
    ),
    bug(
        "G82",
        "takeover-forgets-series",
        "a new evaluator does not know the series of the last result",
        &["I27"],
        "a series that has ended gets no stale marker",
    ),
    bug(
        "G83",
        "dead-alertmanager-delays",
        "alerts go to no Alertmanager while one fails",
        &["I29"],
        "the live one does not hear of a change",
    ),
    bug(
        "G84",
        "answers-from-before-a-write",
        "a rule takes an answer that was asked before the results of its group were written",
        &["I27"],
        "it records from the results of the time before",
    ),
    bug(
        "G86",
        "renaming-ends-series",
        "the series of a removed group end at once",
        &["I35"],
        "a renamed group leaves a gap",
    ),
    bug(
        "G118",
        "slower-of-two-clocks-wins",
        "of two clocks, cluster time follows the slower one",
        &["I29"],
        "cluster time stands still, so no rule runs",
    ),
    bug(
        "G119",
        "overtaken-series-has-ended",
        "a series counts as ended as soon as others of its target are ahead",
        &["I27"],
        "results lack the samples of a stalled shard",
    ),
    bug(
        "G120",
        "wrong-peer-is-kept",
        "a connection that leads to the wrong node is never dropped",
        &["I18"],
        "a node whose address was reused gets no lease",
    ),
    bug(
        "G121",
        "heartbeats-prove-health",
        "a node that hears the leader is ready, whether or not it can call anybody",
        &["I44"],
        "it gets requests and rules that it cannot complete",
    ),
];
