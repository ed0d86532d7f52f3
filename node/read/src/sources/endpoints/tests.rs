//! The file, which stores a read needs, and what they may send. The black-box tests `endpoints`
//! have the stores that fail.

use std::path::Path;

use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use prost::Message;
use proto::thanos::series_response::Result as SeriesResult;
use proto::thanos::{self as pb, AggrChunk};
use proto::{Labels, Matcher, Regexes};
use storage::{Budget, PackedSeries, Selection};
use tenants::label_policy::matchers_of;

use super::announced::{Announced, Inner};
use super::calls::{StoreInfo, StoreInfoReply, TsdbInfo};
use super::file::{Owner, specs_of};
use super::matchers::KnownStore;
use super::responses::{COARSE_MS, FINE_MS, MessageKind, Unpacked, Unpacker};
use super::*;
use crate::context::{ReadError, TenantScope, TimeRange};

fn tenant(name: &str) -> TenantName {
    TenantName::new(name).expect("a valid name")
}

fn matchers(text: &str) -> Vec<Matcher> {
    matchers_of(text, &mut Regexes::default()).expect("a valid selector")
}

#[test]
fn the_file_of_thanos_is_read_with_its_defaults() {
    let text = "
default_client_config: {server_name: lb, bearer_token: t, compression: snappy}
endpoints:
- {address: 'dns:///a:1', group: true, strict: true, service_config: ''}
- {address: 'dns+b:1', tenants: [x, y], client_config: {server_name: b, bearer_token: u}}
";
    let specs = specs_of(text, &["t=c:1".to_owned(), "*=d:1".to_owned()], Path::new("")).unwrap();
    let shown = specs.iter().map(|it| {
        let token = it.authorization.as_ref().unwrap().to_str().unwrap();
        format!("{}={} {} {token}", it.owner, it.address, it.server_name.as_ref().unwrap())
    });
    let expected =
        ["=a:1 lb Bearer t", "[x, y]=dns+b:1 b Bearer u", "t=c:1 lb Bearer t", "*=d:1 lb Bearer t"];
    assert_eq!(Vec::from_iter(shown), expected);
}

#[test]
fn a_file_that_may_mean_something_else_is_refused() {
    for (text, error) in [
        ("", "it lists no endpoints"),
        ("- targets: ['a:1']", "--store.sd-files"),
        (r#"[{"targets": ["a:1"], "labels": {}}]"#, "--store.sd-files"),
        ("endpoints:", "it lists no endpoints"),
        ("endpoints: [{address: a}]", "must be HOST:PORT"),
        ("endpoints: [{address: 'a:1', tenant: }]", "tenant"),
        ("endpoints: [{address: 'a:1', tenants: }]", "tenants is empty"),
        ("endpoints: [{address: 'a:1', tenants: [team-*]}]", "exact names"),
        ("endpoints: [{address: 'a:1', tenant: a, tenants: [b]}]", "exclude each other"),
        ("endpoints: [{address: 'a:1', tennant: a}]", "unknown field"),
        ("endpoints: [{address: 'a:1', client_config: {tls_config: {ca_file: x}}}]", "/none/x"),
    ] {
        let found = specs_of(text, &[], Path::new("/none")).err().unwrap();
        assert!(found.contains(error), "{text}: {found}");
    }
}

fn selection(text: &str, start_ms: i64) -> Selection {
    let (tenants, matchers) = TenantScope::All.split("tenant_id", &matchers(text));
    Selection { tenants, matchers, start_ms, end_ms: start_ms + 10, ..Selection::default() }
}

#[test]
fn a_store_is_needed_only_if_it_may_have_the_series() {
    let label_sets = ["eu", "us"].map(|it| [("cluster".to_owned(), it.to_owned())].into()).into();
    let gateway = Announced { label_sets, start_ms: 100, end_ms: 200, ..Announced::default() };
    let querier = Announced { component: "query".to_owned(), ..gateway.clone() };
    for (announced, down_ms, text, start_ms, is_needed) in [
        (Some(&gateway), 0, "up{cluster='eu', tenant_id='a'}", 90, true),
        (Some(&gateway), 0, "up{cluster!='eu', job='x'}", 200, true),
        (Some(&gateway), 0, "up{cluster=~'asia|'}", 150, false),
        (Some(&gateway), 0, "up{tenant_id='b'}", 150, false),
        (Some(&gateway), 0, "up", 89, false),
        (Some(&gateway), 0, "up", 201, false),
        (Some(&gateway), 5, "up", 205, true),
        (Some(&querier), 0, "up{cluster='asia'}", 300, true),
        (None, 0, "up{cluster='asia'}", 0, true),
        (None, 0, "up{tenant_id='b'}", 0, false),
    ] {
        let owner = &Owner::One(tenant("a"));
        let known = KnownStore {
            owner,
            tenant: &tenant("a"),
            tenant_label: "tenant_id",
            announced,
            down_ms,
        };
        let found = known.selectors_for(&selection(text, start_ms));
        assert_eq!(!found.is_empty(), is_needed, "{text} at {start_ms}");
    }
}

fn lacks(announced: &Announced, selector: &str, time_ms: i64, deduplicates: bool) -> bool {
    let times = TimeRange { start_ms: time_ms, end_ms: time_ms };
    let labels = Vec::from_iter(deduplicates.then(|| "replica".to_owned()));
    announced.why_incomplete(&matchers(selector), times, &labels).is_some()
}

/// What a Thanos Query announces over gateways with these values of `replica` and these times.
fn over_gateways(min_time: i64, blocks: &[(&str, i64, i64)]) -> Announced {
    let infos = blocks.iter().map(|&(replica, min_time, max_time)| {
        let labels = vec![pb::Label { name: "replica".to_owned(), value: replica.to_owned() }];
        TsdbInfo { labels: Some(pb::ZLabelSet { labels }), min_time, max_time }
    });
    let store = Some(StoreInfo { min_time, max_time: i64::MAX, tsdb_infos: infos.collect() });
    let info = StoreInfoReply { component_type: "query".to_owned(), store, ..<_>::default() };
    Announced::of(info, None).expect("it has a store")
}

#[test]
fn a_thanos_query_lacks_only_the_times_that_it_has_lost() {
    let before = over_gateways(0, &[("a", 0, 10), ("a", 10, 30)]);
    for (blocks, wanted) in [
        (&[("a", 10, 30)][..], [true, false, false, false]),
        (&[("a", 0, 10), ("a", 20, 40), ("b", 0, 40)], [false, true, false, false]),
        (&[("a", 0, 40)], [false; 4]),
        (&[("", 0, 30)], [false; 4]),
    ] {
        let mut now = over_gateways(0, blocks);
        now.follow(&before, 0);
        assert_eq!([5, 15, 25, 35].map(|ms| lacks(&now, "up", ms, true)), wanted, "{blocks:?}");
    }
    // Only granary behind it begins at the beginning of time.
    let mut now = before.clone();
    now.follow(&over_gateways(i64::MIN, &[("a", 0, 30)]), 0);
    assert!(lacks(&now, "up", 35, true));
    // So does a further Thanos Query, until its stores are back.
    let mut now = over_gateways(0, &[("a", 0, 30), ("b", 0, 30)]);
    now.follow(&over_gateways(i64::MIN, &[("a", 0, 30)]), 0);
    assert!(!lacks(&now, "up", 35, true));
}

#[test]
fn a_server_with_less_history_stands_in_only_for_its_times() {
    let mut now = over_gateways(0, &[("b", 20, i64::MAX)]);
    now.follow(&over_gateways(0, &[("a", 0, i64::MAX), ("b", 20, i64::MAX)]), 0);
    assert_eq!([10, 30].map(|time_ms| lacks(&now, "up", time_ms, true)), [true, false]);
    assert!(lacks(&now, "up{replica='a'}", 30, true));
}

#[test]
fn a_sidecar_stands_in_if_it_has_another_name_and_began_at_about_the_same_time() {
    let sidecar = |replica: &str, start_ms| Announced {
        component: "sidecar".to_owned(),
        label_sets: vec![[("replica".to_owned(), replica.to_owned())].into()],
        start_ms,
        ..Announced::default()
    };
    let labels = ["replica".to_owned()];
    let found = [sidecar("b", 15_000), sidecar("b", 600_000), sidecar("a", 0)]
        .map(|other| other.stands_in_for(&sidecar("a", 0), TimeRange::ALWAYS, &labels));
    assert_eq!(found, [true, false, false]);
}

#[test]
fn a_gateway_succeeds_only_one_with_about_its_times() {
    let gateway = |start_ms, end_ms| Announced {
        component: "store".to_owned(),
        start_ms,
        end_ms,
        ..Announced::default()
    };
    assert!(gateway(12, 32).may_succeed(&gateway(10, 30)));
    assert!(!gateway(8, 30).may_succeed(&gateway(0, 10)));
}

#[test]
fn a_store_that_a_thanos_query_has_lost_counts_for_a_while() {
    let announcing = |stores: &str| {
        let inner = stores.split(' ').map(|name| {
            let labels = [("replica".to_owned(), name.to_lowercase())].into();
            let end_ms = if name == name.to_lowercase() { i64::MAX } else { 9 };
            Inner { labels, start_ms: 0, end_ms }
        });
        Announced { inner: inner.collect(), ..Announced::default() }
    };
    // Capitals stand for the blocks that a sidecar has uploaded.
    let mut before = announcing("a A b");
    for (stores, minute, lacks_server, lacks_series) in [
        ("A b", 0, true, false),
        ("a A b", 1, false, false),
        ("A", 2, true, true),
        ("A", 16, true, true),
        ("A", 17, false, false),
    ] {
        let mut now = announcing(stores);
        now.follow(&before, minute * 60_000);
        let found = [false, true].map(|deduplicates| lacks(&now, "up", 0, deduplicates));
        assert_eq!(found, [lacks_server, lacks_series], "minute {minute}");
        assert!(!lacks(&now, "{replica='c'}", 0, false));
        before = now;
    }
}

#[test]
fn only_stores_that_must_have_the_same_data_are_twins() {
    let announcing = |component: &str, cluster: &str, replica: &str| {
        let labels = [("cluster", cluster), ("replica", replica)];
        Announced {
            component: component.to_owned(),
            cluster: (component == "granary").then(|| cluster.to_owned()),
            label_sets: vec![labels.map(|(name, value)| (name.into(), value.into())).into()],
            ..Announced::default()
        }
    };
    for (component, cluster, replica, replica_label, are_twins) in [
        ("sidecar", "eu", "1", "replica", true),
        ("sidecar", "eu", "shard-1-0", "replica", false),
        ("sidecar", "eu", "1", "other", false),
        ("sidecar", "us", "1", "replica", false),
        ("store", "eu", "0", "replica", false),
        ("receive", "eu", "1", "replica", false),
        ("granary", "eu", "1", "other", true),
        ("granary", "us", "0", "cluster", false),
    ] {
        let other = announcing(component, cluster, replica);
        let found =
            announcing(component, "eu", "0").is_twin_of(&other, &[replica_label.to_owned()]);
        assert_eq!(found, are_twins, "{component} {cluster} {replica} {replica_label}");
    }
}

fn chunk(times: &[i64]) -> AggrChunk {
    let encoded = storage::chunk::encode(times.iter().map(|ms| (*ms, 1.0))).expect("few samples");
    let encoded = encoded.expect("there are samples");
    let raw = Some(pb::Chunk { r#type: 0, data: encoded.data });
    AggrChunk { min_time: encoded.min_ms, max_time: encoded.max_ms, raw, ..<_>::default() }
}

fn message(labels: &[(&str, &str)], chunks: Vec<AggrChunk>) -> Vec<u8> {
    let labels = labels
        .iter()
        .map(|(name, value)| pb::Label { name: (*name).into(), value: (*value).into() });
    let series = pb::Series { labels: labels.collect(), chunks }.encode_to_vec();
    pb::SeriesResponse { result: Some(SeriesResult::Series(series.into())) }.encode_to_vec()
}

const SAMPLES: MessageKind =
    MessageKind::Series { labels_only: false, resolution_max_ms: COARSE_MS, has_extremes: true };

fn unpack(content: MessageKind, messages: &[Vec<u8>]) -> Result<Vec<PackedSeries>, ReadError> {
    unpack_whole(content, messages).map(Unpacked::into_series)
}

fn unpack_whole(content: MessageKind, messages: &[Vec<u8>]) -> Result<Unpacked, ReadError> {
    let mut unpacker = Unpacker {
        split_label: String::new(),
        content,
        matchers: matchers("{job!='hidden', region='eu'}"),
        implied: [("region".to_owned(), "eu".to_owned())].into(),
        tenant: tenant("default"),
        tenant_label: Some("tenant_id".to_owned()),
        budget: Arc::new(Budget::new(1 << 20)),
        found: Unpacked::default(),
    };
    unpacker.add_all(messages).map(|()| unpacker.found)
}

#[test]
fn series_get_their_tenants_in_any_order_and_others_are_dropped() {
    let messages = [
        message(&[("job", "z"), ("tenant_id", "a")], vec![chunk(&[5, 6]), chunk(&[1])]),
        message(&[("job", "hidden")], vec![chunk(&[1])]),
        message(&[("job", "elsewhere"), ("region", "us")], vec![chunk(&[1])]),
        message(&[("job", "no samples")], Vec::new()),
        message(&[("empty", ""), ("job", "b")], vec![AggrChunk { max_time: 99, ..chunk(&[2]) }]),
    ];
    let all = unpack(SAMPLES, &messages).unwrap().into_iter().flat_map(PackedSeries::into_series);
    let shown = all.map(|it| {
        let ends = Vec::from_iter(it.chunks.iter().map(|chunk| chunk.max_ms));
        format!("{} {} {ends:?}", it.tenant, it.labels)
    });
    assert_eq!(Vec::from_iter(shown), [r#"a {job="z"} [1, 6]"#, r#"default {job="b"} [2]"#]);
}

#[test]
fn a_downsampled_chunk_shows_its_resolution() {
    for resolution_ms in [FINE_MS, COARSE_MS] {
        let mut chunk = chunk(&[resolution_ms - 1, 2 * resolution_ms - 1, 2 * resolution_ms + 7]);
        chunk.count = chunk.raw.take();
        let found = unpack(SAMPLES, &[message(&[("job", "a")], vec![chunk])]).unwrap();
        assert_eq!(found[0].groups()[0].resolution_ms(), resolution_ms);
    }
}

#[test]
fn a_call_without_extremes_only_names_downsampled_floats() {
    let mut chunk = chunk(&[FINE_MS - 1]);
    chunk.count = chunk.raw.take();
    chunk.sum.clone_from(&chunk.count);
    let content =
        MessageKind::Series { labels_only: false, resolution_max_ms: FINE_MS, has_extremes: false };
    let found = unpack_whole(content, &[message(&[("__name__", "x")], vec![chunk])]).unwrap();
    assert_eq!((found.series, found.texts), (0, ["x".to_owned()].into()));
}

#[test]
fn damage_is_found_when_it_arrives() {
    let whole = chunk(&[1, 20, 300]);
    let data = whole.raw.clone().unwrap().data;
    let with = |r#type, data| AggrChunk { raw: Some(pb::Chunk { r#type, data }), ..whole.clone() };
    for (labels, chunk, error) in [
        (&[("job", "a")][..], with(0, data.slice(..6)), "damaged at sample"),
        (&[("job", "a")], with(9, data.clone()), "encoding 10 is unknown"),
        (&[("job", "a")], AggrChunk { max_time: 20, ..whole.clone() }, "outside of its times"),
        (&[("job", "a")], AggrChunk::default(), "has no data"),
        (&[("job", "a"), ("a", "b")], whole.clone(), "not sorted"),
        (&[("tenant_id", "a/b")], whole.clone(), "invalid tenant"),
    ] {
        let found = unpack(SAMPLES, &[message(labels, vec![chunk])]).unwrap_err();
        assert!(matches!(&found, ReadError::Damaged(why) if why.contains(error)), "{found}");
    }
}

proptest! {
    #[test]
    fn the_calls_find_each_series_of_the_selected_tenants_once(
        on_tenant in vec(("=|!=|=~|!~", "a|default|a\\|b|a\\||\\.\\+|\\.\\*|"), 0..3),
        allowed in prop::option::of(btree_set("a|b|default", 1..3)),
    ) {
        let texts = on_tenant.iter().map(|(op, value)| format!("tenant_id{op}'{value}',"));
        let selection = selection(&format!("up{{{}}}", String::from_iter(texts)), 0);
        let only = allowed.map(|names| names.iter().map(|name| tenant(name)).collect());
        let scope = only.map_or(TenantScope::All, TenantScope::Only);
        let default = tenant("default");
        let owner = &Owner::Labeled(scope.clone());
        let known =
            KnownStore { owner, tenant: &default, tenant_label: "tenant_id", announced: None, down_ms: 0 };
        let calls = known.selectors_for(&selection);
        for label in ["a", "b", "default", ""] {
            let labels = Labels::from_pairs([("__name__", "up"), ("tenant_id", label)]).unwrap();
            let finding = calls.iter().filter(|all| {
                all.iter().all(|it| it.matches(labels.get(it.name()).unwrap_or_default()))
            });
            let own = TenantName::new(label).unwrap_or(default.clone());
            let is_selected = scope.has(&own) && selection.takes_tenant(&own);
            prop_assert_eq!(finding.count(), usize::from(is_selected), "{:?}", label);
        }
    }

    #[test]
    fn no_changed_message_panics_or_gives_an_unreadable_chunk(
        changes in vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        content in prop::sample::select(
            vec![
                SAMPLES,
                SAMPLES,
                MessageKind::Exemplars,
                MessageKind::Texts,
                MessageKind::Metadata,
            ]
        ),
    ) {
        let mut bytes = message(&[("job", "a"), ("tenant_id", "b")], vec![chunk(&[1, 20, 300])]);
        changes.iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = *byte);
        let found = unpack(content, &[bytes]).unwrap_or_default().into_iter();
        let chunks = found.flat_map(PackedSeries::into_series).flat_map(|series| series.chunks);
        for chunk in chunks.filter(|chunk| chunk.encoding <= 4) {
            prop_assert_eq!(storage::chunk::for_each_sample(&chunk, |_, _| ()), Ok(()));
        }
    }
}
