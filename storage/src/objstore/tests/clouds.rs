//! Thanos' files for GCS and Azure. No test here sends a request.

use proptest::prelude::*;

use super::*;

/// "hush" in base64.
const KEY: &str = "aHVzaA==";

fn azure(keys: &str) -> String {
    format!("{{type: AZURE, config: {{container: metrics, {keys}}}}}")
}

fn name_of(yaml: &str, variables: &[(&str, &str)]) -> Result<String, StorageError> {
    let variables = variables.iter().map(|(name, value)| ((*name).into(), (*value).into()));
    let config = ObjstoreConfig::parse(yaml)?;
    let printed = format!("{config:?}");
    assert!(!printed.contains(KEY) && !printed.contains("hush"), "{printed}");
    Ok(config.open_with(&Variables::of(variables))?.name().to_owned())
}

#[test]
fn azure_is_found_by_account_and_endpoint_or_by_a_connection_string() {
    let template = "storage_connection_string: '', storage_create_container: false, endpoint: '', \
        user_assigned_id: '', max_retries: 0, reader_config: {max_retry_requests: 0}, \
        pipeline_config: {max_tries: 0, try_timeout: 0s}, http_config: {tls_config: {}}, \
        msi_resource: '', az_tenant_id: '', client_id: '', client_secret: ''";
    let key = format!("storage_account: a, storage_account_key: \"{KEY}\\n\"");
    let connection = "storage_account: a, storage_connection_string";
    for (keys, url) in [
        (format!("{key}, {template}"), "https://a.blob.core.windows.net"),
        (format!("{key}, endpoint: blob.example.cn"), "https://a.blob.example.cn"),
        (
            format!("{connection}: 'AccountName=b;AccountKey={KEY};EndpointSuffix=example.us;'"),
            "https://b.blob.example.us",
        ),
        (
            format!("{connection}: 'BlobEndpoint=http://h:1/a/;SharedAccessSignature=sig=hush'"),
            "http://h:1/a",
        ),
        (
            "storage_account: a, az_tenant_id: t, client_id: c, client_secret: hush".to_owned(),
            "https://a.blob.core.windows.net",
        ),
    ] {
        let name = name_of(&azure(&keys), &[]).unwrap();
        assert_eq!(name, format!("the Azure container \"metrics\" at {url}"));
    }
}

#[test]
fn mistakes_name_their_key_and_no_secret() {
    let gcs = |keys: &str| format!("{{type: GCS, config: {{{keys}}}}}");
    let account = |keys: &str| azure(&format!("storage_account: a, {keys}"));
    for (yaml, expected) in [
        (azure(""), "storage_account is missing"),
        (azure("storage_account: a.blob.core.windows.net"), "is the name alone"),
        (account("storage_account_key: hush!"), "storage_account_key is not base64"),
        (account("endpoint: 'https://a.blob.core.windows.net'"), "config.endpoint is what follows"),
        (azure("storage_account: a, endpoint: a.blob.core.windows.net"), "is what follows"),
        (azure("").replace("metrics", "Metrics"), "only small letters"),
        (account("client_id: c, client_secret: hush"), "comes together with az_tenant_id"),
        (account("user_assigned_id: u, storage_account_key: hush"), "user_assigned_id names"),
        (account("storage_connection_string: hush"), "is no list of Name=value"),
        (account("storage_connection_string: AccountName=a"), "neither AccountKey nor"),
        (account("storage_connection_string: 'BlobEndpoint=hush'"), "no valid address"),
        (account("storage_acount_key: hush"), "did you mean \"storage_account_key\""),
        (gcs("bucket: 'gs://b'"), "without gs://"),
        (gcs("bucket: b, service_account: /hush.json"), "not a path or base64"),
        (gcs(r#"bucket: b, service_account: '"hush"'"#), "neither the type"),
        (gcs(r#"bucket: b, service_account: '{"type":"external_account"}'"#), "not supported"),
        (gcs(r#"bucket: b, service_account: '{"type":"service_account"}'"#), "field private_key"),
    ] {
        let message = message(&yaml);
        assert!(message.contains(expected) && !message.contains("hush"), "{message}");
    }
}

#[test]
fn the_credentials_of_gcs_are_read_at_the_start() {
    let yaml = "{type: GCS, config: {bucket: b, service_account: '', use_grpc: false}}";
    let name = name_of(yaml, &[("STORAGE_EMULATOR_HOST", "127.0.0.1:1")]).unwrap();
    assert_eq!(name, "the GCS bucket \"b\" at http://127.0.0.1:1");
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("key.json");
    let variables = [("GOOGLE_APPLICATION_CREDENTIALS", path.to_str().unwrap())];
    assert!(name_of(yaml, &variables).unwrap_err().to_string().contains("cannot read"));
    let key = r#"{"type": "service_account", "private_key": "hush", "private_key_id": "",
        "client_email": ""}"#;
    std::fs::write(&path, format!("\u{feff}{key}")).unwrap();
    let message = name_of(yaml, &variables).unwrap_err().to_string();
    assert!(message.contains("the credentials for") && !message.contains("hush"), "{message}");
}

#[test]
fn lists_of_azure_lose_only_names_that_no_block_has() {
    let blob = |name: &str| format!("<Blob><Name>{name}</Name></Blob>");
    let odd = [blob("a//b"), blob("a/"), "<Blob><Name Encoded=\"true\">%01</Name></Blob>".into()];
    let page = format!("<Blobs>{}{}</Blobs>", odd.concat(), blob("a/index"));
    assert_eq!(lists::without_odd_blobs(&page), format!("<Blobs>{}</Blobs>", blob("a/index")));
}

proptest! {
    #[test]
    fn any_connection_string_is_refused_or_opens(
        fields in "((AccountName|AccountKey|BlobEndpoint|EndpointSuffix|SharedAccessSignature)\
            =(aGk=|https://h|[ -&(-~]{0,6});){0,4}"
    ) {
        let yaml = azure(&format!("storage_account: a, storage_connection_string: '{fields}'"));
        if let Err(error) = name_of(&yaml, &[]) {
            prop_assert!(matches!(error, StorageError::Invalid(_)), "{error}");
        }
    }
}
