//! A target explodes beyond its tenant's series limit. Real senders with their default queues and
//! pauses go on sending the series that the tenant has.

use std::fmt::Write;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tests::clock::{now_ms, pause, wait_for};
use tests::exporter::Exporter;
use tests::process::Process;
use tests::prometheus::Prometheus;
use tests::query::instant;
use tests::{Cluster, ClusterPlan, Node, http, machine, parts, ports};

const LIMIT: Duration = Duration::from_secs(60);
/// Copies count, so each tenant may have 1,000 series.
const FILE: &str = "write: {default: {head_series_limit: 2000}}";
const TENANTS: [&str; 3] = ["one-queue", "queues", "prometheus"];
/// The first scrape with 3,000 series.
const EXPLOSION: u64 = 2;

fn page(scrape: u64) -> Vec<u8> {
    let mut page = String::new();
    for pod in 0..if scrape < EXPLOSION { 20 } else { 3_000 } {
        writeln!(page, "work{{pod=\"{pod}\"}} {scrape}").expect("a string has room");
    }
    page.into_bytes()
}

fn scraping(target: &Exporter) -> String {
    let targets = format!("static_configs: [{{targets: ['{}']}}]", target.address);
    format!("scrape_configs: [{{job_name: app, scrape_interval: 3s, {targets}}}]\n")
}

fn start_vmagent(program: &Path, node: &Node, tenant: &str, target: &Exporter) -> Process {
    let home = node.data.with_file_name(tenant);
    std::fs::create_dir_all(&home).unwrap();
    std::fs::write(home.join("scrape.yml"), scraping(target)).unwrap();
    let mut command = Command::new(program);
    command
        .current_dir(&home)
        .arg("-promscrape.config=scrape.yml")
        .arg(format!("-httpListenAddr={}", ports::free()))
        .arg(format!("-remoteWrite.url=http://{}/api/v1/receive", node.at.write))
        .arg(format!("-remoteWrite.headers=THANOS-TENANT: {tenant}"))
        .args((tenant == "one-queue").then_some("-remoteWrite.queues=1"));
    Process::start("vmagent", &mut command, &home.join("log"))
}

fn values(cluster: &Cluster, query: &str) -> Result<[f64; 3], String> {
    let found = instant(cluster.nodes[0].at.http, query, None)?.by_label("tenant_id");
    let values = TENANTS.iter().map(|tenant| found.get(*tenant)?.parse().ok());
    let values = values.collect::<Option<Vec<f64>>>().and_then(|all| all.try_into().ok());
    values.ok_or_else(|| format!("{query}: {found:?}"))
}

/// The writes or samples of a tenant that the series limit has kept out with this effect.
fn refusals(node: &Node, tenant: &str, effect: &str) -> u64 {
    let metrics = http::get(node.at.http, "/metrics").expect("a response").body;
    let values = [tenant, effect, "head_series_limit"].map(|value| format!("\"{value}\""));
    let mut lines = metrics.lines().filter(|line| values.iter().all(|value| line.contains(value)));
    lines.next().and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or(0)
}

#[test]
fn an_explosion_at_the_series_limit_does_not_stall_the_senders() {
    machine::reserve();
    let Some(vmagent) = parts::program("vmagent") else { return };
    let Some(prometheus) = parts::program("prometheus3") else { return };
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("limits.yml");
    std::fs::write(&path, FILE).unwrap();
    let flag = format!("--receive.limits-config-file={}", path.display());
    let cluster = ClusterPlan::of(3).flag(&flag).start();
    let nodes = &cluster.nodes;
    let targets = TENANTS.map(|_| Exporter::serving("text/plain; version=0.0.4", page));
    let _agents = [0, 1].map(|at| start_vmagent(&vmagent, &nodes[at], TENANTS[at], &targets[at]));
    let configuration = format!(
        "{}remote_write: [{{url: 'http://{}/api/v1/receive', headers: {{THANOS-TENANT: {}}}}}]",
        scraping(&targets[2]),
        nodes[2].at.write,
        TENANTS[2]
    );
    let _server = Prometheus::configured(&prometheus, folder.path(), &configuration);

    let mut ages_s = [0.0_f64; 3];
    let mut limited_ms = None;
    wait_for("scrapes from after the first rejections", LIMIT, || {
        pause(Duration::from_millis(400));
        let newest_s = values(&cluster, "timestamp(up)")?;
        for (age_s, newest_s) in ages_s.iter_mut().zip(newest_s) {
            *age_s = age_s.max(now_ms() as f64 / 1e3 - newest_s);
        }
        if nodes.iter().zip(TENANTS).any(|(node, tenant)| refusals(node, tenant, "rejected") == 0) {
            return Err("a tenant has no rejections".to_owned());
        }
        let limited_s = *limited_ms.get_or_insert_with(now_ms) as f64 / 1e3;
        let has_caught_up = newest_s.iter().all(|newest_s| *newest_s > limited_s);
        has_caught_up.then_some(()).ok_or_else(|| format!("the last scrapes are {newest_s:?}"))
    });
    eprintln!("the last `up` of {TENANTS:?} was up to {ages_s:.1?} seconds old");
    // A second 503 in a row would double the pause of vmagent.
    assert!(refusals(&nodes[0], TENANTS[0], "retried") <= 1);
    let series = values(&cluster, "count by (tenant_id) ({job='app'})").unwrap();
    assert!(series.iter().all(|series| (900.0..=1_000.0).contains(series)), "{series:?}");
}
