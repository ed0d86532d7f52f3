//! Retention rules hide old samples of some series at once, and erase them after the delete delay.

mod readers;

use std::fs;

use super::*;

/// The days for which each series is kept. The second rule spares the one series with a zero.
const DAYS: [i64; 4] = [7, 0, 30, 30];

fn set_rules(file: &Path, last_period: &str) {
    let rules = format!(
        "[{{selector: 'm{{series=\"0\"}}', period: 1w}}, \
         {{selector: '{{series=~\"0|1\"}}', period: 0d}}, {{selector: '{{}}', period: {last_period}}}]"
    );
    tests::tls::replace(file, &format!("retention: {{tenants: {{a: {{by_selector: {rules}}}}}}}"));
}

fn start(nodes: usize, file: &Path, change: impl Fn(&mut Vec<String>)) -> Cluster {
    tests::tls::replace(file, "retention: {}");
    let limits = format!("--receive.limits-config-file={}", file.display());
    let mut cluster = plan(nodes).flag(&limits).flag("--tsdb.retention=0d").make();
    for node in &mut cluster.nodes {
        node.flags.retain(|flag| !flag.starts_with("--delete-delay"));
        node.flags.push("--delete-delay=15s".to_owned());
        change(&mut node.flags);
        node.start();
    }
    cluster.wait_ready();
    cluster
}

impl History {
    fn of_last_days(tenant: &'static str, days: i64) -> History {
        // The cutoffs move at midnight.
        wait_for("the next day", 2 * LIMIT, || {
            Some(()).filter(|()| DAY_MS - now_ms() % DAY_MS > 300_000).ok_or("soon".to_owned())
        });
        let end_ms = (now_ms() / DAY_MS - 3) * DAY_MS;
        History { tenant, times_ms: end_ms - days * DAY_MS..end_ms }
    }

    fn kept(&self, series: i64, days: [i64; 4]) -> Vec<(i64, f64)> {
        let days = days[series as usize];
        let mut samples = self.samples(series);
        samples.retain(|(ms, _)| days == 0 || *ms >= (now_ms() / DAY_MS - days) * DAY_MS);
        samples
    }

    /// Whether the sum of all samples is that of the kept ones.
    fn has_sum(&self, node: &Node, resolution_ms: i64, days: [i64; 4]) -> Result<(), String> {
        let form = [
            ("query", format!("sum(sum_over_time(m{{tenant_id={:?}}}[70d]))", self.tenant)),
            ("max_source_resolution", format!("{}s", resolution_ms / 1000)),
        ];
        let found = wait_for("a complete response", LIMIT, || {
            let mut found = query::ask(node.at.http, "/api/v1/query", &form, &[])?;
            // The sum is compared with what a pending cutoff leaves.
            found.warnings.retain(|warning| !warning.starts_with("older samples are hidden"));
            found.complete()
        });
        let sum: f64 = (0..SERIES).flat_map(|it| self.kept(it, days)).map(|it| it.1).sum();
        let found = &found.series()[0].points[0].1;
        (*found == sum.to_string()).then_some(()).ok_or(format!("{found}, not {sum}"))
    }

    fn assert_kept(&self, node: &Node) {
        let found = points_of(&wait_for("a response", LIMIT, || self.ask(node, 0)?.complete()));
        let expected = (0..SERIES).map(|it| (it.to_string(), as_text(self.kept(it, DAYS))));
        assert!(found == expected.collect(), "the kept samples have changed");
    }

    /// Whether each block has only the series whose cutoff is not after it.
    fn is_erased_in(&self, folder: &Path) -> Result<(), String> {
        let mut found = self.blocks_in(folder);
        let has_blocks = !found.is_empty();
        found.retain(|block| {
            let age_ms = now_ms() / DAY_MS * DAY_MS - block.times().1;
            let kept = DAYS.iter().filter(|days| **days == 0 || age_ms < **days * DAY_MS).count();
            block.meta["stats"]["numSeries"].as_u64() > Some(kept as u64)
        });
        (has_blocks && found.is_empty()).then_some(()).ok_or(summary(&found))
    }
}

fn wait_status(node: &Node, text: &str) {
    wait_for(text, LIMIT, || {
        let status = node.status()?.to_string();
        status.contains(text).then_some(()).ok_or(status)
    });
}

#[test]
fn sums_over_60_days_stay_whole_through_a_typo_kills_and_a_restore() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("limits.yml");
    let history = History::of_last_days("a", 60);
    let mut cluster = start(3, &file, |flags| flags.push("--receive.replication-factor=2".into()));
    history.send(&cluster.nodes[0]);
    set_rules(&file, "3d");
    wait_for("the typo", LIMIT, || history.has_sum(&cluster.nodes[0], 0, [7, 0, 3, 3]));
    set_rules(&file, "30d");
    for node in &cluster.nodes {
        wait_for("the correction", LIMIT, || history.has_sum(node, 0, DAYS));
    }
    let mut kills = 0;
    wait_for("the rewrites", 2 * LIMIT, || {
        for (node, resolution_ms) in cluster.nodes.iter().zip(RESOLUTIONS_MS) {
            history.has_sum(node, resolution_ms, DAYS).unwrap();
        }
        if kills < 3 && cluster.nodes.iter().any(|it| it.log_text().contains("kind=erase")) {
            let node = &mut cluster.nodes[kills];
            node.kill();
            node.start();
            node.wait_ready();
            kills += 1;
        }
        tests::clock::pause(Duration::from_millis(500));
        let disks = cluster.nodes.iter().map(|node| node.data.join("blocks"));
        let mut used = disks.filter(|folder| !blocks(folder).is_empty()).chain([cluster.bucket()]);
        used.try_for_each(|folder| history.is_erased_in(&folder))
    });
    assert_eq!(kills, 3);
    history.assert_kept(&cluster.nodes[1]);
    assert_bucket_is_whole(&cluster);

    // The new nodes lack the rules, and blocks that reach across a cutoff still have its samples.
    let lost = cluster.nodes[0].status().unwrap()["cluster"]["id"].as_str().unwrap().to_owned();
    cluster.nodes.iter_mut().for_each(Node::kill);
    tests::tls::replace(&file, "retention: {}");
    cluster.nodes.iter().for_each(|node| fs::remove_dir_all(&node.data).unwrap());
    cluster.nodes.iter_mut().for_each(Node::start);
    for command in
        [&["cluster", "restore", &lost, "--force"][..], &["ring", "accept-loss", "default"]]
    {
        wait_for("a command", LIMIT, || {
            let output = cluster.nodes[0].ask(command);
            output.status.success().then_some(()).ok_or(format!("{output:?}"))
        });
        cluster.wait_ready();
    }
    history.assert_kept(&cluster.nodes[2]);
    history.has_sum(&cluster.nodes[1], RESOLUTIONS_MS[2], DAYS).unwrap();
}

#[test]
fn a_node_without_a_bucket_erases_only_one_tenants_series_and_not_while_its_file_is_invalid() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("limits.yml");
    let [history, other] = ["a", "b"].map(|tenant| History::of_last_days(tenant, 8));
    let cluster = start(1, &file, |flags| flags.retain(|flag| !flag.starts_with("--objstore")));
    let node = &cluster.nodes[0];
    history.send(node);
    other.send(node);
    set_rules(&file, "3d");
    wait_status(node, "after 3d");
    let applied = node.ask(&["retention", "apply", "--dry-run"]);
    assert!(String::from_utf8_lossy(&applied.stdout).contains("not end that wait"), "{applied:?}");
    set_rules(&file, "30m");
    history.has_sum(node, 0, [7, 0, 3, 3]).unwrap();
    tests::clock::pause(Duration::from_secs(17));
    let metrics = tests::http::get(node.at.http, "/metrics").unwrap().body;
    assert!(metrics.contains("\ngranary_retention_rules_pending 1\n"));
    set_rules(&file, "30d");
    wait_status(node, "after 30d");
    wait_status(node, "matches no series of the last hour");
    wait_for("the rewrites", LIMIT, || history.is_erased_in(&node.data.join("blocks")));
    history.assert_kept(node);
    other.assert_raw_answer(node);
}
