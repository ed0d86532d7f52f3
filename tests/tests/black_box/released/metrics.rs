//! Metrics of releases are still there, and `docs/metrics.md` names all of today's.

use tests::clock::{now_ms, wait_for};
use tests::parts::repository;
use tests::tls::Ca;
use tests::{Cluster, ClusterPlan, Node, http, query, sources, write};

use super::{LIMIT, assert_none, is_removed, read};

const HOUR_MS: i64 = 3_600_000;

/// Some metrics need a second copy, certificates or limits.
fn start_cluster() -> Cluster {
    let mut cluster = ClusterPlan::of(2)
        .flag("--tsdb.window-grace=2s")
        .flag("--tsdb.late-part-interval=1s")
        .flag("--query.enforce-tenancy")
        .make();
    Ca::create(cluster.folder()).sign("granary.example").save(cluster.folder(), "node");
    let limits = "read: {tenants: {a: {max_query_cores: 1}}}";
    std::fs::write(cluster.folder().join("limits.yml"), limits).expect("it is writable");
    let folder = cluster.folder().display().to_string();
    for node in &mut cluster.nodes {
        node.flags.retain(|flag| !flag.starts_with("--cluster.secret-file"));
        node.flags.extend([
            format!("--grpc-server-tls-cert={folder}/node.crt"),
            format!("--grpc-server-tls-key={folder}/node.key"),
            format!("--grpc-server-tls-client-ca={folder}/ca.crt"),
            "--remote-write.client-server-name=granary.example".to_owned(),
            format!("--receive.limits-config-file={folder}/limits.yml"),
        ]);
        node.start();
    }
    cluster.wait_ready();
    cluster
}

/// A metric with labels appears with its first event. So this causes a rejection, an upload, a
/// write and queries before it reads the page.
fn scrape_after_work(node: &Node) -> Result<String, String> {
    for age_ms in [1000 * HOUR_MS, 4 * HOUR_MS, 0] {
        let series = [(write::labels(&[("__name__", "up")]), vec![(now_ms() - age_ms, 1.0)])];
        write::write(node.at.write, Some("a"), &series)?;
    }
    let form = [("query", "sum_over_time(up[1h:1s])".to_owned())];
    query::ask(node.at.http, "/api/v1/query", &form, &[(write::TENANT_HEADER, "a")])?;
    let range = "/api/v1/query_range?query=up&start=0&end=60&step=60";
    query::ask(node.at.http, range, &[], &[(write::TENANT_HEADER, "a")])?;
    Ok(http::get(node.at.http, "/metrics")?.body)
}

/// Whether the page has a series with the name and the labels of a line of `metrics.txt`.
fn shows(page: &str, metric: &str) -> bool {
    let wanted: Vec<&str> = metric.split(' ').collect();
    page.lines().any(|line| {
        let words: Vec<&str> = line.split(['{', '=', ',', ' ']).collect();
        words[0] == wanted[0] && wanted.iter().all(|word| words.contains(word))
    })
}

/// The names on a page as a query has them; that of a histogram without its three endings.
fn names_on(page: &str) -> Vec<String> {
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    types
        .map(|(name, kind)| name.to_owned() + if kind == "counter" { "_total" } else { "" })
        .collect()
}

/// The names in the source, which may lack their unit and `_total`.
fn declared_names() -> Vec<String> {
    let mut names = Vec::new();
    for source in
        sources::files(&[".rs"]).iter().filter(|s| s.path.starts_with("node/telemetry/src/metrics"))
    {
        let texts = source.product_lines().flat_map(|(_, line)| line.split('"'));
        names.extend(texts.filter(|text| text.starts_with("granary_")).map(str::to_owned));
    }
    assert!(!names.is_empty(), "the metrics have moved");
    names
}

#[test]
fn every_released_metric_is_served_and_every_metric_is_documented() {
    let released = read(&repository().join("tests/released/metrics.txt"));
    let cluster = start_cluster();
    let page = wait_for("all released metrics", LIMIT, || {
        let page = scrape_after_work(&cluster.nodes[0])?;
        let gone =
            Vec::from_iter(released.lines().filter(|it| !shows(&page, it) && !is_removed(it)));
        if gone.is_empty() { Ok(page) } else { Err(format!("these are gone: {gone:?}")) }
    });

    let document = read(&repository().join("docs/metrics.md"));
    let mut missing = names_on(&page);
    missing.retain(|name| !document.contains(&format!("`{name}`")));
    // This cluster may have had no event for a new metric.
    missing.extend(declared_names().into_iter().filter(|n| !document.contains(&format!("`{n}"))));
    assert_none("metrics that docs/metrics.md lacks", &missing);
}
