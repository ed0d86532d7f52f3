//! `granary bucket check` passes on real stores, and names what a proxy breaks. The policy of the
//! manual is enough for a cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use tests::azurite::Azurite;
use tests::clock::{now_ms, wait_for};
use tests::cluster::bucket_yaml;
use tests::minio::{BUCKET, Minio};
use tests::mock::{Message, Mock};
use tests::node::granary;
use tests::samples::{answered, as_dump, windows_of};
use tests::seaweed::{SECRET_KEY, Seaweed};
use tests::{ClusterPlan, parts, write};

const LIMIT: Duration = Duration::from_secs(90);

/// What a command prints. An error if it fails.
fn run(yaml: &str, arguments: &[&str]) -> Result<String, String> {
    let mut command = granary();
    let output =
        command.arg("bucket").args(arguments).env("GRANARY_OBJSTORE_CONFIG", yaml).output();
    let output = output.expect("granary can be run");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn check(yaml: &str) -> Result<String, String> {
    run(yaml, &["check", "--objstore.part-size=5MiB"])
}

fn assert_passes(yaml: &str) {
    let said = check(yaml).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(said.lines().filter(|line| line.starts_with("ok ")).count(), 15, "{said}");
}

fn names_in(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

#[test]
fn a_directory_passes_and_keeps_only_what_it_had() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("mine"), "").unwrap();
    // Even root cannot list this one.
    std::fs::create_dir(folder.path().join("#recycle")).unwrap();
    std::os::unix::fs::symlink("loop", folder.path().join("#recycle/loop")).unwrap();
    let yaml = bucket_yaml(folder.path());
    run(&yaml, &["ls"]).unwrap();
    assert_passes(&yaml);
    let said = check(&bucket_yaml(&folder.path().join("typo/bucket"))).unwrap();
    assert!(said.contains("all that granary needs"), "{said}");
    assert_eq!(names_in(folder.path()).len(), 2);
}

#[test]
fn azurite_passes() {
    let Some(program) = parts::program("azurite-blob") else { return };
    let folder = tempfile::tempdir().unwrap();
    assert_passes(&Azurite::start(&program, folder.path()).yaml("prefix"));
}

fn policy_of_the_manual() -> serde_json::Value {
    let page = std::fs::read_to_string(parts::repository().join("docs/bucket-file.md"));
    let page = page.expect("the manual is there").replace(":::metrics", &format!(":::{BUCKET}"));
    let json = page.split("```json").nth(1).and_then(|rest| rest.split("```").next());
    serde_json::from_str(json.expect("it has a policy")).expect("the policy is JSON")
}

fn yaml_with(minio: &Minio, policy: &serde_json::Value, prefix: &str) -> String {
    let tls = format!("http_config: {{tls_config: {{ca_file: {:?}}}}}", minio.ca_file);
    minio.yaml(&format!("{}, {tls}", minio.keys_with(&policy.to_string())), prefix)
}

#[test]
fn minio_runs_a_cluster_with_the_policy_of_the_manual_and_needs_all_of_it() {
    let Some(program) = parts::program("minio") else { return };
    let folder = tempfile::tempdir().unwrap();
    let minio = Minio::start(&program, folder.path());
    let policy = policy_of_the_manual();
    let yaml = yaml_with(&minio, &policy, "cluster");
    let plan = ClusterPlan::of(3).objstore(&yaml).flag("--tsdb.min-block-duration=10s");
    let plan = plan.flag("--receive.accept-age=1h").flag("--tsdb.retention=10s");
    let cluster = plan.flag("--sync-block-duration=1s").flag("--web.enable-admin-api").start();
    let node = &cluster.nodes[0];
    let start_ms = (now_ms() / 10_000 - 30) * 10_000;
    let written = windows_of("green", 20, start_ms, 10_000, 1);
    assert!(write::write(node.at.write, Some("green"), &written).unwrap().is_success());
    assert_passes(&yaml);
    assert!(!names_in(&minio.folder_of("cluster")).concat().contains("check"));

    for (statement, own) in policy["Statement"].as_array().unwrap().iter().enumerate() {
        for (at, action) in own["Action"].as_array().unwrap().iter().enumerate() {
            let mut less = policy.clone();
            less["Statement"][statement]["Action"].as_array_mut().unwrap().remove(at);
            let said = check(&yaml_with(&minio, &less, "less")).unwrap_or_else(|error| error);
            let action = action.as_str().unwrap();
            let names = |line: &str| line.contains("to fix it") && line.contains(action);
            assert!(said.lines().any(names), "{action}: {said}");
        }
    }

    wait_for("the blocks to be only in the bucket", LIMIT, || {
        let all = cluster.nodes.iter().map(|node| Ok(node.status()?["blocks"]["local"].take()));
        let local = all.collect::<Result<Vec<_>, String>>()?;
        let has_blocks = run(&yaml, &["ls"])?.contains("green");
        if has_blocks && local == [0; 3] { Ok(()) } else { Err(format!("{local:?}")) }
    });
    assert_eq!(answered(node.at.http, start_ms + 10_000).unwrap(), as_dump(&written));
    node.ask_json(&["tenant", "delete", "green", "--yes"]);
    wait_for("the blocks to be deleted", LIMIT, || {
        let listed = run(&yaml, &["ls"])?;
        if listed.lines().count() == 1 { Ok(()) } else { Err(listed) }
    });
    for node in &cluster.nodes {
        assert!(!node.log_text().contains("AccessDenied"), "{}", node.log_text());
    }
}

/// What a proxy does in place of forwarding a request to the store, if anything.
type Fault = fn(&Message, SocketAddr) -> Option<Message>;

fn is_read(request: &Message) -> bool {
    request.line.starts_with("GET") && !request.line.contains('?')
}

fn denied_if(is_denied: bool) -> Option<Message> {
    is_denied.then(|| Message::of(403, "<Error><Code>AccessDenied</Code></Error>"))
}

/// Keeps each successful read.
fn cached(request: &Message, store: SocketAddr) -> Option<Message> {
    static CACHE: Mutex<BTreeMap<String, Message>> = Mutex::new(BTreeMap::new());
    let mut cache = CACHE.lock().ok().filter(|_| is_read(request))?;
    let key = format!("{} {}", request.line, request.header("range"));
    let response = cache.get(&key).cloned().unwrap_or_else(|| request.forward(store));
    cache.extend(response.line.contains(" 20").then(|| (key, response.clone())));
    Some(response)
}

/// Ends each list after its first page.
fn cut_short(request: &Message, store: SocketAddr) -> Option<Message> {
    let response = request.line.contains("list-type").then(|| request.forward(store))?;
    let page =
        String::from_utf8_lossy(&response.body).replace("<IsTruncated>true", "<IsTruncated>false");
    Some(response.with_body(page.replace("NextContinuationToken", "Other").into_bytes()))
}

/// Each fault with the step that fails, and a part of the remedy.
const FAULTS: [(Fault, &str, &str); 13] = [
    (|it, _| denied_if(it.line.contains("list-type")), "list a folder", "s3:ListBucket"),
    (|it, _| denied_if(it.line.starts_with("PUT")), "write an object", "s3:PutObject"),
    (|it, _| denied_if(is_read(it)), "read it back", "s3:GetObject"),
    (|it, _| denied_if(it.line.starts_with("DELETE")), "delete an object", "s3:DeleteObject"),
    (
        |it, store| denied_if(is_read(it) && it.forward(store).line.contains(" 404")),
        "find that an object is missing",
        "s3:ListBucket",
    ),
    (
        |it, _| it.line.starts_with("DELETE").then(|| Message::of(204, "")),
        "delete an object",
        "retention policy",
    ),
    (
        |it, _| (it.body.len() > 1 << 20).then(|| Message::of(413, "<html>")),
        "upload in parts",
        "--objstore.part-size",
    ),
    (|it, _| it.line.starts_with("POST").then(|| Message::of(405, "")), "upload in parts", "POST"),
    (
        |it, store| {
            let response = (!it.header("range").is_empty()).then(|| it.forward(store))?;
            Some(Message { line: "HTTP/1.1 200 OK".into(), ..response.with("content-range", "") })
        },
        "read a range",
        "Range",
    ),
    (
        |it, store| {
            let mut response = is_read(it).then(|| it.forward(store))?;
            response.body.reverse();
            Some(response)
        },
        "read it back",
        "changes objects",
    ),
    (
        |it, store| Some(it.forward(store).with("last-modified", "Mon, 01 Jan 2024 00:00:00 GMT")),
        "compare the clocks",
        "NTP",
    ),
    (cached, "overwrite an object", "cache"),
    (cut_short, "list several pages", "first page"),
];

#[test]
fn seaweedfs_passes_and_each_fault_of_a_proxy_is_named() {
    let Some(weed) = parts::program("weed") else { return };
    let folder = tempfile::tempdir().unwrap();
    let mut s3 = Seaweed::start(&weed, folder.path());
    s3.wait_ready();
    assert_passes(&s3.yaml(SECRET_KEY));
    let error = check(&s3.yaml("wrong")).unwrap_err();
    assert!(error.matches("FAILED").count() == 1 && error.contains("Check the keys"), "{error}");
    let store = s3.s3;
    for (number, (fault, step, remedy)) in FAULTS.into_iter().enumerate() {
        let proxy = Mock::start(move |request| {
            assert!(request.line.contains("granary-check-"), "{}", request.line);
            // The thousand objects take long, and only the last fault needs them.
            let is_spared = request.line.contains("/many/") && number + 1 < FAULTS.len();
            let response = denied_if(is_spared).or_else(|| fault(&request, store));
            response.unwrap_or_else(|| request.forward(store))
        });
        let yaml = s3.yaml(SECRET_KEY).replace(&store.to_string(), &proxy.address.to_string());
        let error = check(&yaml).unwrap_err();
        let rest = error.split_once(&format!("FAILED   {step}:")).map(|(_, rest)| rest);
        let advice = rest.and_then(|rest| rest.lines().nth(1));
        assert!(advice.is_some_and(|line| line.contains(remedy)), "{step}, {remedy}: {error}");
    }
}
