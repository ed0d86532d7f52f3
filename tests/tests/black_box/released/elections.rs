//! A rolling update from 0.7 loses no scrape of a real HA pair that it stores once.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tests::balancer::Balancer;
use tests::clock::{now_ms, wait_for};
use tests::exporter::Exporter;
use tests::prometheus::Prometheus;
use tests::{Cluster, ClusterPlan, parts, query};

const LIMIT: Duration = Duration::from_secs(120);
const SERVERS: [&str; 2] = ["a", "b"];

struct Site {
    servers: Vec<Prometheus>,
    balancer: Balancer,
    limits: PathBuf,
    _exporter: Exporter,
    cluster: Cluster,
}

/// The times of the samples of `up` that these matchers select, without deduplication.
fn scrapes(http: SocketAddr, matchers: &str) -> Result<BTreeSet<i64>, String> {
    let form = [("query", format!("up{{{matchers}}}[1h]")), ("dedup", "false".to_owned())];
    let all = query::ask(http, "/api/v1/query", &form, &[])?.complete()?.series();
    Ok(all.iter().flat_map(|series| &series.points).map(|(time_ms, _)| *time_ms).collect())
}

impl Site {
    /// Returns once the nodes of the last release have elected a server.
    fn start() -> Option<Site> {
        let released = parts::released_granary()?;
        let program = parts::program("prometheus3")?;
        let mut cluster = ClusterPlan::of(3).flag("--receive.replication-factor=2").make();
        let limits = cluster.folder().join("limits.yml");
        std::fs::write(&limits, "write: {default: {accept_ha_samples: true}}").unwrap();
        for node in &mut cluster.nodes {
            node.flags.push(format!("--receive.limits-config-file={}", limits.display()));
            node.program = Some(released.clone());
            node.start();
        }
        cluster.wait_ready();
        cluster.nodes[0].wait_heartbeats(3);
        let balancer = Balancer::start(cluster.nodes.iter().map(|node| node.at).collect());
        let exporter = Exporter::start();
        let servers = SERVERS.map(|name| {
            let folder = cluster.folder().join(name);
            std::fs::create_dir(&folder).unwrap();
            let text = format!(
                "global: {{scrape_interval: 2s, external_labels: {{cluster: eu, __replica__: {name}}}}}
scrape_configs: [{{job_name: app, static_configs: [{{targets: ['{}']}}]}}]
remote_write: [{{url: 'http://{}/api/v1/receive'}}]",
                exporter.address, balancer.write
            );
            Prometheus::configured(&program, &folder, &text)
        });
        let site = Site { servers: servers.into(), balancer, limits, _exporter: exporter, cluster };
        site.wait_stored("__replica__=''");
        Some(site)
    }

    /// Waits for a scrape from now on.
    fn wait_stored(&self, matchers: &str) {
        let began_ms = now_ms();
        wait_for(matchers, LIMIT, || {
            let last_ms = scrapes(self.balancer.http, matchers)?.pop_last();
            (last_ms > Some(began_ms)).then_some(()).ok_or(format!("the last is at {last_ms:?}"))
        });
    }

    fn set_key(&self, is_on: bool) {
        let text = format!("write: {{default: {{accept_ha_samples: {is_on}}}}}");
        std::fs::write(&self.limits, text).unwrap();
    }

    fn replace(&mut self, number: usize) {
        let node = &mut self.cluster.nodes[number];
        self.balancer.remove(node.at);
        node.terminate();
        assert!(node.wait_end().success(), "{}", node.log_text());
        node.program = None;
        node.start();
        self.balancer.add(node.at);
    }

    /// The elected server has all its scrapes, and the other one all since `both_from_ms`.
    fn assert_complete(&self, both_from_ms: i64) {
        let until_ms = now_ms();
        let made = Vec::from_iter(self.servers.iter().map(|it| scrapes(it.address, "").unwrap()));
        wait_for("all scrapes", LIMIT, || {
            let stored = scrapes(self.balancer.http, "")?;
            let missing =
                made.iter().map(|all| all.range(..until_ms).rfind(|ms| !stored.contains(ms)));
            let missing = Vec::from_iter(missing.flatten());
            match missing[..] {
                [] => Ok(()),
                [last_ms] if *last_ms < both_from_ms => Ok(()),
                _ => Err(format!("the last missing scrapes of the servers are {missing:?}")),
            }
        });
        let first_ms = made.iter().filter_map(|all| all.first()).max().unwrap();
        let form = [("start", first_ms + 1_000), ("end", until_ms), ("step", 1_000)];
        let mut form = Vec::from(form.map(|(name, ms)| (name, query::seconds(ms))));
        form.push(("query", "count(up) != 1 or absent(up)".to_owned()));
        let odd = query::ask(self.balancer.http, "/api/v1/query_range", &form, &[]).unwrap();
        assert_eq!(odd.series(), []);
    }
}

#[test]
fn the_steps_of_the_guide_lose_no_scrape() {
    let Some(mut site) = Site::start() else { return };
    site.set_key(false);
    SERVERS.iter().for_each(|name| site.wait_stored(&format!("__replica__='{name}'")));
    let off_ms = now_ms();
    for number in 0..3 {
        site.replace(number);
        wait_for("the node to be ready", LIMIT, || site.cluster.nodes[number].is_ready());
    }
    site.set_key(true);
    SERVERS.iter().for_each(|name| site.wait_stored(&format!("__replica__='{name}'")));
    site.assert_complete(off_ms);
}

#[test]
fn an_updated_node_names_the_skipped_step_and_a_forced_update_loses_no_scrape() {
    let Some(mut site) = Site::start() else { return };
    for number in 0..2 {
        site.replace(number);
        wait_for("the node to name the step", LIMIT, || {
            match site.cluster.nodes[number].is_ready() {
                Err(why) if why.contains("turn accept_ha_samples off") => Ok(()),
                Err(why) => Err(why),
                Ok(()) => panic!("node {number} is ready beside an election"),
            }
        });
        site.wait_stored("__replica__=''");
    }
    site.replace(2);
    let updated_ms = now_ms();
    site.cluster.wait_ready();
    site.assert_complete(updated_ms);
    wait_for("the end of the terms", LIMIT, || {
        let mut logs = site.cluster.nodes.iter().map(|node| node.log_text());
        logs.any(|log| log.contains("elections of HA pairs have ended"))
            .then_some(())
            .ok_or_else(String::new)
    });
}
