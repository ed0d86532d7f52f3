//! Limits files as people write them.

use super::*;

fn of(table: &Table, tenant: &str) -> TenantLimits {
    let tenant = TenantName::new(tenant).unwrap();
    *table.writes.of(&tenant)
}

#[test]
fn a_tenant_has_its_own_limits_and_else_the_default_ones() {
    let table = parse(
        "write:\n  global: {max_concurrency: 30, max_tenants: 5}\n  \
         default: {head_series_limit: 1000, request: {samples_limit: 50}}\n  \
         tenants:\n    a: {head_series_limit: 0, request: {series_limit: 7}}\n    \
         b: {max_label_names_per_series: 30, ingestion_rate: 100}\n"
            .to_owned(),
    );
    let table = table.unwrap();
    assert_eq!((of(&table, "x").series_max, of(&table, "x").request_samples_max), (1000, 50));
    let a = of(&table, "a");
    assert_eq!((a.series_max, a.request_series_max, a.request_samples_max), (u64::MAX, 7, 50));
    let b = of(&table, "b");
    assert_eq!((b.labels.names_max, b.rate_max, b.burst_samples()), (30, 100, 2_000));
    assert_eq!(table.max_tenants, Some(5));
    assert_eq!(Limits::default().tenants_max(), TENANTS_MAX);
    assert_eq!(of(&parse("write: {}".to_owned()).unwrap(), "x"), TenantLimits::default());
}

#[test]
fn files_of_thanos_mean_the_same() {
    let text = "\u{feff}write:\r\n  global:\r\n  default:\r\n    request:\r\n      \
                size_bytes_limit: 1e+07\r\n  tenants:\r\n    \
                01: &small {head_series_limit: 1_000, request: }\r\n    \
                1: {<<: *small, head_series_limit: 2.5e3}\r\n    \
                no: {<<: *small, ingestion_rate: 5}\r\n    2024.10: *small\r\n    idle:\r\n\
                read:\r\n  default: {max_fetched_chunk_bytes_per_query: 1e+09}\r\n---\r\n";
    let table = parse(text.to_owned()).unwrap();
    let series = ["01", "1", "no", "2024.10", "2024.1", "idle"].map(|t| of(&table, t).series_max);
    assert_eq!(series, [1000, 2500, 1000, 1000, u64::MAX, u64::MAX]);
    assert_eq!(of(&table, "no").rate_max, 5);
    assert_eq!(of(&table, "01").request_bytes_max, 10_000_000);
    assert_eq!(table.reads.default.0.max_fetched_chunk_bytes_per_query, Some(1_000_000_000));
    for text in ["write:", "write:\n  tenants:\n", "read:\n  tenants:\n  default:", "# none"] {
        assert_eq!(of(&parse(text.to_owned()).unwrap(), "a"), TenantLimits::default(), "{text}");
    }
}

#[test]
fn a_tenant_may_override_start_timestamps() {
    let tenants = "tenants: {a: {start_timestamps: off}, b: {}}";
    for (default, inherited) in [("{}", None), ("{start_timestamps: yes}", Some(true))] {
        let limits = Limits::fixed(&format!("write: {{default: {default}, {tenants}}}")).unwrap();
        let found = ["a", "b", "c"].map(|t| limits.of(&TenantName::new(t).unwrap()));
        assert_eq!(found.map(|of| of.start_timestamps), [Some(false), inherited, inherited]);
    }
}

#[test]
fn a_shard_size_of_zero_means_all_nodes() {
    let tenants = "{a: {ingestion_tenant_shard_size: 6}, b: {ingestion_tenant_shard_size: 0}}";
    let limits = Limits::fixed(&format!("write: {{tenants: {tenants}}}")).unwrap();
    let expected = [("a".to_owned(), 6), ("b".to_owned(), usize::MAX)];
    assert_eq!(limits.shard_sizes(), (None, expected.into()));
}

#[test]
fn all_tenants_may_share_an_anchor() {
    let mut text = "write:\n  default: &d {head_series_limit: 7}\n  tenants:\n".to_owned();
    for tenant in 0..TENANTS_MAX {
        let entry = if tenant % 2 == 0 { "*d" } else { "{<<: *d}" };
        text += &format!("    t{tenant}: {entry}\n");
    }
    assert_eq!(parse(text).unwrap().writes.tenants.len(), TENANTS_MAX);
}

#[test]
fn an_empty_file_lifts_no_limit() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("limits.yml");
    std::fs::write(&path, "\n").unwrap();
    let limits = Limits::open(&path).unwrap();
    std::fs::write(&path, "write: {default: {head_series_limit: 7}}").unwrap();
    assert_eq!(limits.reload(), Ok(true));
    let tenant = TenantName::new("a").unwrap();
    for text in ["", "\n"] {
        std::fs::write(&path, text).unwrap();
        assert!(limits.reload().unwrap_err().contains("empty"));
        assert_eq!(limits.of(&tenant).series_max, 7);
    }
    std::fs::write(&path, "write: {}").unwrap();
    assert_eq!(limits.reload(), Ok(true));
    assert_eq!(limits.of(&tenant), TenantLimits::default());
}

#[test]
fn limits_on_queries_are_a_section_of_their_own() {
    let limits = Limits::fixed(
        "read:\n  default: {max_concurrent_queries: 4}\n  \
         tenants: {a: {max_fetched_chunk_bytes_per_query: 1000}}\n",
    );
    let limits = limits.unwrap();
    for (tenant, bytes) in [("a", Some(1000)), ("b", None)] {
        let found = limits.of_queries(&TenantName::new(tenant).unwrap());
        assert_eq!(found.max_concurrent_queries, Some(4));
        assert_eq!(found.max_fetched_chunk_bytes_per_query, bytes);
    }
}

#[test]
fn unknown_keys_and_tenants_are_named() {
    for (text, part) in [
        ("write: {default: {ingestion_rat: 5}}", "ingestion_rat"),
        ("read: {default: {max_query_cores: -1}}", "give 0.01 to 10000"),
        ("write: {tenants: {a/b: {}}}", "a/b"),
        ("read: {tenants: {a/b: {}}}", "a/b"),
        ("read: {default: {head_series_limit: 5}}", "head_series_limit"),
        ("write: {global: {max_tenant: 5}}", "max_tenant"),
        ("write: {tenants: {a: {metric_relabel_configs: [{}]}}}", "of a: step 1: its action needs"),
    ] {
        let error = parse(text.to_owned()).unwrap_err();
        assert!(error.contains(part), "{text}: {error}");
    }
}
