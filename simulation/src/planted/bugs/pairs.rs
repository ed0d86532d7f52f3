//! The planted bugs of the election of HA pairs.

use super::{Bug, bug};

pub const BUGS: [Bug; 12] = [
    bug(
        "G139",
        "standby-never-takes-over",
        "the first server of a pair stays elected",
        &["I51", "I54"],
        "the scrapes of the standby are missing or keep their label while that server is down",
    ),
    bug(
        "G140",
        "closed-term-goes-on",
        "the elected server is stored until the next term opens",
        &["I52"],
        "its backlog lies between the samples of its successor",
    ),
    bug(
        "G141",
        "switch-without-margin",
        "a series takes the successor's sample right after its last one",
        &["I52"],
        "the later of two close scrapes may have read the lower counter value",
    ),
    bug(
        "G142",
        "standby-is-discarded-on-trust",
        "no check of a standby's requests fails",
        &["I53"],
        "one of two shards that pose as a pair is lost",
    ),
    bug(
        "G143",
        "terms-overlap",
        "all kept samples of a successor are stored",
        &["I52"],
        "they lie between those of the last server",
    ),
    bug(
        "G144",
        "kept-requests-are-not-replayed",
        "a switch discards the kept requests",
        &["I51"],
        "the scrapes between the last server's end and the switch are missing",
    ),
    bug(
        "G145",
        "rules-ignore-switches",
        "rules do not wait for a switch",
        &["I56"],
        "they read before the successor's samples are stored",
    ),
    bug(
        "G146",
        "queries-ignore-switches",
        "queries neither wait for a switch nor warn",
        &["I55"],
        "they see only some of the successor's kept requests",
    ),
    bug(
        "G147",
        "markers-of-standbys-are-discarded",
        "only a switch stores a standby's stale markers",
        &["I51"],
        "a series that ends while the elected server restarts has none",
    ),
    bug(
        "G157",
        "failed-scrape-ends-alerts",
        "alerts take the stale markers of a failed scrape for the end of their series",
        &["I56"],
        "an alert resolves although the standby has scraped its target",
    ),
    bug(
        "G158",
        "new-series-ignore-their-target",
        "the slowest target of a request decides from when its new series lose their label",
        &["I55"],
        "a brief series loses its label at a switch, and its stale marker keeps it",
    ),
    bug(
        "G162",
        "orphans-stay",
        "no node ends the series that a successor does not continue",
        &["I55"],
        "a brief version that only the failed server has seen shows beside the next one",
    ),
];
