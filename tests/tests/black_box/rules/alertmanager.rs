//! What an Alertmanager gets by `--alertmanagers.config-file`.

use std::path::Path;
use std::process::Command;

use tests::node::granary;
use tests::process::Process;
use tests::tls::replace;
use tests::{ClusterPlan, http, parts, ports};

use super::*;

pub(super) fn start_alertmanager(program: &Path, folder: &Path, address: SocketAddr) -> Process {
    let config = folder.join("alertmanager.yml");
    std::fs::write(&config, "route: {receiver: none}\nreceivers: [{name: none}]\n")
        .expect("room for a file");
    let mut command = Command::new(program);
    command
        .arg(format!("--config.file={}", config.display()))
        .arg(format!("--storage.path={}", folder.display()))
        .arg(format!("--web.listen-address={address}"))
        .arg("--cluster.listen-address=");
    Process::start("alertmanager", &mut command, &folder.join("alertmanager.log"))
}

pub(super) fn only_alert(alertmanager: SocketAddr) -> Result<Value, String> {
    let body = http::get(alertmanager, "/api/v2/alerts")?.body;
    let alerts: Vec<Value> = serde_json::from_str(&body).map_err(|error| error.to_string())?;
    <[Value; 1]>::try_from(alerts).map(|[alert]| alert).map_err(|_| body)
}

fn wait_line(http: SocketAddr, line: &str) {
    wait_for(line, LIMIT, || {
        let page = http::get(http, "/metrics")?.body;
        if page.lines().any(|found| found == line) { Ok(()) } else { Err(page) }
    });
}

#[test]
fn neither_a_broken_file_of_targets_nor_the_end_of_a_twin_silences_an_alert() {
    let Some(program) = parts::program("prometheus-alertmanager") else { return };
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let alertmanager = ports::free();
    let _process = start_alertmanager(&program, folder.path(), alertmanager);
    let rules = |a: u8, b: u8| {
        let rule = |replica, value| {
            format!("{{alert: N, expr: vector({value}) > 0, labels: {{replica: {replica}}}}}")
        };
        let rules = [rule("a", a), rule("b", b)].join(", ");
        let mark = format!("{{record: firing, expr: vector({})}}", a + b);
        replace(
            &path("rules.yml"),
            &format!("groups: [{{name: g, interval: 1s, rules: [{rules}, {mark}]}}]"),
        );
    };
    rules(1, 1);
    replace(&path("good.json"), &format!(r#"[{{"targets": ["{alertmanager}"]}}]"#));
    replace(&path("broken.json"), r#"[{"targ"#);
    let entry = "file_sd_configs: [{files: ['*.json']}], \
                 alert_relabel_configs: [{action: LabelDrop, regex: replica}]";
    replace(&path("am.yml"), &format!("alertmanagers: [{{{entry}}}]"));
    let flag = format!("--alertmanagers.config-file={}", path("am.yml").display());

    let check = granary().args(["config", "check", &flag]).output().unwrap();
    assert!(
        !check.status.success() && String::from_utf8_lossy(&check.stderr).contains("broken.json")
    );
    let plan = ClusterPlan::of(1).flag(&format!("--rule-file={}", path("rules.yml").display()));
    let cluster = plan.flag(&flag).start();
    let http = cluster.nodes[0].at.http;
    wait_line(http, "granary_alertmanager_files_valid 0");
    wait_for("the alert", LIMIT, || only_alert(alertmanager));

    rules(1, 0);
    wait_values(http, "count_over_time((firing == 1)[1m:1s]) >= bool 4", &["1"]);
    let none = r#"alertmanager_alerts_received_total{status="resolved",version="v2"} 0"#;
    assert!(http::get(alertmanager, "/metrics").unwrap().body.lines().any(|line| line == none));
    rules(0, 0);
    wait_line(alertmanager, r#"alertmanager_alerts{state="active"} 0"#);
}

#[test]
fn a_file_of_targets_that_is_empty_from_the_start_gets_a_warning() {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("am.yml");
    replace(&folder.path().join("targets.json"), "");
    replace(&config, "alertmanagers: [{file_sd_configs: [{files: [targets.json]}]}]");
    let flag = format!("--alertmanagers.config-file={}", config.display());
    let mut cluster = ClusterPlan::of(1).flag(&flag).start();
    let log = cluster.nodes[0].wait_log("gives no Alertmanager", LIMIT);
    assert!(log.contains("targets.json"), "{log}");
}
