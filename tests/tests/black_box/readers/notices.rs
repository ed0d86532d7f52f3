//! A result that may differ from that of the raw samples says so, wherever it was computed.

use tests::ClusterPlan;
use tests::clock::wait_for;
use tests::query::{self, Answer, seconds};

use super::{LIMIT, Node, adopt_thanos_bucket};

const DAY_MS: i64 = 86_400_000;

/// A graph of two days, in which `eu` has all resolutions and `us` only that of five minutes.
fn graph(node: &Node, region: &str, resolution: &str, is_partial: bool) -> Answer {
    let form = [
        ("query", format!("max(avg_over_time(node_load1{{prometheus={region:?}}}[47m]))")),
        ("start", seconds(20_704 * DAY_MS)),
        ("end", seconds(20_706 * DAY_MS - 1)),
        ("step", "6h".to_owned()),
        ("max_source_resolution", resolution.to_owned()),
        ("partial_response", is_partial.to_string()),
        ("stats", "true".to_owned()),
    ];
    wait_for("a graph", LIMIT, || {
        let answer = query::ask(node.at.http, "/api/v1/query_range", &form, &[])?;
        if answer.series().is_empty() { Err(format!("{answer:?}")) } else { Ok(answer) }
    })
}

#[test]
fn a_result_without_an_info_equals_that_of_the_raw_samples() {
    let plan = ClusterPlan::of(2).flag("--debug.split-queries").flag("--compact=off");
    let Some((cluster, address)) = adopt_thanos_bucket(plan) else { return };
    let global = ClusterPlan::of(1).flag(&format!("--endpoint=*={address}")).start();
    let global = &global.nodes[0];
    let raw = graph(&cluster.nodes[0], "eu", "0s", false);
    for node in &cluster.nodes {
        for (region, resolution, info) in [
            ("eu", "auto", "the result uses downsampled data"),
            ("us", "5m", "the result uses downsampled data"),
            ("us", "0s", "raw samples may be gone"),
        ] {
            let answer = graph(node, region, resolution, false).complete().unwrap();
            assert!(matches!(&answer.infos[..], [it] if it.starts_with(info)), "{answer:?}");
            assert!(answer.data["stats"]["notDistributed"].is_null(), "{answer:?}");
            assert_ne!(answer.series(), raw.series());
        }
    }
    // Other clusters are always asked for raw samples.
    for (node, resolution) in [(&cluster.nodes[1], "4m"), (global, "auto")] {
        let answer = graph(node, "eu", resolution, false);
        assert_eq!((answer.series(), answer.infos), (raw.series(), Vec::new()));
    }
    let answer = graph(global, "us", "auto", true);
    assert!(answer.infos.concat().contains("has sent downsampled data"), "{answer:?}");
}

#[test]
fn series_that_differ_only_in_a_label_of_the_migration_get_a_warning() {
    let Some((cluster, _)) = adopt_thanos_bucket(ClusterPlan::of(1)) else { return };
    let ask = |selector: &str| {
        let form = [("query", selector.to_owned()), ("time", seconds(20_705 * DAY_MS))];
        query::ask(cluster.nodes[0].at.http, "/api/v1/query", &form, &[]).unwrap()
    };
    let old = ask("node_load1{prometheus='eu'}").complete().unwrap().series().remove(0).labels;
    let kept = old.iter().filter(|(name, _)| name.as_str() == "job" || name.as_str() == "instance");
    let kept = String::from_iter(kept.map(|(name, value)| format!(",{name}={value:?}")));
    let time = seconds(20_705 * DAY_MS);
    let text = format!(
        "node_load1{{{}}} 1 {time}\nr{{tenant_id=\"infra\"}} 1 {time}\nr 1 {time}\n\
         s{{tenant_id=\"a\"}} 1 {time}\ns 1 {time}\n# EOF\n",
        &kept[1..]
    );
    let file = cluster.folder().join("new.om");
    std::fs::write(&file, text).unwrap();
    crate::import::import(cluster.folder(), &file, &["--tenant=infra"]).unwrap();
    for (selector, remedy) in
        [("node_load1{prometheus=~'eu|'}", "add prometheus to"), ("r", "adopt its blocks")]
    {
        wait_for(remedy, LIMIT, || {
            let answer = ask(selector);
            if answer.warnings.concat().contains(remedy) {
                Ok(())
            } else {
                Err(format!("{answer:?}"))
            }
        });
    }
    assert_eq!(ask("s").complete().unwrap().series().len(), 2);
}
