//! Data directories and buckets of releases open whole.

use serde_json::{Value, json};
use tests::clock::{now_ms, wait_for};
use tests::query::{self, Answer, Series};
use tests::{Node, write};

use super::{LIMIT, Release, UpgradedNode, assert_none, read, releases};

const TENANTS: [&str; 3] = ["default-tenant", "team-a", "team-b"];
/// The records have the tenant label on all series.
const LABELED_QUERY: &str = "/api/v1/query?tenant_label=true";

/// A query for all samples of a release, and its answer.
struct RecordedQuery {
    form: [(&'static str, String); 2],
    series: Vec<Series>,
}

impl RecordedQuery {
    fn of(release: &Release) -> RecordedQuery {
        let text = read(&release.folder.join("samples.json"));
        let data: Value = serde_json::from_str(&text).expect("JSON");
        let form = ["query", "time"].map(|key| (key, data[key].as_str().expect(key).to_owned()));
        RecordedQuery {
            form,
            series: Answer { data, warnings: Vec::new(), infos: Vec::new() }.series(),
        }
    }

    /// The node may warn until it has listed the bucket. Its first complete answer must be right.
    fn assert_answered_by(&self, node: &Node) {
        let answer = wait_for("an answer without warnings", LIMIT, || {
            query::ask(node.at.http, LABELED_QUERY, &self.form, &[])?.complete()
        });
        let found = answer.series();
        assert!(!self.series.is_empty());
        for series in &self.series {
            assert_eq!(found.iter().find(|other| other.labels == series.labels), Some(series));
        }
        assert_eq!(found.len(), self.series.len());
    }
}

/// Continues a series of the release in every tenant.
fn write_on(node: &Node, time_ms: i64) {
    let series = [(write::labels(&[("__name__", "up"), ("place", "all")]), vec![(time_ms, 7.0)])];
    for tenant in TENANTS {
        let response = write::write(node.at.write, Some(tenant), &series).expect("an answer");
        assert!(response.is_success(), "{response:?}");
    }
}

fn assert_written_on(node: &Node, time_ms: i64) {
    let answer = wait_for("an answer without warnings", LIMIT, || {
        let form = [("query", "up".to_owned()), ("time", query::seconds(time_ms))];
        query::ask(node.at.http, LABELED_QUERY, &form, &[])?.complete()
    });
    let expected = TENANTS.map(|tenant| (tenant.to_owned(), "7".to_owned()));
    assert_eq!(answer.by_label("tenant_id"), expected.into());
}

fn assert_route_and_metadata(node: &Node) {
    assert_eq!(node.ask_json(&["ring", "show"])["hashrings"][0]["tenants"], json!(["team-a"]));
    let metadata = query::ask_by_get(node.at.http, "/api/v1/metadata", &[], &[]);
    let texts = metadata.expect("metadata").data["requests_total"].to_string();
    for tenant in TENANTS {
        assert!(texts.contains(&format!("Requests of {tenant}.")), "{texts}");
    }
}

fn assert_quiet_log(upgraded: &UpgradedNode) {
    let log = read(&upgraded.log());
    let loud = log.lines().filter(|l| l.contains("level=warn") || l.contains("level=error"));
    assert_none("warnings in the log", &loud.map(str::to_owned).collect::<Vec<_>>());
}

fn blocks_in_bucket(upgraded: &UpgradedNode) -> usize {
    let blocks = tests::bucket::blocks(&upgraded.folder.path().join("bucket"));
    blocks.iter().filter(|block| TENANTS.contains(&block.label("tenant_id").as_str())).count()
}

#[test]
fn a_data_directory_opens_whole_and_accepts_writes() {
    for release in releases() {
        let recorded = RecordedQuery::of(&release);
        let mut upgraded = UpgradedNode::unpack(&release, &["data", "bucket"]);
        let blocks_before = blocks_in_bucket(&upgraded);
        upgraded.start(&[]);
        upgraded.wait_ready();
        recorded.assert_answered_by(&upgraded.node);
        assert_route_and_metadata(&upgraded.node);
        let time_ms = now_ms();
        write_on(&upgraded.node, time_ms);
        assert_quiet_log(&upgraded);

        // Now the journal has frames of both builds. The short grace cuts the old head at once.
        upgraded.start(&["--tsdb.window-grace=2s", "--sync-block-duration=1s"]);
        upgraded.wait_ready();
        wait_for("each tenant's head and local block to be in the bucket", LIMIT, || {
            let blocks = blocks_in_bucket(&upgraded);
            let is_done = blocks >= blocks_before + 2 * TENANTS.len();
            is_done.then_some(()).ok_or(format!("{blocks} blocks, {blocks_before} before"))
        });
        recorded.assert_answered_by(&upgraded.node);
        assert_written_on(&upgraded.node, time_ms);
    }
}

#[test]
fn a_new_cluster_reads_a_bucket_whole() {
    for release in releases() {
        let mut recorded = RecordedQuery::of(&release);
        // The series of all places is only partly in the bucket.
        recorded.form[0].1 = recorded.form[0].1.replace('{', "{place!='all',");
        recorded.series.retain(|series| series.labels["place"].contains("bucket"));
        let mut upgraded = UpgradedNode::unpack(&release, &["bucket"]);
        // The first release did not mark a bucket as its own.
        let owners = std::fs::read_dir(upgraded.folder.path().join("bucket/granary"));
        let owner = owners.into_iter().flatten().flatten().next().map(|entry| entry.file_name());
        upgraded.start(&["--sync-block-duration=1s"]);
        if let Some(owner) = owner {
            wait_for("the claim of the bucket", LIMIT, || {
                let output = upgraded.node.ask(&["bucket", "claim", &owner.to_string_lossy()]);
                output.status.success().then_some(()).ok_or(format!("{output:?}"))
            });
        }
        upgraded.wait_ready();
        recorded.assert_answered_by(&upgraded.node);
    }
}
