//! One suite on each kind of bucket: uploads, jobs, reads, and deletions.

use std::path::Path;
use std::process::Command;

use serde_json::json;
use tests::azurite::{self, Azurite};
use tests::clock::wait_for;
use tests::gcs::{self, Gcs};
use tests::minio::{ACCESS_KEY, Minio, SECRET_KEY};
use tests::node::granary;
use tests::query::{self, seconds};
use tests::{Cluster, Node, parts, write};

use super::{DAY_MS, History, LIMIT, RESOLUTIONS_MS, plan, summary};

/// With values that do not compress, the block is larger than a part of an upload.
const LARGE_SERIES: i64 = 80;
const LARGE_SAMPLES: i64 = 8_000;
/// Not all stores sort and encode such a name alike.
const PREFIX: &str = "münchen/a+b";

#[derive(Default)]
struct Store {
    yaml: String,
    variables: Vec<(String, String)>,
}

impl Store {
    /// What `granary bucket <command>` prints, or its error.
    fn run(&self, command: &str) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(&file, &self.yaml).expect("a temporary file is writable");
        let mut granary = granary();
        granary.args(["bucket", command, "--objstore.config-file"]).arg(file.path());
        let output = granary.envs(self.variables.clone()).output().expect("granary can be run");
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    }

    fn wait_whole(&self, blocks: usize) {
        wait_for(&format!("{blocks} whole blocks"), LIMIT, || {
            let printed = self.run("verify")?;
            (printed == format!("{blocks} blocks are whole\n")).then_some(()).ok_or(printed)
        });
    }

    /// The error with another text in the YAML.
    fn error_with(&self, right: &str, wrong: &str) -> String {
        let yaml = self.yaml.replace(right, wrong);
        Store { yaml, variables: self.variables.clone() }.run("ls").expect_err(wrong)
    }

    fn start_node(&self) -> Cluster {
        let plan = plan(1).objstore(&self.yaml).flag("--objstore.part-size=5MiB");
        let plan = plan.flag("--web.enable-admin-api");
        let mut cluster = plan.flag("--tsdb.retention=1d").make();
        cluster.nodes[0].variables.clone_from(&self.variables);
        cluster.nodes[0].start();
        cluster.wait_ready();
        cluster
    }

    fn pass_suite(&self) -> Cluster {
        let cluster = self.start_node();
        let node = &cluster.nodes[0];
        let history = History::new("small", 2, 3);
        history.send(node);
        send_large(node, history.times_ms.start);
        wait_for("all blocks to leave the disk", LIMIT, || {
            self.run("ls").and_then(|rows| rows.contains("large").then_some(()).ok_or(rows))?;
            let found = tests::bucket::blocks(&node.data.join("blocks"));
            found.is_empty().then_some(()).ok_or(summary(&found))
        });
        history.assert_raw_answer(node);
        history.assert_downsampled_answers(node, RESOLUTIONS_MS[2]);
        let time_ms = history.times_ms.start + DAY_MS - 1;
        let form = [
            ("query", "sum(count_over_time(large[1d]))".to_owned()),
            ("time", seconds(time_ms)),
            ("max_source_resolution", "0s".to_owned()),
        ];
        let answer = wait_for("a complete answer", LIMIT, || {
            query::ask(node.at.http, "/api/v1/query", &form, &[])?.complete()
        });
        assert_eq!(answer.series()[0].points[0].1, (LARGE_SERIES * LARGE_SAMPLES).to_string());

        assert_eq!(node.ask_json(&["tenant", "ls"])[0]["tenant"], "large");
        assert!(!node.ask(&["tenant", "delete", "lage", "--yes"]).status.success());
        node.ask_json(&["tenant", "delete", "large", "--yes"]);
        self.wait_whole(RESOLUTIONS_MS.len());
        history.assert_raw_answer(node);
        let metrics = tests::http::get(node.at.http, "/metrics").expect("an answer").body;
        let requests = ["get", "put", "list", "delete"].map(|operation| {
            let name = "granary_bucket_requests_total";
            format!("{name}{{operation=\"{operation}\",result=\"success\"}} ")
        });
        for series in requests.into_iter().chain(["granary_block_lists_bytes ".to_owned()]) {
            let count = metrics.lines().find_map(|line| line.strip_prefix(&series));
            assert!(count.is_some_and(|count| count != "0"), "{series}{count:?}");
        }
        cluster
    }
}

fn send_large(node: &Node, start_ms: i64) {
    for number in 0..LARGE_SERIES {
        let samples = (1..=LARGE_SAMPLES).map(|step| {
            let time_ms = start_ms + step * 10_000 + step * step % 997;
            (time_ms, ((step * LARGE_SERIES + number) as f64).sin())
        });
        let labels = write::labels(&[("__name__", "large"), ("series", &number.to_string())]);
        let series = [(labels, samples.collect())];
        wait_for("a write", LIMIT, || {
            let response = write::write(node.at.write, Some("large"), &series)?;
            response.is_success().then_some(()).ok_or(response.body)
        });
    }
}

#[test]
fn a_directory_passes() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store { yaml: tests::cluster::bucket_yaml(folder.path()), ..Store::default() };
    // Its node may still be deleting.
    let _cluster = store.pass_suite();
    wait_for("deleted blocks to leave no folder", LIMIT, || {
        let entries = std::fs::read_dir(folder.path()).unwrap().count();
        (entries == RESOLUTIONS_MS.len() + 1).then_some(()).ok_or(format!("{entries} entries"))
    });
}

#[test]
fn s3_passes() {
    let Some(program) = parts::program("minio") else { return };
    let folder = tempfile::tempdir().unwrap();
    let minio = Minio::start(&program, folder.path());
    let tls = format!("http_config: {{tls_config: {{ca_file: {:?}}}}}", minio.ca_file);
    let keys = format!("access_key: {ACCESS_KEY}, secret_key: {SECRET_KEY}, {tls}");
    Store { yaml: minio.yaml(&keys, PREFIX), ..Store::default() }.pass_suite();
}

#[test]
#[ignore = "takes a minute; .ci/nightly runs it"]
fn azure_passes() {
    let Some(program) = parts::program("azurite-blob") else { return };
    let folder = tempfile::tempdir().unwrap();
    let azurite = Azurite::start(&program, folder.path());
    let store = Store { yaml: azurite.yaml(PREFIX), ..Store::default() };
    store.pass_suite();
    let error = store.error_with(azurite::KEY, "d3Jvbmc=");
    assert!(error.contains("storage_account_key") && !error.contains("d3Jvbmc="), "{error}");
    let error = store.error_with("metrics", "other");
    assert!(error.contains("does not exist"), "{error}");
}

/// Objstore YAML for the mock of GCS, with a new key.
pub(super) fn gcs_yaml(openssl: &Path, prefix: &str) -> String {
    let key = Command::new(openssl).args(["genpkey", "-algorithm", "RSA"]).output();
    let account = json!({
        "type": "service_account",
        "private_key": String::from_utf8_lossy(&key.expect("openssl runs").stdout),
        "private_key_id": "1",
        "client_email": "granary@tests.example",
    });
    let config = json!({ "bucket": gcs::BUCKET, "service_account": account.to_string() });
    json!({ "type": "GCS", "prefix": prefix, "config": config }).to_string()
}

#[test]
#[ignore = "takes a minute; .ci/nightly runs it"]
fn gcs_passes() {
    let Some(openssl) = parts::program("openssl") else { return };
    let gcs = Gcs::start();
    let store = Store {
        yaml: gcs_yaml(&openssl, PREFIX),
        variables: vec![("STORAGE_EMULATOR_HOST".to_owned(), gcs.address.to_string())],
    };
    store.pass_suite();
    assert!(gcs.uploads_in_parts() > 0);
    let error = store.error_with("\"metrics\"", "\"other\"");
    assert!(error.contains("does not exist"), "{error}");
}
