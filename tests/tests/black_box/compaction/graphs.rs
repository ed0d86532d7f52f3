//! Graphs of downsampled data are close to those of the raw samples, and say that they may differ.

mod scrapes;

use std::collections::BTreeSet;

use proto::remote_write::v2::RequestWriter;
use serde_json::json;

use super::*;
use scrapes::{GAP, MINUTE_MS, MINUTES, counters, draw};

const WRITABLE: &str = "a temporary directory is writable";
/// All have the same samples, and differ in what has expired. The last has one day of 1-hour
/// windows, and then one of raw samples.
const TENANTS: [&str; 4] = ["all", "5m", "1h", "mixed"];
const SOURCES: [&str; 2] = ["one", "pair"];
/// `$` stands for the matchers and the range.
const RATES: [&str; 9] = [
    "rate(requests_total$)",
    "sum(rate(pod_cpu_total$))",
    "histogram_quantile(0.9, rate(classic_bucket$))",
    "histogram_quantile(0.9, rate(native$))",
    "histogram_count(rate(native$))",
    "delta(disk_bytes$)",
    "rate(deltas$)",
    "increase(cron_total$)",
    "increase(batch_total$)",
];

/// A range query, with its times in minutes since the first sample.
#[derive(Clone, Copy, Debug)]
struct Graph<'g> {
    query: &'g str,
    tenant: &'g str,
    source: &'g str,
    resolution: &'g str,
    range: i64,
    first: i64,
    last: i64,
    step: i64,
}

impl<'g> Graph<'g> {
    /// Adjoining ranges over all raw samples.
    fn bars(query: &'g str, source: &'g str, range: i64) -> Graph<'g> {
        let tenant = TENANTS[0];
        Graph {
            query,
            tenant,
            source,
            resolution: "0s",
            range,
            first: range,
            last: MINUTES,
            step: range,
        }
    }
}

/// By labels and minute.
type Values = BTreeMap<(String, i64), f64>;

struct Site {
    cluster: Cluster,
    start_ms: i64,
}

impl Site {
    fn start() -> Site {
        let mut cluster =
            plan(2).flag("--receive.replication-factor=1").flag("--tsdb.retention=1d").make();
        cluster.nodes[1].flags.push("--debug.split-queries".to_owned());
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.wait_ready();
        // The two days never become one block.
        let history = History::new(TENANTS[0], 3, 1);
        let start_ms = history.times_ms.start - DAY_MS;
        let mut request = RequestWriter::default();
        let samples: usize = counters().iter().map(|it| it.write(start_ms, &mut request)).sum();
        let response = crate::remote_write::send(&cluster.nodes[0], history.tenant, &request);
        assert!(response.is_success(), "{response:?}");
        let found = wait_for("both days in each resolution", LIMIT, || {
            let mut found = history.blocks_in(&cluster.bucket());
            found.retain(|block| block.is_result() && !block.is_marked());
            let sources = found.iter().map(|it| it.meta["compaction"]["sources"].to_string());
            let is_final = found.len() == 6
                && BTreeSet::from_iter(sources).len() == 2
                && raw_samples(&found) == samples as u64;
            if is_final { Ok(found) } else { Err(summary(&found)) }
        });
        let site = Site { cluster, start_ms };
        for block in &found {
            let is_coarse = block.resolution_ms() == RESOLUTIONS_MS[2];
            if block.resolution_ms() > 0 {
                site.copy(block, if is_coarse { 2 } else { 1 });
            }
            if is_coarse || block.times().0 >= history.times_ms.start {
                site.copy(block, 3);
            }
        }
        compact_now(&site.cluster);
        let whole = format!("count_over_time(disk_bytes{{source='one'}}[2d]) == {}", 2 * MINUTES);
        for node in &site.cluster.nodes {
            wait_for("the copies to be listed", LIMIT, || {
                let answer = query::instant(node.at.http, &whole, Some(start_ms + 2 * DAY_MS))?;
                (answer.series().len() == TENANTS.len()).then_some(()).ok_or(format!("{answer:?}"))
            });
        }
        site
    }

    /// Copies a block to the tenant with this index.
    fn copy(&self, block: &Block, tenant: usize) {
        let ulid = format!("01HZ{tenant}00000{}", &block.ulid[10..]);
        let mut meta = block.meta.clone();
        meta["ulid"] = json!(ulid);
        meta["compaction"]["sources"] = json!([format!("01HY{tenant}{:021}", block.times().0)]);
        meta["thanos"]["labels"]["tenant_id"] = json!(TENANTS[tenant]);
        let folder = self.cluster.folder().join(&ulid);
        std::fs::create_dir_all(folder.join("chunks")).expect(WRITABLE);
        for file in ["index", "chunks/000001"] {
            std::fs::copy(block.folder.join(file), folder.join(file)).expect(WRITABLE);
        }
        std::fs::write(folder.join("meta.json"), meta.to_string()).expect(WRITABLE);
        std::fs::rename(folder, self.cluster.bucket().join(ulid)).expect(WRITABLE);
    }

    fn ask(&self, node: usize, graph: Graph<'_>) -> Answer {
        let Graph { tenant, source, range, .. } = graph;
        let selector = format!("{{tenant_id={tenant:?},source={source:?}}}[{range}m]");
        let form = [
            ("query", graph.query.replace('$', &selector)),
            ("start", seconds(self.start_ms + graph.first * MINUTE_MS)),
            ("end", seconds(self.start_ms + graph.last * MINUTE_MS)),
            ("step", format!("{}m", graph.step)),
            ("max_source_resolution", graph.resolution.to_owned()),
            ("partial_response", "true".to_owned()),
        ];
        let address = self.cluster.nodes[node].at.http;
        wait_for("a response that lacks no data", LIMIT, || {
            let answer = query::ask(address, "/api/v1/query_range", &form, &[])?;
            let warnings = answer.warnings.concat();
            if warnings.contains("may be incomplete") { Err(warnings) } else { Ok(answer) }
        })
    }

    fn values(&self, graph: Graph<'_>) -> Values {
        self.values_of(&self.ask(0, graph).complete().expect("no warning"))
    }

    fn values_of(&self, answer: &Answer) -> Values {
        let mut values = Values::new();
        for mut series in answer.series() {
            series.labels.remove("tenant_id");
            let labels = format!("{:?}", series.labels);
            for (time_ms, value) in series.points {
                let minute = (time_ms - self.start_ms) / MINUTE_MS;
                values.insert((labels.clone(), minute), value.parse().expect("a float"));
            }
        }
        values
    }
}

/// The summed absolute differences over the summed true values. A missing point counts as zero.
fn error(found: &Values, truth: &Values) -> f64 {
    let keys = BTreeSet::from_iter(found.keys().chain(truth.keys())).into_iter();
    let differences = keys.map(|at| found.get(at).unwrap_or(&0.0) - truth.get(at).unwrap_or(&0.0));
    differences.map(f64::abs).sum::<f64>() / truth.values().sum::<f64>()
}

/// Starting the site takes most of the time, so all checks share it.
#[test]
fn downsampled_graphs_are_close_to_raw_ones_and_have_a_note() {
    let site = Site::start();
    let mut wrong = Vec::new();
    for source in SOURCES {
        check_rates(&site, source, &mut wrong);
        check_bars(&site, source, &mut wrong);
        check_pieces(&site, source, &mut wrong);
        check_gaps(&site, source, &mut wrong);
    }
    check_short_ranges(&site, &mut wrong);
    check_notes(&site, &mut wrong);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn check_rates(site: &Site, source: &str, wrong: &mut Vec<String>) {
    for query in RATES {
        let has_bursts = query.starts_with("increase");
        let shapes: &[(i64, i64)] =
            if has_bursts { &[(32, 30), (60, 60), (1_440, 1_440)] } else { &[(5, 20), (62, 60)] };
        for &(range, step) in shapes {
            let raw = Graph { first: step, step, ..Graph::bars(query, source, range) };
            let truth = site.values(raw);
            for tenant in &TENANTS[1..] {
                let error = error(&site.values(Graph { tenant, ..raw }), &truth);
                // An hour's window does not show when a burst happened.
                let is_too_coarse = *tenant != "5m" && range < 60 && has_bursts;
                if error.is_nan() || error > 0.1 && !is_too_coarse {
                    wrong.push(format!("{raw:?} is off by {error:.3} at {tenant}"));
                }
            }
        }
    }
}

fn check_bars(site: &Site, source: &str, wrong: &mut Vec<String>) {
    let mut totals: BTreeMap<&str, f64> = BTreeMap::new();
    counters().iter().for_each(|it| *totals.entry(it.name).or_default() += it.total());
    for (name, total) in totals {
        let count = if name == "native" { "histogram_count" } else { "" };
        let query = format!("sum({count}(increase({name}$)))");
        for tenant in &TENANTS[1..] {
            for range in [60, 1_440] {
                let graph = Graph { tenant, ..Graph::bars(&query, source, range) };
                let sum: f64 = site.values(graph).values().sum();
                if (sum / total - 1.0).abs() > 0.01 {
                    wrong.push(format!("{graph:?} adds up to {sum}, not {total}"));
                }
            }
        }
    }
}

/// A step has the same value in a whole query, in one that is distributed in pieces, and alone.
fn check_pieces(site: &Site, source: &str, wrong: &mut Vec<String>) {
    for (seed, query) in (0..).zip(RATES) {
        for tenant in &TENANTS[1..3] {
            let graph = Graph { tenant, step: 37, ..Graph::bars(query, source, 11) };
            let whole = site.values(graph);
            let minute = graph.first + draw(seed, 77) * graph.step;
            let mut patched = whole.clone();
            patched.retain(|at, _| at.1 != minute);
            patched.extend(site.values(Graph { first: minute, last: minute, ..graph }));
            let errors =
                [site.values_of(&site.ask(1, graph)), patched].map(|it| error(&it, &whole));
            // Which server of a pair is followed depends on the start of the read.
            let error_max = if source == "pair" { 0.02 } else { 1e-9 };
            if errors.iter().any(|error| *error > error_max) {
                wrong.push(format!("{graph:?} differs by {errors:?} in pieces and at {minute}"));
            }
        }
    }
}

/// A rate is there while the series is scraped, give or take the step at each end.
fn check_gaps(site: &Site, source: &str, wrong: &mut Vec<String>) {
    for query in ["rate(requests_total$)", "rate(pod_cpu_total$)"] {
        let raw = Graph { last: GAP.end + 200, ..Graph::bars(query, source, 2) };
        let truth = site.values(raw);
        for tenant in &TENANTS[1..3] {
            let found = site.values(Graph { tenant, ..raw });
            let missing = truth.keys().find(|at| !found.contains_key(*at));
            let invented = found.keys().find(|(labels, minute)| {
                truth.range((labels.clone(), minute - 2)..=(labels.clone(), minute + 2)).count()
                    == 0
            });
            if missing.or(invented).is_some() {
                wrong.push(format!("{raw:?} at {tenant} lacks {missing:?}, invents {invented:?}"));
            }
        }
    }
}

fn check_short_ranges(site: &Site, wrong: &mut Vec<String>) {
    for (query, range, warns) in [
        ("irate(requests_total$)", 5, true),
        ("max_over_time(disk_bytes$)", 30, true),
        ("max_over_time(disk_bytes$)", 60, false),
        ("deriv(disk_bytes$)", 60, true),
        ("deriv(disk_bytes$)", 120, false),
    ] {
        let answer = site.ask(0, Graph { tenant: "1h", ..Graph::bars(query, "one", range) });
        if answer.warnings.is_empty() == warns {
            wrong.push(format!("{query} over {range}m has the warnings {:?}", answer.warnings));
        }
    }
}

fn pick<T: Copy>(seed: i64, all: &[T]) -> T {
    all[draw(seed, all.len() as i64) as usize]
}

/// A response that does not mention its resolution equals the raw result.
fn check_notes(site: &Site, wrong: &mut Vec<String>) {
    let others = [
        "irate(requests_total$)",
        "resets(requests_total$)",
        "count_over_time(pod_cpu_total$)",
        "quantile_over_time(0.9, disk_bytes$)",
        "max_over_time(sum(rate(pod_cpu_total$))[1h:10m])",
        "absent_over_time(pod_cpu_total$)",
    ];
    let queries = [&RATES[..], &others].concat();
    let mut compared = 0;
    for seed in (0..1_500).step_by(10) {
        let range = pick(seed, &[2, 5, 16, 60, 200]);
        let step = pick(seed + 1, &[1, 30, 300]);
        let first = draw(seed + 2, MINUTES);
        let last = first + step * draw(seed + 3, 6);
        let bars = Graph::bars(pick(seed + 4, &queries), pick(seed + 5, &SOURCES), range);
        let raw = Graph { first, last, step, ..bars };
        let resolution = pick(seed + 6, &["0s", "auto", "5m", "1h"]);
        let graph =
            Graph { tenant: pick(seed + 7, &["all", "all", "mixed", "1h"]), resolution, ..raw };
        let node = pick(seed + 8, &[0, 1]);
        let answer = site.ask(node, graph);
        let mut notes = answer.infos.iter().chain(&answer.warnings);
        if notes.any(|note| note.contains("resolution") || note.contains("downsampled")) {
            continue;
        }
        compared += 1;
        if site.values_of(&answer) != site.values_of(&site.ask(node, raw)) {
            wrong.push(format!("seed {seed}: {graph:?} has no note, and differs from raw"));
        }
    }
    assert!(compared > 25, "only {compared} responses had no note");
}
