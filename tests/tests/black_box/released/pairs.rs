//! An HA pair that a release has stored once opens whole, on both sides of its failovers.

use serde_json::Value;
use tests::clock::wait_for;
use tests::query;

use super::{LIMIT, UpgradedNode, read, releases};

#[test]
fn an_elected_pair_opens_whole_with_and_without_its_limits_file() {
    let mut recorded = releases();
    recorded.retain(|release| release.folder.join("pair.json").exists());
    assert!(!recorded.is_empty(), "the record of a pair is gone");
    for release in recorded {
        let pair: Value = serde_json::from_str(&read(&release.folder.join("pair.json"))).unwrap();
        let mut upgraded = UpgradedNode::unpack(&release, &["data", "bucket"]);
        let limits = pair["limits"].as_str().unwrap();
        std::fs::write(upgraded.folder.path().join("limits.yml"), limits).unwrap();
        for flags in [&["--receive.limits-config-file=limits.yml"][..], &[]] {
            upgraded.start(flags);
            upgraded.wait_ready();
            for recorded in pair["queries"].as_array().unwrap() {
                let form = ["query", "time", "dedup"]
                    .map(|key| (key, recorded[key].as_str().unwrap().to_owned()));
                let response = wait_for("a response without warnings", LIMIT, || {
                    query::ask(upgraded.node.at.http, "/api/v1/query", &form, &[])?.complete()
                });
                assert_eq!(response.data["result"], recorded["result"], "{form:?} {flags:?}");
            }
        }
    }
}
