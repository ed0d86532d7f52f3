//! Documents and messages name only flags that exist.

use super::*;

/// The long flags in `text`, without their dashes.
fn flags(text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    for (at, _) in text.match_indices("--") {
        // After `#` comes the anchor of a link, which has no dots.
        let inner = text[..at].ends_with(|c: char| c.is_alphanumeric() || c == '-' || c == '#');
        let rest = &text[at + 2..];
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '.');
        let name = rest[..end.unwrap_or(rest.len())].trim_end_matches(['-', '.']);
        if !inner && name.starts_with(|c: char| c.is_ascii_lowercase()) {
            found.push(name);
        }
    }
    found
}

/// The flags that a source file defines for clap: by name, or by the field that takes the value.
fn defined_flags(text: &str) -> Vec<String> {
    let mut found = ids(text, ".long(\"");
    found.extend(ids(text, "long = \""));
    for rest in text.split("#[arg(long").skip(1).filter(|rest| !rest.starts_with(" =")) {
        let mut lines = rest.lines().map(|line| line.trim().trim_start_matches("pub "));
        let field = lines.find_map(|line| line.split_once(": ")).map(|(name, _)| name);
        found.extend(field.map(|name| name.replace('_', "-")));
    }
    found
}

#[test]
fn every_flag_that_is_named_exists() {
    // Of clap, cargo, curl, sha256sum, tar, perf, docker, kubectl, helm, our scripts, Prometheus
    // and Thanos.
    let others = "help long version release workspace features bin test data-urlencode call-graph \
        rounds web.enable-remote-write-receiver web.listen-address wait data-dir \
        debug.max-compaction-level deduplication.func deduplication.replica-label delete-delay \
        downsampling.disable retention.resolution-raw current namespace from-file previous patch \
        locked git lib api-versions force-conflicts install patch-file set show-only type \
        cascade overwrite replicas set-string take-ownership web.enable-admin-api \
        endpoint-strict endpoint-group-strict grpc-compression grpc-client-tls-secure \
        grpc-client-tls-ca grpc-client-tls-cert grpc-client-tls-key enable-feature \
        victoria-metrics prometheus thanos part set-file storage.tsdb.path diff \
        selector.relabel-config store.sd-files scrapes timings ignored on out hold short light \
        scrape.timestamp-tolerance victoria-metrics-cluster before \
        storage.tsdb.retention.time nodes nightly logs ignore-daemonsets for timeout \
        ignore-not-found reuse-values image custom path check ignore-missing strip-components \
        no-overwrite-dir restart stop-timeout";
    let mut known: Vec<String> = others.split_whitespace().map(str::to_owned).collect();
    let sources = files(&[""]);
    for source in &sources {
        if source.path == "docs/flags.md" {
            // A test of `node` compares this page with the table of settings.
            let names = source.text.lines().filter_map(|line| line.strip_prefix("### `--"));
            known.extend(names.map(|name| name.trim_end_matches('`').to_owned()));
        } else if ["node/", "simulation/src/"].iter().any(|p| source.path.starts_with(p)) {
            known.extend(defined_flags(&source.text));
        }
    }
    let mut wrong = Vec::new();
    for source in sources.iter().filter(|source| !source.is_test()) {
        let is_code = source.path.ends_with(".rs")
            && ["node/", "storage/", "cluster/", "query/"]
                .iter()
                .any(|p| source.path.starts_with(p));
        let is_text = source.path.starts_with("docs/") && source.path.ends_with(".md")
            || source.path.starts_with("deploy/") && source.path.contains('.')
            || source.path == "README.md";
        // This page lists the flags of Thanos. The table that it is made of is checked.
        if !is_code && !is_text || source.path == "docs/thanos-flags.md" {
            continue;
        }
        for (index, line) in source.text.lines().enumerate() {
            for name in flags(line) {
                // `--cluster` and `--receive.*` mean all flags that begin so.
                let group = format!("{name}.");
                if !known.iter().any(|flag| flag == name || flag.starts_with(&group)) {
                    wrong.push(format!("{}:{}: --{name}", source.path, index + 1));
                }
            }
        }
    }
    assert_none("flags that do not exist", wrong);
}
