//! Bucket files as Thanos' users have them, against a store that checks region, signature and keys.

use std::path::Path;
use std::time::Duration;

use tests::clock::{now_ms, wait_for};
use tests::minio::{ACCESS_KEY, KMS_KEY, Minio, SECRET_KEY};
use tests::node::granary;
use tests::samples::{answered, as_dump, windows_of};
use tests::{ClusterPlan, parts, write};

const WINDOW_MS: i64 = 10_000;
/// Longest wait for a window to close, be cut and be uploaded.
const UPLOAD_LIMIT: Duration = Duration::from_secs(90);

/// What `granary bucket <command>` prints for this YAML, or its error.
fn run(folder: &Path, command: &str, yaml: &str) -> Result<String, String> {
    let file = folder.join("bucket.yml");
    std::fs::write(&file, yaml).expect("a temporary directory is writable");
    let flag = format!("--objstore.config-file={}", file.display());
    let output = granary().args(["bucket", command, &flag]).output().expect("granary can be run");
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

#[test]
fn files_with_own_ca_encryption_and_no_region_work() {
    let Some(program) = parts::program("minio") else { return };
    let folder = tempfile::tempdir().expect("a temporary directory");
    let minio = Minio::start(&program, folder.path());
    let key = folder.path().join("key");
    std::fs::write(&key, [7; 32]).expect("a temporary directory is writable");
    let credentials = format!("access_key: {ACCESS_KEY}, secret_key: {SECRET_KEY}");
    let keys =
        format!("{credentials}, http_config: {{tls_config: {{ca_file: {:?}}}}}", minio.ca_file);
    let kms = format!("type: SSE-KMS, kms_key_id: {KMS_KEY}, kms_encryption_context: {{a: b}}");
    let cases = [
        ("01", "sse_config: {type: SSE-S3}".to_owned(), "S3-Sealed-Key"),
        ("münchen~1", format!("sse_config: {{{kms}}}, list_objects_version: v1"), "Kms-Sealed-Key"),
        ("no", format!("sse_config: {{type: SSE-C, encryption_key: {key:?}}}"), "Sealed-Key"),
    ];
    let start_ms = (now_ms() / WINDOW_MS - 30) * WINDOW_MS;
    let written = windows_of("green", 3, start_ms, WINDOW_MS, 1);
    let mut started = Vec::new();
    for (prefix, more, _) in &cases {
        let yaml = minio.yaml(&format!("{keys}, {more}"), prefix);
        let plan = ClusterPlan::of(1).objstore(&yaml).flag("--tsdb.min-block-duration=10s");
        let plan = plan.flag("--receive.accept-age=1h").flag("--tsdb.retention=10s");
        let cluster = plan.flag("--sync-block-duration=1s").start();
        let response = write::write(cluster.nodes[0].at.write, Some("green"), &written);
        assert!(response.expect("an answer").is_success());
        started.push((cluster, yaml));
    }
    for ((cluster, yaml), (prefix, _, sealed)) in started.iter().zip(&cases) {
        wait_for("a whole block in the bucket", UPLOAD_LIMIT, || {
            let printed = run(folder.path(), "verify", yaml)?;
            if printed == "1 blocks are whole\n" { Ok(()) } else { Err(printed) }
        });
        wait_for("every sample", UPLOAD_LIMIT, || {
            let dump = answered(cluster.nodes[0].at.http, start_ms + WINDOW_MS)?;
            if dump == as_dump(&written) { Ok(()) } else { Err(format!("{dump:?}")) }
        });
        let listed = run(folder.path(), "ls", yaml).expect("a list");
        let block = listed.lines().nth(1).and_then(|row| row.split(' ').next()).expect("a block");
        let stored = std::fs::read(minio.folder_of(&format!("{prefix}/{block}/index/xl.meta")));
        let stored = stored.expect("the block is below the prefix as it was typed");
        assert!(String::from_utf8_lossy(&stored).contains(sealed), "{prefix} is not encrypted");
    }

    for (keys, cause) in [
        (format!("{credentials}, max_retries: 1"), "UnknownIssuer"),
        (format!("{keys}, region: us-west-2"), "expecting 'eu-west-1'"),
        (keys.replace(SECRET_KEY, "112233"), "SignatureDoesNotMatch"),
    ] {
        let error = run(folder.path(), "ls", &minio.yaml(&keys, "x")).expect_err(cause);
        assert!(error.contains(cause), "{error}");
    }
}
