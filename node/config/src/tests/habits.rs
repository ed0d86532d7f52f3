//! Settings as people write them who come from Thanos or use Helm.

use super::*;

#[test]
fn the_file_keeps_text_as_it_was_typed() {
    let config = file(
        "\u{feff}node.name: &name 2024.10\r\nnode.zone: no\r\nhashring: *name\r\n\
         receive.default-tenant-id: 01\r\nquery.replica-label: on\r\n\
         query.max-samples: 1e+07\r\n<<: {query.partial-response: no}\r\n---\r\n",
    );
    let config = config.expect("valid");
    assert_eq!([config.node_name, config.node_zone, config.hashring], ["2024.10", "no", "2024.10"]);
    assert_eq!(config.receive.default_tenant.as_str(), "01");
    assert_eq!(config.query.replica_labels, ["on"]);
    assert_eq!((config.query.samples_max, config.query.partial_response), (10_000_000, false));
}

#[test]
fn all_unknown_keys_are_named_at_once() {
    let error = message(file("data-dir: /a\nstore: [a, b]\ntsdb.retnetion: 1d\n"));
    for part in ["3 keys", "use --tsdb.path", "use --endpoint", "mean tsdb.retention?"] {
        assert!(error.contains(part), "{part}: {error}");
    }
    let error = message(environment(&[("GRANARY_RECEIVE_LOCAL_ENDPOINT", "a")]));
    assert!(error.contains("use --cluster.advertise-address"), "{error}");
}

#[test]
fn zero_and_empty_values_turn_things_off() {
    let config =
        flags(&[("tsdb.retention", "0d"), ("store.disk-cache-bytes", "0")]).expect("valid");
    assert_eq!((config.tsdb.retention, config.store.disk_cache_bytes), (Duration::ZERO, 0));
    let empty = flags(&[("http.config", ""), ("grpc-server-tls-cert", "")]);
    assert_eq!(empty.expect("valid"), flags(&[]).expect("valid"));
}

#[test]
fn labels_that_thanos_would_show_get_a_warning() {
    let labels = ("label", "receive=true,replica=host-7,receive_replica=a");
    let warnings = flags(&[labels]).expect("valid").warnings();
    assert!(warnings[0].starts_with("--label receive=\"true\" is only"), "{warnings:?}");
    assert!(warnings[0].contains("--query.external-labels"), "{warnings:?}");
    for given in [
        [labels, ("query.external-labels", "true")],
        [("label", "pod=a"), ("query.replica-label", "pod")],
    ] {
        assert_eq!(flags(&given).expect("valid").warnings(), Vec::<String>::new());
    }
}

#[test]
fn writes_too_large_for_other_nodes_get_a_warning() {
    let large = ("receive.decoded-bytes-max", "128MiB");
    assert!(flags(&[large]).expect("valid").warnings().is_empty(), "the node is alone");
    let warnings = flags(&[large, SECRET]).expect("valid").warnings();
    assert!(warnings[0].ends_with("lower it to 64MiB"), "{warnings:?}");
}

#[test]
fn users_of_mimir_are_told_to_choose_their_otlp_names() {
    let mut config = Config { accepts_mimir: true, ..Config::default() };
    assert!(config.warnings()[0].contains("--receive.otlp-config-file"));
    config.receive.otlp_file = "otlp.yml".into();
    assert_eq!(config.warnings(), Vec::<String>::new());
}

#[test]
fn a_store_api_without_a_label_gets_a_warning() {
    let mut config = flags(&[("thanos.address", "127.0.0.1:1")]).expect("valid");
    assert!(config.warnings()[0].contains("--thanos.label"));
    config.thanos_labels.insert("store".to_owned(), "granary".to_owned());
    assert_eq!(config.warnings(), Vec::<String>::new());
}
