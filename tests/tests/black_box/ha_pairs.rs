//! A tenant stores its HA pairs once. The servers send a past quarter of an hour, so that only the
//! heartbeats take real time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use proto::histogram::FlatHistogram;
use proto::remote_write::v2::{RequestWriter, Series};
use proto::{Exemplar, Labels, STALE_NAN_BITS, Times};
use tempfile::TempDir;
use tests::clock::{now_ms, wait_for};
use tests::http::Response;
use tests::write::labels;
use tests::{Cluster, ClusterPlan, Node, query, write};

use crate::remote_write::send;

const LIMIT: Duration = Duration::from_secs(60);
const TENANT: &str = "shop";
const SERIES: usize = 20;

struct Site {
    cluster: Cluster,
    /// Second 0.
    start_ms: i64,
    limits: TempDir,
}

/// The seconds of the samples of each stored series, by its metric and its replica label.
type Stored = BTreeMap<(String, String), Vec<i64>>;

fn stored(all: &[(&str, &str, &[i64])]) -> Stored {
    all.iter().map(|it| ((it.0.to_owned(), it.1.to_owned()), it.2.to_vec())).collect()
}

fn series_of(metric: &str, server: &str, more: &[(&str, &str)]) -> Labels {
    labels(&[&[("__name__", metric), ("cluster", "eu"), ("__replica__", server)], more].concat())
}

impl Site {
    fn start(plan: ClusterPlan, keys: &str) -> Site {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let path = folder.path().join("limits.yml");
        let text = format!("write: {{tenants: {{{TENANT}: {{accept_ha_samples: true, {keys}}}}}}}");
        std::fs::write(&path, text).expect("it is writable");
        let plan = plan.flag(&format!("--receive.limits-config-file={}", path.display()));
        Site { cluster: plan.start(), start_ms: now_ms() / 1000 * 1000 - 900_000, limits: folder }
    }

    fn node(&self, second: i64) -> &Node {
        &self.cluster.nodes[(second / 10) as usize % self.cluster.nodes.len()]
    }

    fn write(&self, second: i64, all: &[(Labels, f64)]) -> Response {
        let time_ms = self.start_ms + second * 1000;
        let all =
            Vec::from_iter(all.iter().map(|(it, value)| (it.clone(), vec![(time_ms, *value)])));
        wait_for("a write", LIMIT, || {
            let response = write::write(self.node(second).at.write, Some(TENANT), &all)?;
            if response.is_success() { Ok(response) } else { Err(response.body) }
        })
    }

    /// Scrapes a metric every ten seconds.
    fn scrape(&self, metric: &str, server: &str, seconds: Range<i64>) {
        for second in seconds.step_by(10) {
            let all = (0..SERIES).map(|n| series_of(metric, server, &[("n", &n.to_string())]));
            self.write(second, &Vec::from_iter(all.map(|labels| (labels, second as f64))));
        }
    }

    /// Lets a server get ahead in steps that the leader sees.
    fn go_on_alone(&self, server: &str, seconds: Range<i64>) {
        for second in seconds.step_by(10) {
            self.scrape("m", server, second..second + 1);
            self.cluster.nodes[0].wait_heartbeats(3);
        }
    }

    fn wait_stored(&self, expected: &Stored) {
        wait_for("the expected samples", LIMIT, || {
            let form = [("query", "{cluster!=''}[1h]".to_owned()), ("dedup", "false".to_owned())];
            let headers = [("THANOS-TENANT", TENANT)];
            let answer = query::ask(self.node(0).at.http, "/api/v1/query", &form, &headers)?;
            let mut found = Stored::new();
            for series in answer.complete()?.series() {
                let [metric, server] = ["__name__", "__replica__"]
                    .map(|name| series.labels.get(name).cloned().unwrap_or_default());
                let seconds = series.points.iter().map(|(ms, _)| (ms - self.start_ms) / 1000);
                let seconds = Vec::from_iter(seconds);
                if *found.entry((metric, server)).or_insert(seconds.clone()) != seconds {
                    return Err(format!("{series:?} differs from the others of its metric"));
                }
            }
            if found == *expected { Ok(()) } else { Err(format!("{found:?}")) }
        });
    }

    fn count(&self, selector: &str, second: i64) -> usize {
        let time_ms = Some(self.start_ms + second * 1000);
        query::instant(self.node(0).at.http, selector, time_ms).expect("a response").series().len()
    }

    fn refusals(&self) -> String {
        let usage = tests::http::get(self.node(0).at.http, "/api/v1/granary/usage");
        usage.expect("a response").body
    }
}

#[test]
fn each_series_goes_on_with_the_standby_after_its_last_sample() {
    let mut site = Site::start(ClusterPlan::of(3).flag("--receive.replication-factor=2"), "");
    site.scrape("m", "a", 0..31);
    // The elected server has not delivered the last scrape of one metric, nor the end of another.
    site.scrape("lagging", "a", 0..21);
    site.write(0, &[(series_of("ended", "a", &[]), 1.0)]);
    site.scrape("outlived", "a", 0..11);
    site.write(8, &[(series_of("outlived", "b", &[("n", "0")]), f64::from_bits(STALE_NAN_BITS))]);
    site.scrape("m", "b", 1..32);
    site.scrape("lagging", "b", 6..27);
    let kept = site.write(5, &[(series_of("ended", "b", &[]), f64::from_bits(STALE_NAN_BITS))]);
    assert!(kept.header("X-Granary-Durable").unwrap().starts_with("copies=0"), "{kept:?}");
    let mut expected =
        stored(&[("m", "", &[0, 10, 20, 30]), ("lagging", "", &[0, 10, 20]), ("ended", "", &[0])]);
    expected.extend(stored(&[("outlived", "", &[0, 10])]));
    site.wait_stored(&expected);

    site.go_on_alone("b", 41..62);
    expected.extend(stored(&[
        ("m", "", &[0, 10, 20, 30, 41, 51, 61]),
        ("lagging", "", &[0, 10, 20, 26]),
    ]));
    site.wait_stored(&expected);
    assert_eq!((site.count("ended", 4), site.count("ended", 5)), (1, 0));
    assert_eq!((site.count("outlived", 10), site.count("outlived", 11)), (SERIES, SERIES - 1));

    // The terms outlast all processes, so the backlog of the first server mixes with nothing.
    site.cluster.nodes.iter_mut().for_each(Node::kill);
    site.cluster.nodes.iter_mut().for_each(Node::start);
    site.cluster.wait_ready();
    site.scrape("m", "a", 40..61);
    site.scrape("m", "b", 71..72);
    expected.extend(stored(&[("m", "", &[0, 10, 20, 30, 41, 51, 61, 71])]));
    site.wait_stored(&expected);
}

#[test]
fn a_twin_is_discarded_and_a_shard_is_stored() {
    let mut site = Site::start(ClusterPlan::of(1), "");
    site.scrape("m", "a", 0..1);
    site.scrape("m", "twin", 3..34);
    site.scrape("other", "shard", 5..36);
    site.scrape("m", "a", 10..121);
    let seconds = Vec::from_iter((0..121).step_by(10));
    let mut expected = stored(&[("m", "", &seconds), ("other", "shard", &[5, 15, 25, 35])]);
    site.wait_stored(&expected);
    assert!(site.refusals().contains("the elected server lacked"), "{}", site.refusals());

    // A node that stops checks what it keeps, and stores what the elected server has not passed.
    site.scrape("m", "twin", 113..124);
    site.scrape("third", "another", 117..118);
    site.cluster.nodes[0].terminate();
    // The elected server is alive, and repeats its last scrape until the node has stopped.
    let last = [(series_of("m", "a", &[("n", "0")]), vec![(site.start_ms + 120_000, 120.0)])];
    wait_for("the node to stop", LIMIT, || {
        let response = write::write(site.node(0).at.write, Some(TENANT), &last);
        response.map_or(Ok(()), |it| Err(it.body))
    });
    let node = &mut site.cluster.nodes[0];
    node.wait_end();
    node.start();
    node.wait_ready();
    expected.extend(stored(&[("third", "another", &[117]), ("m", "twin", &[123])]));
    site.wait_stored(&expected);
}

#[test]
fn a_gap_is_filled_from_a_request_with_many_samples_of_each_series() {
    let site = Site::start(ClusterPlan::of(1), "");
    let elected = Vec::from_iter((0..100).chain(200..400).step_by(10));
    for (server, seconds) in [("a", elected.clone()), ("b", (3..300).step_by(10).collect())] {
        let samples = Vec::from_iter(seconds.iter().map(|s| (site.start_ms + s * 1000, 1.0)));
        let all = [(series_of("m", server, &[]), samples)];
        wait_for("a write", LIMIT, || {
            let response = write::write(site.node(0).at.write, Some(TENANT), &all)?;
            response.is_success().then_some(()).ok_or(response.body)
        });
    }
    let standby = Vec::from_iter((3..300).step_by(10));
    site.wait_stored(&stored(&[("m", "", &elected), ("m", "b", &standby)]));
}

#[test]
fn the_standby_goes_on_without_delay_with_series_that_the_elected_server_has_lost() {
    let site = Site::start(ClusterPlan::of(1), "");
    // They are too few for the servers to count as different.
    let metrics = ["m1", "m2", "m3", "m4", "m5"];
    site.scrape("lost", "a", 0..11);
    metrics.iter().for_each(|metric| site.scrape(metric, "a", 0..121));
    for second in (3..124).step_by(10) {
        let all = metrics.iter().chain(&["lost"]).flat_map(|metric| {
            (0..SERIES).map(|n| (series_of(metric, "b", &[("n", &n.to_string())]), 1.0))
        });
        site.write(second, &Vec::from_iter(all));
    }
    let elected = Vec::from_iter((0..121).step_by(10));
    let mut expected = stored(&metrics.map(|metric| (metric, "", &elected[..])));
    let filled = Vec::from_iter((33..124).step_by(10));
    expected.extend(stored(&[("lost", "", &[0, 10]), ("lost", "b", &filled)]));
    site.wait_stored(&expected);
}

#[test]
fn one_version_shows_at_all_times_if_a_label_changes_while_the_elected_server_restarts() {
    let mut site = Site::start(ClusterPlan::of(1), "");
    // Nodes know the interval only of series with recent samples.
    site.start_ms += 13 * 60_000;
    let page = |server, version| {
        let info = series_of("info", server, &[("v", version)]);
        vec![(info, 1.0), (series_of("up", server, &[]), 1.0)]
    };
    // It misses the scrape at 40, and forgets the first version.
    for (second, version) in [(0, "1"), (10, "1"), (20, "1"), (30, "1"), (50, "2"), (60, "2")] {
        site.write(second, &page("a", version));
    }
    let marker = (series_of("info", "b", &[("v", "1")]), f64::from_bits(STALE_NAN_BITS));
    site.write(34, &[page("b", "2"), vec![marker]].concat());
    wait_for("the first version to end", LIMIT, || {
        let count = site.count("info", 60);
        if count == 1 { Ok(()) } else { Err(format!("{count} series")) }
    });
    assert_eq!([35, 49, 50].map(|second| site.count("info", second)), [1; 3]);
}

#[test]
fn a_failover_ends_a_series_that_only_the_failed_server_has_seen_and_no_other() {
    let mut site = Site::start(ClusterPlan::of(1), "");
    site.start_ms += 13 * 60_000;
    let marker = f64::from_bits(STALE_NAN_BITS);
    let scrape = |server, second, page: &[(&str, f64)]| {
        let all = page.iter().map(|(v, value)| (series_of("info", server, &[("v", v)]), *value));
        site.write(second, &Vec::from_iter(all.chain([(series_of("up", server, &[]), 1.0)])));
    };
    scrape("a", 0, &[("back", 1.0)]);
    scrape("a", 10, &[("back", 1.0)]);
    scrape("a", 20, &[("back", marker)]);
    scrape("a", 30, &[("back", 1.0), ("brief", 1.0), ("late", 1.0)]);
    // A rule has a schedule of its own.
    site.write(31, &[(series_of("info", "a", &[("v", "recorded")]), 1.0)]);
    site.scrape("m", "a", 36..37);
    scrape("b", 17, &[("back", 1.0)]);
    scrape("b", 27, &[("back", marker)]);
    scrape("b", 35, &[("back", 1.0), ("new", 1.0)]);
    site.go_on_alone("b", 45..76);
    wait_for("the orphan to end", LIMIT, || {
        let counts = [34, 35].map(|second| site.count("info{v='brief'}", second));
        if counts == [1, 0] { Ok(()) } else { Err(format!("{counts:?}")) }
    });
    // This part of the successor's scrape comes after the node has ended its series.
    site.write(35, &[(series_of("info", "b", &[("v", "late")]), 1.0)]);
    assert_eq!([31, 34, 35].map(|second| site.count("info", second)), [4; 3]);
}

#[test]
fn no_server_is_elected_until_all_nodes_have_the_setting() {
    let mut site = Site::start(ClusterPlan::of(3).flag("--receive.replication-factor=2"), "");
    let late = site.cluster.folder().join("late.yml");
    std::fs::write(&late, "write: {}").unwrap();
    let node = &mut site.cluster.nodes[2];
    node.kill();
    node.flags.retain(|flag| !flag.starts_with("--receive.limits-config-file"));
    node.flags.push(format!("--receive.limits-config-file={}", late.display()));
    node.start();
    site.cluster.wait_ready();
    site.cluster.nodes[0].wait_heartbeats(3);
    site.scrape("m", "a", 0..21);
    assert!(site.refusals().contains("different limits files"), "{}", site.refusals());

    std::fs::copy(site.limits.path().join("limits.yml"), late).unwrap();
    site.cluster.nodes[0].wait_heartbeats(6);
    site.scrape("m", "a", 30..51);
    site.wait_stored(&stored(&[("m", "a", &[0, 10, 20]), ("m", "", &[30, 40, 50])]));
}

#[test]
fn beyond_a_limit_both_servers_are_stored() {
    let plan = ClusterPlan::of(1).flag("--receive.standby-bytes-max=1KiB");
    let site = Site::start(plan, "ha_max_clusters: 1");
    site.scrape("m", "a", 0..1);
    let large = (0..500).map(|n| (series_of("m", "b", &[("n", &n.to_string())]), 1.0));
    site.write(1, &Vec::from_iter(large));
    let second_pair =
        |server| labels(&[("__name__", "us"), ("cluster", "us"), ("__replica__", server)]);
    site.write(2, &[(second_pair("a"), 1.0), (second_pair("b"), 1.0)]);
    site.wait_stored(&stored(&[
        ("m", "", &[0]),
        ("m", "b", &[1]),
        ("us", "a", &[2]),
        ("us", "b", &[2]),
    ]));
    let refusals = site.refusals();
    assert!(refusals.contains("--receive.standby-bytes-max"), "{refusals}");
    assert!(refusals.contains("(ha_max_clusters)"), "{refusals}");
}

#[test]
fn a_request_of_version_2_may_mix_servers_tenants_and_other_series() {
    let plan = ClusterPlan::of(1).flag("--receive.split-tenant-label-name=team");
    let site = Site::start(plan, "metric_relabel_configs: [{action: labeldrop, regex: noise}]");
    site.scrape("m", "a", 0..1);
    let at = Times::at(site.start_ms + 5_000);
    let histogram = FlatHistogram { count: 1.0, positive: vec![(1, 1.0)], ..Default::default() };
    let trace = labels(&[("trace_id", "f00")]);
    let exemplars = &[Exemplar { timestamp_ms: at.time_ms, value: 0.5, labels: trace }];
    let own = [("team", TENANT), ("noise", "x")];
    let delta = [own[0], ("__temporality__", "delta")];
    let mut request = RequestWriter::default();
    let rich = Series { histograms: &[(at, histogram)], exemplars, ..Series::default() };
    request.series(&series_of("rich", "b", &own), rich);
    for labels in [
        series_of("elected", "a", &own),
        series_of("delta", "b", &delta),
        labels(&[("__name__", "unpaired"), ("cluster", "eu"), own[0]]),
        series_of("foreign", "b", &[("team", "blog")]),
    ] {
        request.series(&labels, Series { samples: &[(at, 1.0)], ..Series::default() });
    }
    let response = send(site.node(0), "gateway", &request);
    let counts = ["Samples", "Histograms", "Exemplars"]
        .map(|kind| response.header(&format!("X-Prometheus-Remote-Write-{kind}-Written")).unwrap());
    assert_eq!((response.status, counts), (204, ["4", "1", "1"]));
    let found = ["elected", "delta", "unpaired", "foreign", "rich"].map(|it| site.count(it, 5));
    assert_eq!(found, [1, 1, 1, 1, 0]);

    site.go_on_alone("b", 15..36);
    wait_for("the kept histogram", LIMIT, || {
        let count = site.count("histogram_count(rich{tenant_id='shop', noise=''}) == 1", 5);
        if count == 1 { Ok(()) } else { Err(format!("{count} series")) }
    });
    let form = [("query", "rich".to_owned())];
    let found = query::ask_by_get(site.node(0).at.http, "/api/v1/query_exemplars", &form, &[]);
    assert_eq!(found.unwrap().data[0]["exemplars"][0]["labels"]["trace_id"], "f00");
    assert_eq!(site.count("count_over_time(foreign{tenant_id='blog'}[1m]) == 1", 5), 1);
}
