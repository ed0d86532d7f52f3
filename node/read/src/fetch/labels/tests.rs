//! Compares series and label calls with a model that relabels first and matches then.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::Config;
use proptest::prelude::*;
use proto::scope::TenantScope;
use proto::{Labels, MatchOp};
use tenants::label_policy::{Allowed, LabelPolicy};

use super::*;
use crate::context::TimeRange;
use crate::context::label_rules::EXPORTED;
use crate::fakes;
use crate::fakes::FakeReplica;
use crate::fakes::Fanout;
use crate::fetch::fakes::{FakeStage, context_with, labels_in, selection};
use crate::lookups::names;
use crate::lookups::names::{as_labels, label_sets, label_values};
use crate::select::Pipeline;
use crate::sources::local::shown_labels;

const NAMES: [&str; 7] = [
    "tenant_id",
    "exported_tenant_id",
    "exported_exported_tenant_id",
    "exported_exported_exported_tenant_id",
    "cluster",
    "job",
    "zone",
];
const OPS: [MatchOp; 4] = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];

type Pairs = BTreeMap<&'static str, &'static str>;

/// Two nodes that each have every other series of tenant `a`. The external labels `cluster="a"` and
/// `zone="b"` are shown.
fn fanout(series: &[Pairs]) -> Fanout {
    let mut replicas = vec![(1, FakeReplica::default()), (2, FakeReplica::default())];
    for (number, pairs) in series.iter().enumerate() {
        replicas[number % 2].1.add("a", &Vec::from_iter(pairs.clone()), &[(1, 1.0)]);
    }
    let mut config = Config::default();
    config.node_name = "node-1".to_owned();
    config.query.replica_labels = vec!["replica".to_owned()];
    let labels = [
        ("cluster", "a"),
        ("zone", "b"),
        ("pod", "node-1"),
        ("replica", "0"),
        ("receive_replica", "0"),
    ];
    config.external_labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    config.query.external_labels = true;
    replicas[0].1.external_labels = shown_labels(&config);
    fakes::fanout(fakes::sources(2, 1, replicas), 1 << 30)
}

fn shown(mut pairs: Pairs) -> Labels {
    if let Some(sent) = pairs.insert("tenant_id", "a") {
        let free = NAMES[1..4].iter().find(|name| !pairs.contains_key(*name)).unwrap();
        pairs.insert(free, sent);
    }
    pairs.entry("cluster").or_insert("a");
    pairs.entry("zone").or_insert("b");
    Labels::from_pairs(pairs).unwrap()
}

fn any_series() -> impl Strategy<Value = Pairs> {
    let name = prop::sample::select([&NAMES[..3], &NAMES[4..]].concat());
    prop::collection::btree_map(name, prop::sample::select(vec!["a", "b"]), 1..5)
}

fn any_matcher() -> impl Strategy<Value = Matcher> {
    let value = prop::sample::select(vec!["", "a", "b", "a|", "[ab]", ".*"]);
    (prop::sample::select(NAMES.to_vec()), prop::sample::select(OPS.to_vec()), value)
        .prop_map(|(name, op, value)| Matcher::new(name, op, value).unwrap())
}

async fn compare(series: Vec<Pairs>, matchers: Vec<Matcher>) {
    let fanout = fanout(&series);
    let model = Selection { matchers: matchers.clone(), ..Selection::default() };
    let expected: BTreeSet<Labels> =
        series.into_iter().map(shown).filter(|labels| model.takes_labels(labels)).collect();
    assert_finds(&fanout.pipeline(), matchers, expected).await;
}

/// The reader's selectors see the usual labels. Its matchers see a sent tenant label, or else the
/// tenant.
async fn compare_omitting(series: Vec<Pairs>, matchers: Vec<Matcher>, allowed: Vec<Matcher>) {
    let mut pipeline = fanout(&series).pipeline();
    let request = Arc::make_mut(&mut pipeline.context.request);
    request.scope = TenantScope::Only([proto::TenantName::new("a").unwrap()].into());
    request.labels.omit_tenant(&request.scope);
    let entry = Allowed { tenants: TenantScope::All, matchers: allowed.clone() };
    if !allowed.is_empty() {
        request.policy = Some(LabelPolicy(vec![entry]));
    }
    let allowed = Selection { matchers: allowed, ..Selection::default() };
    let mut model = Selection { matchers: matchers.clone(), ..Selection::default() };
    model.matchers.retain(|it| *it != Matcher::equal("tenant_id", "a"));
    let mut expected = BTreeSet::new();
    for sent in series.into_iter().filter(|sent| allowed.takes_labels(&shown(sent.clone()))) {
        let mut pairs = Pairs::from([("cluster", "a"), ("tenant_id", "a"), ("zone", "b")]);
        pairs.extend(sent);
        if model.takes_labels(&Labels::from_pairs(pairs.clone()).unwrap()) {
            pairs.retain(|name, value| (*name, *value) != ("tenant_id", "a"));
            expected.insert(Labels::from_pairs(pairs).unwrap());
        }
    }
    assert_finds(&pipeline, matchers, expected).await;
}

/// With several tenants, matchers see the usual labels, and one tenant's results lack its name.
async fn compare_unlabeled(series: Vec<Pairs>, matchers: Vec<Matcher>, unlabeled: &str) {
    let mut pipeline = fanout(&series).pipeline();
    let request = Arc::make_mut(&mut pipeline.context.request);
    request.labels.unlabeled = Some(proto::TenantName::new(unlabeled).unwrap());
    let model = Selection { matchers: matchers.clone(), ..Selection::default() };
    let found = series.into_iter().map(shown).filter(|labels| model.takes_labels(labels));
    let expected = found.map(|labels| {
        Labels::from_pairs(labels.iter().filter(|pair| *pair != ("tenant_id", unlabeled))).unwrap()
    });
    assert_finds(&pipeline, matchers, expected.collect()).await;
}

async fn assert_finds(pipeline: &Pipeline, matchers: Vec<Matcher>, expected: BTreeSet<Labels>) {
    let selectors = vec![matchers];
    let sets =
        label_sets(pipeline, &selectors, TimeRange::ALWAYS, as_labels(&pipeline.context.slot))
            .await
            .unwrap()
            .items;
    assert_eq!(sets, Vec::from_iter(expected.clone()));
    let names = expected.iter().flatten().map(|(name, _)| name.to_owned()).collect();
    assert_eq!(pipeline.strings("", &selectors, TimeRange::ALWAYS).await.unwrap().items, names);
    for name in NAMES {
        let values = expected.iter().filter_map(|labels| labels.get(name)).map(str::to_owned);
        let found = label_values(pipeline, name, &selectors, TimeRange::ALWAYS).await.unwrap();
        assert_eq!(found.items, values.collect(), "{name}");
    }
}

proptest! {
    #[test]
    fn matchers_and_label_calls_see_the_labels_that_answers_show(
        series in prop::collection::vec(any_series(), 0..8),
        matchers in prop::collection::vec(any_matcher(), 0..4),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(compare(series, matchers));
    }

    #[test]
    fn among_several_tenants_only_the_unlabeled_one_loses_its_label(
        series in prop::collection::vec(any_series(), 0..8),
        matchers in prop::collection::vec(any_matcher(), 0..3),
        unlabeled in prop::sample::select(vec!["a", "b"]),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(compare_unlabeled(series, matchers, unlabeled));
    }

    #[test]
    fn omitting_the_tenant_label_shows_the_sent_labels_of_the_same_allowed_series(
        series in prop::collection::vec(any_series(), 0..8),
        matchers in prop::collection::vec(any_matcher(), 0..3),
        allowed in prop::collection::vec(any_matcher(), 0..3),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(compare_omitting(series, matchers, allowed));
    }
}

#[tokio::test]
async fn a_name_with_endless_prefixes_is_refused() {
    let selectors = vec![vec![Matcher::equal(&(EXPORTED.repeat(9_000) + "tenant_id"), "a")]];
    let fanout = fanout(&[]);
    let as_labels = names::as_labels(&fanout.slot);
    let error = names::label_sets(&fanout.pipeline(), &selectors, TimeRange::ALWAYS, as_labels)
        .await
        .unwrap_err();
    assert!(matches!(&error, ReadError::Limit(text) if text.contains("8 times")), "{error}");
}

#[tokio::test]
async fn the_values_of_a_replica_label_are_the_servers() {
    let mut fanout = fanout(&[[("server", "a")].into(), [("server", "b")].into()]);
    fanout.replica_labels = vec!["server".to_owned()];
    let found = names::label_values(&fanout.pipeline(), "server", &Vec::new(), TimeRange::ALWAYS)
        .await
        .unwrap();
    assert_eq!(Vec::from_iter(found.items), ["a", "b"]);
}

#[tokio::test]
async fn the_inner_stage_gets_one_selection_for_each_selector_of_the_policy() {
    let entries = ["x", "y"].map(|job| Allowed {
        tenants: TenantScope::All,
        matchers: vec![Matcher::equal("job", job)],
    });
    let context = context_with(|it| it.policy = Some(LabelPolicy::of(entries)));
    let mut inner = FakeStage::default();
    for job in ["x", "y", "z"] {
        inner.replica.add("a", &[("__name__", "up"), ("job", job)], &[(1, 1.0)]);
    }
    let stage = ShownLabels(inner);
    let fetched = stage.series(&context, &selection("up")).await.unwrap();
    assert_eq!(labels_in(fetched), [r#"up{job="x"}"#, r#"up{job="y"}"#]);
    assert_eq!(stage.0.asked().len(), 2);
}
