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
        ("static_configs: ['http://u:secret@am']", "entry 1: a target is"),
        ("static_configs: [am], tenants: a", "expected a list"),
        ("file_sd_configs: [a.json]", "expected keys"),
        ("static_configs: [am], scheme: tcp", "scheme is http or https"),
        ("static_configs: [am], api_version: v3", "api_version"),
        ("static_configs: [am], path_prefix: '/a?b'", "path_prefix"),
        ("static_configs: [am], path_prefix: 'http://am/a'", "path_prefix"),
        ("static_configs: [am], basic_auth: {}", "belongs in `http_config`"),
        ("static_configs: [{targets: [am], labels: {__alerts_path__: /a}}]", "must end with"),
    ] {
        let error = found(&format!("alertmanagers: [{{{entry}}}]"), &[]).await.err().unwrap();
        assert!(error.contains(named) && !error.contains("secret"), "{error}");
    }
}

#[tokio::test]
async fn labels_of_a_target_replace_scheme_and_path() {
    let labels = "{__scheme__: https, __alerts_path__: /b/api/v2/alerts, zone: 1}";
    let entry = format!("path_prefix: /a, static_configs: [{{targets: [am], labels: {labels}}}]");
    let all = found(&format!("alertmanagers: [{{{entry}}}]"), &[]).await.unwrap();
    assert_eq!(all[0].url(), "https://am/b/api/v2/alerts");
}

async fn with_steps(steps: &str) -> Result<Arc<dyn Alertmanager>, String> {
    let entry = format!("static_configs: [am], alert_relabel_configs: [{{{steps}}}]");
    Ok(found(&format!("alertmanagers: [{{{entry}}}]"), &[]).await?.remove(0))
}

#[tokio::test]
async fn mistakes_in_steps_are_named() {
    for (steps, named) in [
        ("action: lowercase", "needs target_label"),
        ("action: drop}, {regex: '('", "alert_relabel_configs: step 2"),
        ("action: hashmod, target_label: a, modulus: 0", "needs modulus"),
        ("action: dorp", "none of replace, keep, drop"),
        ("action: labeldrop, source_labels: [replica]", "takes no source_labels"),
        ("action: keepequal, source_labels: [a], target_label: b, regex: x", "takes no regex"),
        ("action: lowercase, target_label: b, replacement: x", "takes no replacement"),
        ("action: labelmap, regex: a, replacement: ''", "needs a name"),
        ("action: keep, regex: critical", "would drop every alert"),
    ] {
        let error = with_steps(steps).await.err().unwrap();
        assert!(error.contains(named), "{steps}: {error}");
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
        ("action: LabelKeep, regex: a", Some(r#"{a="Xy"}"#)),
        ("action: keep, source_labels: [c], regex: , separator: ", same),
        ("action: labeldrop}, {target_label: new, replacement: x", Some(r#"{new="x"}"#)),
        (
            "source_labels: [k8s_c], regex: '(?P<n>.)', target_label: 'l_${n}', replacement: $n$n",
            Some(r#"{a="Xy", b="Xy", k8s_c="z", l_z="zz"}"#),
        ),
        (
            "action: hashmod, source_labels: [a], target_label: b, modulus: 1000",
            Some(r#"{a="Xy", b="749", k8s_c="z"}"#),
        ),
        (
            "target_label: b, replacement: Größe İΣ}, \
             {action: lowercase, source_labels: [b], target_label: a}, \
             {action: uppercase, source_labels: [b], target_label: b",
            Some(r#"{a="größe iσ", b="GRÖßE İΣ", k8s_c="z"}"#),
        ),
        // No Alertmanager takes an alert without labels.
        ("action: labelkeep, regex: typo", same),
    ] {
        let relabeled = with_steps(step).await.unwrap().relabel(vec![alert.clone()]).remove(0);
        assert_eq!(relabeled.map(|labels| labels.to_string()).as_deref(), expected, "{step}");
    }
}

#[tokio::test(start_paused = true)]
async fn files_of_targets_are_read_again_and_a_broken_one_keeps_its_own() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    write("am.yml", "alertmanagers: [{file_sd_configs: [{files: [sd.*], refresh_interval: 0s}]}]");
    let alertmanagers_file = folder.path().join("am.yml");
    let config = RulesConfig { alertmanagers_file, ..RulesConfig::default() };
    let configured = Configured::open(&config).unwrap();
    let hosts = async || {
        tokio::time::advance(REFRESH).await;
        configured.reload().unwrap();
        let error = configured.target_file_error();
        assert_eq!(configured.has_broken_file(), error.is_some());
        let all = configured.find(&Dns).await;
        let urls = all.iter().map(|one| one.url().trim_end_matches("/api/v2/alerts").to_owned());
        (Vec::from_iter(urls).join(" "), error.unwrap_or_default())
    };
    assert_eq!(hosts().await, (String::new(), String::new()));
    write("sd.json", r#"[{"targets": ["one:1", "two:2"], "labels": {"a": 1}}]"#);
    write("sd.yml", "- targets: ['two:2']");
    write("sd.empty", "");
    assert_eq!(hosts().await, ("http://one:1 http://two:2".to_owned(), String::new()));
    write("sd.yml", "- {targets: ['up:3'], labels: {__scheme__: https}}");
    for broken in [r#"[{"targets": ["thr"#, "", r#"[{"targets": ["http://one:1"]}]"#] {
        write("sd.json", broken);
        let (urls, error) = hosts().await;
        assert_eq!(urls, "http://one:1 http://two:2 https://up:3");
        assert!(error.contains("sd.json"), "{broken}: {error}");
    }
    let started = Configured::open(&config).expect("a node starts all the same");
    assert_eq!(started.find(&Dns).await.len(), 1);
    write("sd.json", "[]");
    assert_eq!(hosts().await, ("https://up:3".to_owned(), String::new()));
    write("am.yml", "alerting: {}");
    assert!(configured.reload().unwrap_err().contains("leave out") && configured.has_broken_file());
}
