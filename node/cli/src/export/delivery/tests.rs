//! Deliveries to models of Prometheus and Mimir.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Throttle,
    LoseRequest,
    LoseResponse,
}

/// Refuses series whose name begins with `bad`, and samples before the newest of their series.
#[derive(Default)]
struct Model {
    /// Whether it stores nothing of a request that it refuses, as Prometheus does.
    is_atomic: bool,
    samples_max: Option<usize>,
    burst: Option<usize>,
    faults: RefCell<Vec<Option<Fault>>>,
    stored: RefCell<BTreeMap<String, BTreeSet<i64>>>,
    requests: Cell<usize>,
}

impl Model {
    fn append(&self, runs: &[Run<'_>]) -> Reply {
        let mut next = self.stored.borrow().clone();
        let mut is_invalid = false;
        let mut is_out_of_order = false;
        for Run { labels, samples } in runs {
            if labels.metric_name().starts_with("bad") {
                is_invalid = true;
                continue;
            }
            let times = next.entry(labels.metric_name().to_owned()).or_default();
            for (time_ms, _) in *samples {
                match times.last() > Some(time_ms) {
                    true => is_out_of_order = true,
                    false => drop(times.insert(*time_ms)),
                }
            }
        }
        let is_refused = is_invalid || is_out_of_order;
        if !(is_refused && self.is_atomic) {
            self.stored.replace(next);
        }
        if is_refused {
            Reply::Refused { why: "no".into(), is_out_of_order }
        } else {
            Reply::Accepted
        }
    }
}

impl Receiver for Model {
    async fn post(&self, runs: &[Run<'_>]) -> Reply {
        self.requests.update(|count| count + 1);
        let samples: usize = runs.iter().map(|run| run.samples.len()).sum();
        let exceeds = |limit: Option<usize>| limit.is_some_and(|limit| samples > limit);
        let throttled = Reply::Throttled { why: "slow down".into(), wait: None };
        let lost = Reply::Failed { why: "lost".into(), wait: None, was_sent: true };
        let fault = self.faults.borrow_mut().pop().flatten();
        match fault {
            _ if exceeds(self.samples_max) => Reply::TooLarge("too large".into()),
            _ if exceeds(self.burst) => throttled,
            Some(Fault::Throttle) => throttled,
            Some(Fault::LoseRequest) => lost,
            Some(Fault::LoseResponse) => {
                self.append(runs);
                lost
            }
            None => self.append(runs),
        }
    }
}

/// The fate of each sample, and whether the delivery stopped.
fn deliver(
    delivery: &Delivery<Model>,
    names: &[String],
    length: i64,
) -> (BTreeMap<(String, i64), Fate>, bool) {
    let samples = Vec::from_iter((0..length).map(|time_ms| (time_ms, Value::Float(1.0))));
    let labels = names.iter().map(|name| Labels::from_pairs([("__name__", name)]).unwrap());
    let labels = Vec::from_iter(labels);
    let runs = labels.iter().map(|labels| Run { labels, samples: &samples }).collect();
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    let Delivered { settled, stop } =
        runtime.block_on(delivery.deliver(Request::new(runs, false), &|_| ()));
    let is_stopped = stop.is_some();
    let mut fates = BTreeMap::new();
    for (run, fate) in settled.into_iter().chain(stop.into_iter().flat_map(|stop| stop.at)) {
        for (time_ms, _) in run.samples {
            let key = (run.labels.metric_name().to_owned(), *time_ms);
            assert_eq!(fates.insert(key, fate.clone()), None, "a sample counts once");
        }
    }
    (fates, is_stopped)
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("m{number}")).collect()
}

fn faults() -> impl Strategy<Value = Vec<Option<Fault>>> {
    let all = vec![Fault::Throttle, Fault::LoseRequest, Fault::LoseResponse];
    prop::collection::vec(prop::option::weighted(0.3, prop::sample::select(all)), 0..12)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn each_valid_series_is_stored_and_only_a_lost_response_leaves_that_uncertain(
        are_bad in prop::collection::vec(prop::bool::weighted(0.2), 1..10),
        length in 1..20_i64,
        is_atomic: bool,
        samples_max in prop::option::of(1..60_usize),
        faults in faults(),
    ) {
        let names = are_bad.iter().enumerate();
        let names = names.map(|(at, is_bad)| format!("{}{at}", if *is_bad { "bad" } else { "m" }));
        let names = Vec::from_iter(names);
        let loses = faults.iter().flatten().any(|fault| !matches!(fault, Fault::Throttle));
        let model = Model { is_atomic, samples_max, faults: faults.into(), ..Model::default() };
        let delivery = Delivery::new(model, 10_000, true);
        let (fates, _) = deliver(&delivery, &names, length);
        prop_assert_eq!(fates.len(), names.len() * length as usize);
        let stored = delivery.receiver.stored.borrow();
        for ((name, time_ms), fate) in fates {
            let is_there = stored.get(&name).is_some_and(|times| times.contains(&time_ms));
            prop_assert_eq!(is_there, !name.starts_with("bad"));
            match fate {
                Fate::Stored => prop_assert!(is_there),
                Fate::Refused(_) => prop_assert!(!is_there),
                Fate::Uncertain(_) => prop_assert!(loses),
            }
        }
    }

    #[test]
    fn samples_of_another_sender_never_pass_for_stored_ones(
        newest_ms in (1..30_i64).prop_filter("it is our last sample", |it| *it != 19),
        faults in faults(),
    ) {
        let stored = with_newest("m1", newest_ms);
        let model = Model { is_atomic: true, stored, ..Model::default() };
        model.faults.replace(faults);
        let delivery = Delivery::new(model, 10_000, true);
        for ((name, _), fate) in deliver(&delivery, &names(4), 20).0 {
            prop_assert!(fate != Fate::Stored || name != "m1");
        }
    }
}

fn with_newest(name: &str, time_ms: i64) -> RefCell<BTreeMap<String, BTreeSet<i64>>> {
    BTreeMap::from([(name.to_owned(), BTreeSet::from([time_ms]))]).into()
}

#[test]
fn a_last_sample_from_another_sender_proves_nothing() {
    for faults in [vec![], vec![Some(Fault::LoseRequest)]] {
        let stored = with_newest("m0", 4);
        let model = Model { is_atomic: true, stored, faults: faults.into(), ..Model::default() };
        for ((name, _), fate) in deliver(&Delivery::new(model, 10_000, true), &names(3), 5).0 {
            assert_eq!(fate == Fate::Stored, name != "m0");
        }
    }
}

#[test]
fn a_repeat_of_a_stored_request_counts_as_stored() {
    let faults = vec![Some(Fault::LoseResponse)].into();
    let model = Model { is_atomic: true, faults, ..Model::default() };
    let (fates, is_stopped) = deliver(&Delivery::new(model, 10_000, false), &names(3), 5);
    assert!(!is_stopped);
    assert_eq!(Vec::from_iter(fates.into_values()), vec![Fate::Stored; 15]);
}

#[test]
fn a_series_out_of_order_does_not_get_its_stored_neighbours_refused() {
    for keeps_going in [false, true] {
        let model = Model { stored: with_newest("m2", 99), ..Model::default() };
        let (fates, _) = deliver(&Delivery::new(model, 10_000, keeps_going), &names(4), 5);
        let refused = fates.iter().filter(|(_, fate)| matches!(fate, Fate::Refused(_)));
        assert_eq!(Vec::from_iter(refused.map(|((name, _), _)| name)), ["m2"; 5]);
    }
}

#[test]
fn a_throttled_request_was_not_stored() {
    for (fault, fate) in [
        (Fault::Throttle, Fate::Refused("no".into())),
        (Fault::LoseRequest, Fate::Uncertain("no".into())),
    ] {
        let faults = vec![Some(fault)].into();
        let model = Model { faults, stored: with_newest("m0", 99), ..Model::default() };
        let (fates, is_stopped) = deliver(&Delivery::new(model, 10_000, false), &names(1), 5);
        assert!(is_stopped);
        assert_eq!(Vec::from_iter(fates.into_values()), vec![fate; 5]);
    }
}

#[test]
fn requests_stay_below_a_limit_of_size_or_of_bursts() {
    for (samples_max, burst) in [(Some(3_000), None), (None, Some(3_000))] {
        let delivery =
            Delivery::new(Model { samples_max, burst, ..Model::default() }, 10_000, false);
        let (fates, is_stopped) = deliver(&delivery, &names(100), 100);
        assert!(!is_stopped && fates.values().all(|fate| *fate == Fate::Stored));
        assert_eq!((fates.len(), delivery.samples_max()), (10_000, 2_500));
    }
}

#[test]
fn a_receiver_that_throttles_everything_ends_the_delivery_and_shrinks_no_request() {
    let delivery = Delivery::new(Model { burst: Some(0), ..Model::default() }, 10_000, true);
    let (fates, is_stopped) = deliver(&delivery, &names(100), 100);
    assert!(is_stopped && fates.is_empty());
    assert_eq!(delivery.samples_max(), 10_000);
    assert!(delivery.receiver.requests.get() < 50);
}
