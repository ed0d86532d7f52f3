//! What goes over the wire to an S3 store, and what becomes of its answers.

mod neighbours;
mod store;

use std::time::Duration;

use futures::TryStreamExt;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::bucket::{list_blocks, owners};
use crate::objstore::link::TimeLimits;
use crate::objstore::{Bucket, ObjstoreConfig, Provider, lists, xml};
use store::{Reply, Seen, Store};

const KEYS: &str = "access_key: id, secret_key: hush";

fn config_of(store: &Store, keys: &str) -> ObjstoreConfig {
    let address = store.address;
    let yaml =
        format!("type: S3\nconfig: {{bucket: b, endpoint: '{address}', insecure: true, {keys}}}");
    ObjstoreConfig::parse(&yaml).unwrap()
}

/// Without keys, the search for credentials ends at this store.
fn try_open(store: &Store, keys: &str, variables: &[(&str, &str)]) -> Result<Bucket, StorageError> {
    let metadata = format!("http://{}", store.address);
    let all = variables.iter().copied().chain([("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*metadata)]);
    let variables = Variables::of(all.map(|(name, value)| (name.to_owned(), value.to_owned())));
    config_of(store, keys).open_with(&variables)
}

fn open(store: &Store, keys: &str) -> Bucket {
    try_open(store, &format!("{KEYS}, {keys}"), &[]).unwrap()
}

async fn read(bucket: &Bucket) -> Result<String, StorageError> {
    let read = async { bucket.store().get(&"x".into()).await?.bytes().await };
    let bytes = read.await.map_err(|error| StorageError::bucket("read", error))?;
    Ok(String::from_utf8(bytes.to_vec()).unwrap())
}

async fn names(bucket: &Bucket) -> object_store::Result<Vec<String>> {
    bucket.store().list(None).map_ok(|object| object.location.to_string()).try_collect().await
}

fn page(keys: &[&str], more: &str) -> String {
    let rest = "<Size>1</Size><LastModified>2020-01-01T00:00:00Z</LastModified></Contents>";
    let objects: String =
        keys.iter().map(|key| format!("<Contents><Key>{key}</Key>{rest}")).collect();
    format!("<ListBucketResult>{more}{objects}</ListBucketResult>")
}

#[tokio::test]
async fn the_store_tells_its_region_in_any_of_three_ways() {
    fn refusing(seen: &Seen, refusal: Reply) -> Reply {
        if seen.signer().1 == "eu-west-1" { Reply::of(200, "data") } else { refusal }
    }
    let replies: [fn(&Seen) -> Reply; 3] = [
        |seen| refusing(seen, Reply::of(400, "<Error><Region>eu-west-1</Region></Error>")),
        |seen| {
            let headers = "x-amz-bucket-region: eu-west-1\r\n".to_owned();
            refusing(seen, Reply { headers, ..Reply::of(301, "") })
        },
        |seen| match seen.line.as_str() {
            "GET /b/?location=" => Reply::of(200, "<LocationConstraint>EU</LocationConstraint>"),
            _ => refusing(seen, Reply::of(403, "")),
        },
    ];
    for reply in replies {
        let store = Store::start(reply).await;
        let bucket = open(&store, "");
        assert!(store.seen().is_empty());
        assert_eq!(read(&bucket).await.unwrap(), "data");
        let before = store.seen().len();
        assert_eq!(read(&bucket).await.unwrap(), "data");
        assert_eq!(store.seen().len(), before + 1, "the region is remembered");
        let guessed = try_open(&store, KEYS, &[("AWS_REGION", "eu-west-1")]).unwrap();
        assert_eq!(read(&guessed).await.unwrap(), "data");
        assert_eq!(store.seen().len(), before + 2, "the environment is the first guess");
        assert!(read(&open(&store, "region: us-west-2")).await.is_err());
    }
}

#[tokio::test]
async fn uploads_carry_checksum_and_encryption() {
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key");
    std::fs::write(&key, [0; 32]).unwrap();
    let own = format!("type: SSE-C, encryption_key: {}", key.display());
    let kms = "type: SSE-KMS, kms_key_id: 007, kms_encryption_context: {a: 01}";
    let zeros = "A".repeat(43) + "=";
    for (sse, suffix, value, is_on_reads) in [
        ("type: SSE-S3", "", "AES256", false),
        (kms, "", "aws:kms", false),
        (kms, "-aws-kms-key-id", "007", false),
        // {"a":"01"}
        (kms, "-context", "eyJhIjoiMDEifQ==", false),
        (&own, "-customer-key", &zeros, true),
    ] {
        let store = Store::start(|_| Reply::of(200, "")).await;
        let bucket = open(&store, &format!("sse_config: {{{sse}}}"));
        assert!(!format!("{bucket:?}").contains(&zeros));
        bucket.store().put(&"x".into(), "abc".into()).await.unwrap();
        read(&bucket).await.unwrap();
        let name = format!("x-amz-server-side-encryption{suffix}");
        let seen = store.seen();
        assert_eq!(seen[0].header(&name), value);
        assert!(seen[0].header("authorization").contains(&name), "{name} is signed");
        assert_eq!(seen[0].header("content-md5"), "kAFQmDzST7DWlj99KOF/cg==");
        assert_eq!(seen[1].header(&name), if is_on_reads { value } else { "" });
    }
    let store = Store::start(|_| Reply::of(200, "")).await;
    open(&store, "send_content_md5: no").store().put(&"x".into(), "abc".into()).await.unwrap();
    assert_eq!(store.seen()[0].header("content-md5"), "");
}

#[tokio::test]
async fn faults_of_named_files_show_without_a_request() {
    let store = Store::start(|_| Reply::of(200, "")).await;
    let folder = tempfile::tempdir().unwrap();
    let text = folder.path().join("text");
    std::fs::write(&text, "hush".repeat(8) + "\n").unwrap();
    for (keys, expected) in [
        ("sse_config: {type: SSE-C, encryption_key: TEXT}", "has 33 bytes; a key has 32"),
        ("sse_config: {type: SSE-C, encryption_key: hush}", "encryption_key names no file"),
        ("http_config: {tls_config: {ca_file: TEXT}}", "has no certificate in PEM"),
        ("http_config: {tls_config: {ca_file: TEXT.gone}}", "ca_file: cannot read"),
        ("http_config: {tls_config: {cert_file: TEXT, key_file: TEXT}}", "cert_file: "),
    ] {
        let keys = format!("{KEYS}, {}", keys.replace("TEXT", text.to_str().unwrap()));
        let error = try_open(&store, &keys, &[]).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hush"), "{error}");
    }
    assert!(store.seen().is_empty());
}

fn roles(seen: &Seen) -> Reply {
    let json = r#"{"AccessKeyId":"ID","SecretAccessKey":"s","Token":"t",
        "Expiration":"2999-01-01T00:00:00Z"}"#;
    let sts = "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>web</AccessKeyId>\
        <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>\
        2999-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></R>";
    match seen.line.as_str() {
        "GET /pod" => Reply::of(200, &json.replace("ID", "pod")),
        line if line.ends_with("/security-credentials/role") => {
            Reply::of(200, &json.replace("ID", "machine"))
        }
        line if line.contains("AssumeRoleWithWebIdentity") => Reply::of(200, sts),
        _ => Reply::of(200, "role"),
    }
}

#[tokio::test]
async fn the_first_source_with_credentials_signs() {
    let store = Store::start(roles).await;
    let folder = tempfile::tempdir().unwrap();
    let aws = folder.path().join(".aws");
    std::fs::create_dir(&aws).unwrap();
    let credentials = "\u{feff}[default]\r\naws_access_key_id = usual # old\r\n\
        aws_secret_access_key=s\r\n\r\n[ prod ]\r\n;aws_access_key_id=no\r\n\
        aws_access_key_id=prod\r\naws_secret_access_key=s=\r\n";
    std::fs::write(aws.join("credentials"), credentials).unwrap();
    let config = "[profile sdk]\naws_access_key_id=sdk\naws_secret_access_key=s\n\
        [profile other]\nrole_arn=r\nsource_profile=default\n";
    std::fs::write(aws.join("config"), config).unwrap();
    let token = aws.join("token");
    std::fs::write(&token, "t").unwrap();
    let home = ("HOME", folder.path().to_str().unwrap());
    let id = ("AWS_ACCESS_KEY_ID", "variable\n");
    let secret = ("AWS_SECRET_ACCESS_KEY", "s");
    let identity = ("AWS_WEB_IDENTITY_TOKEN_FILE", token.to_str().unwrap());
    let role = ("AWS_ROLE_ARN", "r");
    let url = format!("http://{}/pod", store.address);
    let pod = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", url.as_str());
    let pod_token = ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", identity.1);
    let sts = format!("sts_endpoint: 'http://{}'", store.address);
    let sdk = format!("aws_sdk_auth: true, {sts}");
    for (keys, variables, expected) in [
        (KEYS, vec![id, secret, home], "id"),
        ("", vec![id, secret, home], "variable"),
        ("", vec![("AWS_ACCESS_KEY_ID", ""), home], "usual"),
        ("", vec![home, ("AWS_PROFILE", "prod")], "prod"),
        (&sdk, vec![home, ("AWS_PROFILE", "sdk")], "sdk"),
        (&sts, vec![home, identity, role], "usual"),
        (&sdk, vec![home, identity, role], "web"),
        (&sts, vec![identity, role], "web"),
        ("", vec![pod, pod_token], "pod"),
        ("", vec![], "machine"),
    ] {
        read(&try_open(&store, keys, &variables).unwrap()).await.unwrap();
        assert_eq!(store.seen().last().unwrap().signer().0, expected, "{variables:?}");
    }
    for (variables, expected) in [
        (vec![home, ("AWS_PROFILE", "other")], "source_profile, which is not supported"),
        (vec![home, ("AWS_PROFILE", "typo")], "no readable file has the profile typo"),
        (vec![id], "only one of access key and secret key"),
    ] {
        let error = try_open(&store, &sdk, &variables).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_bucket_with_dots_stays_out_of_the_host_name() {
    for (bucket, expected) in [
        ("a.b", "https://s3.eu-west-1.amazonaws.com/a.b"),
        ("ab", "https://ab.s3.eu-west-1.amazonaws.com"),
    ] {
        let yaml =
            format!("type: S3\nconfig: {{bucket: {bucket}, endpoint: s3.eu-west-1.amazonaws.com}}");
        let Provider::S3(s3) = ObjstoreConfig::parse(&yaml).unwrap().provider else { panic!() };
        assert_eq!(s3.bucket_url(), expected);
    }
}

#[tokio::test]
async fn odd_keys_are_skipped() {
    let store = Store::start(|_| {
        let keys =
            ["a", "b\tc", "b&#x9;c", "b&#1;", "b&#0;", "b//c", "b/../c", "/a", "b/", "c&amp;ü"];
        let folders = ["granary//", "granary/\t/"]
            .map(|name| format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"));
        Reply::of(200, &page(&keys, &folders.concat()))
    })
    .await;
    let bucket = open(&store, "");
    assert_eq!(names(&bucket).await.unwrap(), ["a", "c&ü"]);
    assert!(owners(bucket.store().as_ref()).await.unwrap().is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]
    #[test]
    fn a_page_keeps_exactly_the_keys_that_are_paths(keys in prop::collection::vec("[ab/.<&\t]{1,5}", 0..8)) {
        let escaped = keys.iter().map(|key| key.replace('&', "&amp;").replace('<', "&#60;"));
        let escaped: Vec<String> = escaped.collect();
        let page = page(&escaped.iter().map(String::as_str).collect::<Vec<_>>(), "");
        let page = lists::without_odd_keys(&page);
        let kept: Vec<String> = xml::all(&page, "Key").into_iter().filter_map(xml::unescape).collect();
        let mut expected = keys;
        expected.retain(|key| {
            !key.contains('\t') && key.split('/').all(|part| !["", ".", ".."].contains(&part))
        });
        prop_assert_eq!(kept, expected);
    }
}

#[tokio::test]
async fn a_store_with_lists_of_version_1_is_listed_whole_or_not_at_all() {
    let store = Store::start(|seen| match seen.line.as_str() {
        "GET /b?marker=b" => Reply::of(200, &page(&["c"], "<IsTruncated>false</IsTruncated>")),
        _ => Reply::of(200, &page(&["a", "b"], "<IsTruncated>true</IsTruncated>")),
    })
    .await;
    assert_eq!(names(&open(&store, "list_objects_version: v1")).await.unwrap(), ["a", "b", "c"]);
    assert_eq!(store.lines(), ["GET /b", "GET /b?marker=b"]);
    let error = names(&open(&store, "")).await.unwrap_err().to_string();
    assert!(error.contains("set list_objects_version: v1"), "{error}");
}

#[tokio::test]
async fn errors_name_their_cause_and_no_secret() {
    let store = Store::start(|_| {
        let body = "<Error><Code>SignatureDoesNotMatch</Code><Message>It\ndiffers</Message>\
                    <CanonicalRequest>x-amz-security-token:hush</CanonicalRequest></Error>";
        Reply::of(403, body)
    })
    .await;
    let bucket = open(&store, "");
    for error in [read(&bucket).await.unwrap_err(), list_blocks(&bucket).await.unwrap_err()] {
        let error = error.to_string();
        assert!(error.ends_with("SignatureDoesNotMatch: It differs"), "{error}");
    }
    let store = Store::start(|_| Reply::of(1_000, "")).await;
    let error = read(&open(&store, "max_retries: 1")).await.unwrap_err().to_string();
    assert!(error.contains("invalid HTTP status-code"), "{error}");
}

#[tokio::test]
async fn a_read_outlasts_a_store_that_throttles_it_five_times() {
    let store = Store::start(|seen| match seen.number {
        0..5 => Reply::of(503, "<Error><Code>SlowDown</Code></Error>"),
        _ => Reply::of(200, "data"),
    })
    .await;
    assert_eq!(read(&open(&store, "")).await.unwrap(), "data");
}

fn impatient(store: &Store, answer: Duration) -> Bucket {
    let mut config = config_of(store, KEYS);
    let repeats = [Duration::from_millis(100), Duration::from_millis(300)];
    config.s3.http.limits =
        TimeLimits { repeats, answer, pause: Duration::from_secs(1), ..config.s3.http.limits };
    config.open().unwrap()
}

#[tokio::test]
async fn a_stalled_read_is_repeated() {
    let store = Store::start(|seen| match (seen.number, seen.header("range")) {
        (0, _) => Reply { stalls_at: Some(0), ..Reply::of(200, "") },
        (_, "") => Reply { stalls_at: Some(2), ..Reply::of(200, "data") },
        _ => Reply { headers: "content-range: bytes 2-3/4\r\n".to_owned(), ..Reply::of(206, "ta") },
    })
    .await;
    assert_eq!(read(&impatient(&store, Duration::from_secs(30))).await.unwrap(), "data");
    let dead = Store::start(|_| Reply { stalls_at: Some(0), ..Reply::of(200, "") }).await;
    let error = read(&impatient(&dead, Duration::from_millis(500))).await.unwrap_err();
    assert!(error.to_string().contains("the store was silent for 500ms"), "{error}");
}

#[tokio::test]
async fn a_slow_transfer_may_outlast_every_limit() {
    let store = Store::start(|seen| {
        let body = if seen.line.starts_with("GET") { "x".repeat(24) } else { String::new() };
        Reply { pace: Duration::from_millis(100), ..Reply::of(200, &body) }
    })
    .await;
    let bucket = impatient(&store, Duration::from_secs(2));
    let path = Path::from("x");
    let (written, read) =
        tokio::join!(bucket.store().put(&path, vec![0; 24 << 20].into()), read(&bucket));
    assert_eq!(read.unwrap().len(), 24);
    written.unwrap();
    assert_eq!(store.lines().iter().filter(|line| line.starts_with("PUT")).count(), 1);
}

#[tokio::test]
async fn an_upload_in_parts_aborts_the_remains_of_earlier_ones() {
    let store = Store::start(|seen| match seen.line.split(' ').next() {
        Some("GET") => Reply::of(200, "<R><Upload><UploadId>old+1</UploadId></Upload></R>"),
        _ => Reply::of(200, "<R><UploadId>new</UploadId></R>"),
    })
    .await;
    open(&store, "").store().put_multipart(&"a/index".into()).await.unwrap();
    let expected = [
        "GET /b/?prefix=a%2Findex&uploads=",
        "DELETE /b/a/index?uploadId=old%2B1",
        "POST /b/a/index?uploads=",
    ];
    assert_eq!(store.lines(), expected);
}
