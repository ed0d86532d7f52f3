//! A graph that is refreshed equals the same one with `nocache=1`, whatever has happened meanwhile.

use std::time::Duration;

use tests::clock::{now_ms, wait_for};
use tests::query::{self, seconds};
use tests::{Cluster, ClusterPlan, Node, http, parts, write};

use crate::import::import;

const LIMIT: Duration = Duration::from_secs(60);
const HOUR_MS: i64 = 3_600_000;

/// A panel that counts the samples of tenant `a` in each hour of two days.
struct Panel {
    cluster: Cluster,
    end_ms: i64,
}

impl Panel {
    fn new(cluster: Cluster) -> Panel {
        Panel { cluster, end_ms: now_ms() / HOUR_MS * HOUR_MS }
    }

    /// Both servers of a pair send one sample.
    fn write(&self, job: &str, hours_ago: i64) {
        for server in ["0", "1"] {
            let pairs = [("__name__", "m"), ("job", job), ("prometheus_replica", server)];
            let series = [(write::labels(&pairs), vec![(self.end_ms - hours_ago * HOUR_MS, 1.0)])];
            let response = write::write(self.cluster.nodes[0].at.write, Some("a"), &series);
            assert!(response.expect("a response").is_success());
        }
    }

    /// The count of all samples, if the graph is complete and equals a fresh one.
    fn refresh(&self, node: &Node, headers: &[(&str, &str)]) -> Result<f64, String> {
        let [cached, fresh] = ["0", "1"].map(|nocache| {
            let form = [
                ("query", "sum by (job) (count_over_time(m[1h]))".to_owned()),
                ("tenant", "a".to_owned()),
                ("start", seconds(self.end_ms - 48 * HOUR_MS)),
                ("end", seconds(self.end_ms)),
                ("step", "1h".to_owned()),
                ("nocache", nocache.to_owned()),
            ];
            query::ask(node.at.http, "/api/v1/query_range", &form, headers)?.complete()
        });
        let [cached, fresh] = [cached?.series(), fresh?.series()];
        if cached != fresh {
            return Err(format!("{cached:?} in place of {fresh:?}"));
        }
        let points = cached.iter().flat_map(|series| &series.points);
        Ok(points.map(|(_, value)| value.parse::<f64>().expect("a number")).sum())
    }

    /// Each node has this count at once, and again from its cache.
    fn expect(&self, samples: f64) {
        for node in &self.cluster.nodes {
            assert_eq!(self.refresh(node, &[]), Ok(samples));
            let before = reused_steps(node);
            assert_eq!(self.refresh(node, &[]), Ok(samples));
            assert!(reused_steps(node) > before, "{} has reused no step", node.name);
        }
    }

    /// For a change that reaches the nodes one by one. A stale entry would stay for good.
    fn await_count(&self, samples: f64) {
        for node in &self.cluster.nodes {
            wait_for("the graph to change", LIMIT, || match self.refresh(node, &[])? {
                found if found == samples => Ok(()),
                found => Err(format!("{found} samples")),
            });
        }
    }
}

fn reused_steps(node: &Node) -> u64 {
    let metrics = http::get(node.at.http, "/metrics").expect("a response").body;
    let name = "granary_result_cache_reused_steps_total ";
    let count = metrics.lines().find_map(|line| line.strip_prefix(name));
    count.map_or(0, |count| count.parse().expect("a number"))
}

fn plan() -> ClusterPlan {
    let flags = ["--sync-block-duration=500ms", "--web.enable-admin-api", "--compact=off"];
    // A cut between two refreshes could leave nothing to reuse.
    flags.into_iter().fold(ClusterPlan::of(3), ClusterPlan::flag).flag("--tsdb.window-grace=11h")
}

#[test]
fn a_graph_follows_a_backlog_an_import_and_a_deletion_for_each_user() {
    let panel = Panel::new(plan().start());
    let nodes = &panel.cluster.nodes;
    panel.write("api", 0);
    panel.expect(1.0);
    for (late, job) in ["db", "web", "mail"].into_iter().enumerate() {
        panel.write(job, 2);
        panel.expect(2.0 + late as f64);
    }

    let file = panel.cluster.folder().join("history.om");
    let time = seconds(panel.end_ms - 30 * HOUR_MS);
    std::fs::write(&file, format!("m{{job=\"api\"}} 1 {time}\n# EOF\n")).unwrap();
    import(panel.cluster.folder(), &file, &["--tenant=a"]).unwrap();
    panel.await_count(5.0);
    panel.expect(5.0);

    let deletion = nodes[1].ask_json(&["series", "delete", "--tenant=a", "--yes", "m{job='api'}"]);
    panel.await_count(3.0);
    panel.expect(3.0);
    nodes[2].ask_json(&["series", "undo", deletion["request_id"].as_str().expect("an ID")]);
    panel.await_count(5.0);

    for _ in 0..2 {
        panel.expect(5.0);
        for (policy, samples) in [("a:{job='api'}", 2.0), ("a:{job='db'}", 1.0)] {
            let headers = [("X-Prom-Label-Policy", policy)];
            assert_eq!(panel.refresh(&nodes[0], &headers), Ok(samples));
        }
    }
}

#[test]
fn a_graph_stays_right_through_a_rolling_update() {
    let Some(before) = parts::released_granary() else { return };
    let mut cluster = plan().make();
    for node in &mut cluster.nodes {
        node.program = Some(before.clone());
        node.start();
    }
    cluster.wait_ready();
    let mut panel = Panel::new(cluster);
    let mut samples = 0.0;
    for number in 0..3 {
        let node = &mut panel.cluster.nodes[number];
        node.terminate();
        node.wait_end();
        node.program = None;
        node.start();
        panel.cluster.wait_ready();
        // Some of these series are only on nodes that cannot tell their changes.
        for job in 0..8 {
            panel.write(&format!("{number}-{job}"), 2);
            samples += 1.0;
            for node in &panel.cluster.nodes {
                assert_eq!(panel.refresh(node, &[]), Ok(samples));
            }
        }
    }
    panel.expect(samples);
}
