//! Stores, files and variables as they really behave.

use ulid::Ulid;

use super::*;
use crate::block::ReadOptions;
use crate::bucket::{BucketIndex, delete_block};

const BLOCK: &str = "01ARZ3NDEKTSV4RRFFQ69G5FAV";

async fn signer(bucket: &Bucket, store: &Store) -> String {
    read(bucket).await.unwrap();
    store.seen().last().unwrap().signer().0.to_owned()
}

/// Lets the store look at its files again.
async fn later() {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(3)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn new_keys_in_a_profile_take_effect_and_an_empty_file_changes_nothing() {
    let store = Store::start(roles).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("credentials");
    let profile = |id| format!("[default]\naws_access_key_id={id}\naws_secret_access_key=s\n");
    std::fs::write(&file, profile("first")).unwrap();
    let role = format!("http://{}", store.address);
    let variables = [
        ("AWS_SHARED_CREDENTIALS_FILE", file.to_str().unwrap()),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &role),
    ];
    let bucket = try_open(&store, "", &variables).unwrap();
    let half = "[default]\naws_access_key_id=half\n".to_owned();
    for (text, expected) in [
        (profile("second"), "second"),
        (String::new(), "second"),
        ("[default]\n".to_owned(), "second"),
        (half, "second"),
        (profile("third"), "third"),
    ] {
        std::fs::write(&file, text).unwrap();
        later().await;
        assert_eq!(signer(&bucket, &store).await, expected);
    }
}

#[tokio::test]
async fn the_bucket_file_may_change_its_keys_but_not_its_bucket() {
    let store = Store::start(roles).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("bucket.yml");
    let yaml = |name: &str, id: &str| {
        let keys = format!("insecure: true, access_key: {id}, secret_key: s");
        format!("type: S3\nconfig: {{bucket: {name}, endpoint: '{}', {keys}}}", store.address)
    };
    std::fs::write(&file, yaml("b", "first")).unwrap();
    let bucket = ObjstoreConfig::parse(&yaml("b", "first")).unwrap().open_watching(&file).unwrap();
    for (text, expected) in [
        (yaml("b", "second"), "second"),
        (yaml("c", "third"), "second"),
        ("{".to_owned(), "second"),
    ] {
        std::fs::write(&file, text).unwrap();
        later().await;
        assert_eq!(signer(&bucket, &store).await, expected);
    }
}

#[tokio::test]
async fn a_role_is_used_while_its_refresh_fails() {
    // Its credentials are due for a refresh at once.
    let store = Store::start(|seen| match (seen.line.as_str(), seen.number) {
        ("GET /pod", 0) => {
            let keys = r#""AccessKeyId":"pod","SecretAccessKey":"s","Token":"t""#;
            Reply::of(200, &format!(r#"{{{keys},"Expiration":"2000-01-01T00:00:00Z"}}"#))
        }
        ("GET /pod", _) => Reply::of(503, ""),
        _ => Reply::of(200, "data"),
    })
    .await;
    let token = tempfile::NamedTempFile::new().unwrap();
    let url = format!("http://{}/pod", store.address);
    let variables = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", url.as_str()),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token.path().to_str().unwrap()),
    ];
    let bucket = try_open(&store, "", &variables).unwrap();
    for _ in 0..3 {
        assert_eq!(signer(&bucket, &store).await, "pod");
    }
}

#[tokio::test]
async fn the_endpoint_of_the_file_wins() {
    let store = Store::start(|_| Reply::of(200, "file")).await;
    let other = Store::start(|_| Reply::of(200, "variable")).await;
    let url = format!("http://{}", other.address);
    for name in ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"] {
        let variables =
            [(name, &*url), ("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "s")];
        assert_eq!(read(&try_open(&store, "", &variables).unwrap()).await.unwrap(), "file");
    }
}

#[test]
fn stores_in_china_get_their_own_hosts() {
    for endpoint in ["oss-cn-hangzhou.aliyuncs.com", "s3.cn-north-1.amazonaws.com.cn"] {
        let yaml = format!("type: S3\nconfig: {{bucket: b, endpoint: {endpoint}}}");
        let Provider::S3(s3) = ObjstoreConfig::parse(&yaml).unwrap().provider else { panic!() };
        assert_eq!(s3.bucket_url(), format!("https://b.{endpoint}"));
    }
    let found = ["cn-north-1", "eu-west-1"].map(credentials::sts_of_china);
    assert_eq!(found, [Some("https://sts.cn-north-1.amazonaws.com.cn".to_owned()), None]);
}

#[tokio::test]
async fn joining_parts_may_take_as_long_as_the_file_allows() {
    let store = Store::start(|seen| match seen.line.as_str() {
        "POST /b/x?uploadId=1" => {
            Reply { pace: Duration::from_millis(15), ..Reply::of(200, "<R><ETag>1</ETag></R>") }
        }
        _ => Reply::of(200, "<R><UploadId>1</UploadId></R>"),
    })
    .await;
    let keys = format!("{KEYS}, http_config: {{response_header_timeout: 5m}}");
    let config = config_of(&store, &keys);
    assert_eq!((config.s3.http.limits.completion.as_secs(), config.warnings()), (300, &[][..]));
    for (completion_ms, succeeds) in [(1, false), (60_000, true)] {
        let mut config = config.clone();
        config.s3.http.limits.completion = Duration::from_millis(completion_ms);
        let mut upload = config.open().unwrap().store().put_multipart(&"x".into()).await.unwrap();
        upload.put_part("part".into()).await.unwrap();
        assert_eq!(upload.complete().await.is_ok(), succeeds);
    }
}

#[tokio::test]
async fn new_objects_get_the_headers_of_the_file_and_only_blocks_a_storage_class() {
    let store = Store::start(|_| Reply::of(200, "<R><UploadId>1</UploadId></R>")).await;
    let headers = "X-Amz-Storage-Class: STANDARD_IA, X-Amz-Acl: bucket-owner-full-control, Team: a";
    let bucket = open(&store, &format!("put_user_metadata: {{{headers}}}"));
    let index = Path::from(format!("{BLOCK}/index"));
    bucket.store().put(&index, "".into()).await.unwrap();
    bucket.store().put(&"granary/id/heartbeat".into(), "".into()).await.unwrap();
    let mut upload = bucket.store().put_multipart(&index).await.unwrap();
    upload.put_part("part".into()).await.unwrap();
    let writes = store.seen().into_iter().filter(|seen| seen.line.starts_with('P'));
    let found = writes.map(|seen| {
        let names = ["x-amz-storage-class", "x-amz-acl", "x-amz-meta-team"];
        names.map(|name| seen.header("authorization").contains(name))
    });
    assert_eq!(Vec::from_iter(found), [[true; 3], [false, true, true], [true; 3], [false; 3]]);
}

#[tokio::test]
async fn folder_objects_go_after_their_block() {
    let store = Store::start(|seen| match seen.line.starts_with("GET") {
        true => {
            let keys = ["", "chunks/", "chunks/1", "meta.json"].map(|it| format!("{BLOCK}/{it}"));
            Reply::of(200, &page(&keys.each_ref().map(String::as_str), ""))
        }
        false => Reply::of(204, ""),
    })
    .await;
    let bucket = open(&store, "");
    delete_block(bucket.store().as_ref(), BLOCK.parse().unwrap()).await.unwrap();
    let deleted =
        ["meta.json", "chunks/1", "chunks/", ""].map(|it| format!("DELETE /b/{BLOCK}/{it}"));
    assert_eq!(store.lines()[1..], deleted);
    assert_eq!(names(&bucket).await.unwrap().len(), 2);
}

const BLOCKS: u128 = 60;

/// A bucket whose list lacks each block's chunks, as if it lagged.
fn blocks(seen: &Seen) -> Reply {
    if seen.line.contains("list-type") {
        let files = (1..=BLOCKS).flat_map(|it| ["index", "meta.json"].map(|name| (it, name)));
        let keys = Vec::from_iter(files.map(|(it, name)| format!("{}/{name}", Ulid(it))));
        return Reply::of(200, &page(&Vec::from_iter(keys.iter().map(String::as_str)), ""));
    } else if seen.line.starts_with("HEAD") {
        return Reply::of(200, "1");
    }
    let files =
        ["index", "chunks/000001"].map(|it| serde_json::json!({"rel_path": it, "size_bytes": 1}));
    let meta = serde_json::json!({
        "ulid": seen.line.split('/').nth(2), "minTime": 0, "maxTime": 1, "version": 1,
        "thanos": {"labels": {"tenant_id": "a"}, "files": files},
    });
    Reply::of(200, &meta.to_string())
}

fn index_of(store: &Store) -> BucketIndex {
    let options = ReadOptions { tenant_label: "tenant_id".to_owned(), ..ReadOptions::default() };
    BucketIndex::new(open(store, "max_retries: 1"), options, 1 << 20)
}

#[tokio::test]
async fn a_list_that_fails_keeps_what_it_has_read_and_one_that_lags_damages_no_block() {
    // No list gets through the 120 requests that it needs. A 400 would concern only its block.
    let store = Store::start(|seen| match seen.number % 110 {
        100.. if !seen.line.contains("list-type") => Reply::of(405, ""),
        _ => blocks(seen),
    })
    .await;
    let index = index_of(&store);
    let mut failures = 0;
    let listing = loop {
        match index.make_list(None, None).await {
            Ok(listing) => break listing,
            Err(error) => assert!(failures < 20, "{error}"),
        }
        failures += 1;
    };
    let found = index.adopt(listing, 0);
    assert!(failures > 0);
    assert_eq!((found.blocks, found.damaged), (BLOCKS as usize, 0));
}

#[tokio::test]
async fn a_list_waits_for_a_store_that_throttles_it_beyond_the_retries() {
    // The second page and all 32 reads fail each of their eight attempts.
    let store = Store::start(|seen| match seen.number {
        0 => {
            let more = "<NextContinuationToken>1</NextContinuationToken>";
            Reply::of(200, &page(&[&format!("{}/index", Ulid(0))], more))
        }
        1..9 | 20..280 => Reply::of(429, ""),
        _ => blocks(seen),
    })
    .await;
    let listing = index_of(&store).make_list(None, None).await.unwrap();
    assert_eq!(listing.ulids().count(), BLOCKS as usize);
    assert!(store.lines()[9].contains("start-after="), "{:?}", &store.lines()[..10]);
}
