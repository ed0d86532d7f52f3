//! The series of the built-in targets.

use std::collections::BTreeMap;

use super::super::options::parse;
use super::*;
use crate::tests::decode;

fn targets_of(args: &[&str]) -> Vec<Target> {
    match parse(args.iter().map(|a| (*a).to_owned())) {
        Ok(options) => targets(&options),
        Err(error) => panic!("{error}"),
    }
}

/// Series of `up` by tenant, which the acceptance query counts.
fn count_up(targets: &[Target]) -> BTreeMap<String, usize> {
    let mut up: BTreeMap<String, std::collections::BTreeSet<Labels>> = BTreeMap::new();
    for target in targets {
        let tenant = target.tenant.as_ref().map_or("", |tenant| tenant.as_str());
        let mut request = RequestWriter::default();
        target.add_floats(&mut request, &[1_700_000_000_000]).unwrap();
        let body = compress(&request).unwrap();
        for (labels, samples) in decode(&body) {
            if labels.metric_name() == "up" {
                assert_eq!(samples, [(1_700_000_000_000, 1.0)]);
                let shown = labels.iter().filter(|(name, _)| *name != "prometheus_replica");
                up.entry(tenant.to_owned()).or_default().insert(Labels::from_pairs(shown).unwrap());
            }
        }
    }
    up.into_iter().map(|(tenant, series)| (tenant, series.len())).collect()
}

fn counts(cluster: usize) -> BTreeMap<String, usize> {
    [("", cluster), ("a", 1), ("b", 1)].map(|(t, n)| (t.to_owned(), n)).into_iter().collect()
}

#[test]
fn one_up_series_a_target() {
    assert_eq!(count_up(&targets_of(&[])), counts(17));
    assert_eq!(count_up(&targets_of(&["--targets=600"])), counts(600));
}

#[test]
fn a_stopped_target_is_absent() {
    assert_eq!(count_up(&targets_of(&["--stop-target=17"])), counts(16));
    assert_eq!(count_up(&targets_of(&["--stop-target=18"])), counts(17));
}

#[test]
fn the_history_covers_a_day_and_every_target_can_be_written() {
    let now_ms = 1_700_000_000_123;
    let times = history_times(now_ms);
    assert!(times[0] <= now_ms - 86_400_000 && times.is_sorted());
    assert!((now_ms - 15_000..=now_ms).contains(&times[times.len() - 1]));
    assert!(targets_of(&[]).iter().all(|target| target.scrape(&times[..20]).is_some()));
}
