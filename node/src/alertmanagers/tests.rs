//! The configuration of Alertmanagers. No test opens a connection.

use super::*;

/// Knows one name, with two addresses.
#[derive(Debug)]
struct Dns;

#[async_trait]
impl Dial for Dns {
    fn channel(&self, _: &str) -> cluster::Result<cluster::Channel> {
        unreachable!("no test connects")
    }

    async fn resolve(&self, seed: Seed<'_>) -> Result<BTreeSet<String>, String> {
        match seed {
            Seed::Addresses("am:9093") => {
                Ok(["127.0.0.1:9093".to_owned(), "[::1]:9093".to_owned()].into())
            }
            _ => Err("no such name".to_owned()),
        }
    }
}

async fn found(yaml: &str, urls: &[&str]) -> Result<Vec<Arc<dyn Alertmanager>>, String> {
    let alertmanager_urls = urls.iter().map(|url| (*url).to_owned()).collect();
    let config =
        RulesConfig { alertmanagers: yaml.to_owned(), alertmanager_urls, ..RulesConfig::default() };
    Ok(Configured::open(&config)?.find(&Dns).await)
}

#[tokio::test]
async fn names_become_urls_without_passwords() {
    let urls = ["dns+http://am", "https://u:secret@one/prefix/", "dns+http://gone:1"];
    let all = found("", &urls).await.unwrap();
    assert_eq!(
        all.iter().map(|one| one.url().trim_end_matches("/api/v2/alerts")).collect::<Vec<_>>(),
        ["http://127.0.0.1:9093", "http://[::1]:9093", "https://one/prefix", "http://gone:1"]
    );
}

#[tokio::test]
async fn a_file_with_all_keys_empty_works_and_mistakes_are_named() {
    let yaml = "alertmanagers:
- http_config:
    basic_auth: {username: '', password: '', password_file: ''}
    bearer_token: ''
    proxy_url: ''
    tls_config: {ca_file: '', server_name: '', insecure_skip_verify: false}
  static_configs: ['dns+am:9093']
  file_sd_configs: []
  scheme: https
  path_prefix: /x
  timeout: 10s
  api_version: v1
  tenants: [a]";
    let all = found(yaml, &[]).await.unwrap();
    assert_eq!(all[0].url(), "https://127.0.0.1:9093/x/api/v2/alerts");
    assert_eq!(
        ["a", "b"].map(|name| all[0].serves(&TenantName::new(name).unwrap())),
        [true, false]
    );
    let all = found("alertmanagers: [{static_configs: [am], tenants: ['*']}]", &[]).await.unwrap();
    assert!(all[0].serves(&TenantName::new("b").unwrap()));
    let of_prometheus = "alertmanagers: [{static_configs: [{targets: ['one:1', 'two:2']}]}]";
    assert_eq!(found(of_prometheus, &[]).await.unwrap()[1].url(), "http://two:2/api/v2/alerts");
    for (entry, named) in [
        ("static_configs: [{target: am}]", "HOST:PORT"),
        ("static_configs: ['http://am:9093']", "HOST:PORT"),
        ("static_configs: [am], tenants: [team-*]", "exact names"),
        ("scheme: https", "static_configs or file_sd_configs"),
        ("static_configs: [{targets: []}]", "static_configs or file_sd_configs"),
        ("file_sd_configs: [{files: []}]", "static_configs or file_sd_configs"),
        ("static_configs: [am], alert_relabel_configs: [{action: lowercase}]", "target_label"),
        ("static_configs: [am], alert_relabel_configs: [{regex: '('}]", "alert_relabel_configs"),
        ("static_configs: [am], alert_relabel_configs: [{action: hashmod}]", "hashmod"),
    ] {
        let error = found(&format!("alertmanagers: [{{{entry}}}]"), &[]).await.err().unwrap();
        assert!(error.contains(named), "{error}");
    }
}

#[tokio::test]
async fn alerts_are_relabelled_in_order() {
    let yaml = "alertmanagers:
- static_configs: [am]
  alert_relabel_configs:
  - {source_labels: [severity], regex: none, action: drop}
  - {source_labels: [tenant_id, severity], regex: '(.*);(.*)', target_label: to, replacement: $2@$1}
  - {regex: tenant.*, action: labeldrop}";
    let alerts = ["none", "page"]
        .map(|of| Labels::from_pairs([("severity", of), ("tenant_id", "a")]).unwrap());
    let expected = Labels::from_pairs([("severity", "page"), ("to", "page@a")]).ok();
    assert_eq!(found(yaml, &[]).await.unwrap()[0].relabel(alerts.into()), [None, expected]);
}

#[tokio::test]
async fn each_action_has_the_meaning_of_prometheus() {
    let alert = Labels::from_pairs([("a", "Xy"), ("b", "Xy"), ("k8s_c", "z")]).unwrap();
    let same = Some(r#"{a="Xy", b="Xy", k8s_c="z"}"#);
    for (step, expected) in [
        ("action: keepequal, source_labels: [a], target_label: b", same),
        ("action: keepequal, source_labels: [a], target_label: c", None),
        ("action: dropequal, source_labels: [a], target_label: b", None),
        ("action: dropequal, source_labels: [a], target_label: c", same),
        ("action: keep, source_labels: [a], regex: X", None),
        (
            "action: lowercase, source_labels: [a], target_label: b",
            Some(r#"{a="Xy", b="xy", k8s_c="z"}"#),
        ),
        (
            "action: uppercase, source_labels: [a, k8s_c], target_label: b",
            Some(r#"{a="Xy", b="XY;Z", k8s_c="z"}"#),
        ),
        ("action: labelmap, regex: k8s_(.*)", Some(r#"{a="Xy", b="Xy", c="z", k8s_c="z"}"#)),
        ("action: labelkeep, regex: a", Some(r#"{a="Xy"}"#)),
        // No Alertmanager takes an alert without labels.
        ("action: labelkeep, regex: typo", same),
    ] {
        let entry = format!("static_configs: [am], alert_relabel_configs: [{{{step}}}]");
        let all = found(&format!("alertmanagers: [{{{entry}}}]"), &[]).await.unwrap();
        let relabeled = all[0].relabel(vec![alert.clone()]).remove(0);
        assert_eq!(relabeled.map(|labels| labels.to_string()).as_deref(), expected, "{step}");
    }
}

#[tokio::test(start_paused = true)]
async fn files_of_targets_are_read_again_and_a_broken_one_changes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    write("am.yml", "alertmanagers: [{file_sd_configs: [{files: [sd.*], refresh_interval: 0s}]}]");
    let alertmanagers_file = folder.path().join("am.yml");
    let configured =
        Configured::open(&RulesConfig { alertmanagers_file, ..RulesConfig::default() }).unwrap();
    let hosts = async || {
        tokio::time::advance(REFRESH).await;
        let error = configured.reload().err();
        let all = configured.find(&Dns).await;
        let urls = all.iter().map(|one| one.url().trim_end_matches("/api/v2/alerts").to_owned());
        (Vec::from_iter(urls).join(" "), error.unwrap_or_default())
    };
    assert_eq!(hosts().await, (String::new(), String::new()));
    write("sd.json", r#"[{"targets": ["one:1", "two:2"], "labels": {"a": "b"}}]"#);
    write("sd.yml", "- targets: ['two:2']");
    write("sd.empty", "");
    assert_eq!(hosts().await, ("http://one:1 http://two:2".to_owned(), String::new()));
    write("sd.json", r#"[{"targets": ["thr"#);
    let (urls, error) = hosts().await;
    assert!(urls == "http://one:1 http://two:2" && error.contains("sd.json"), "{urls} {error}");
}
