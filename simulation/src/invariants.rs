//! What must always hold. Each file has the prose of one invariant, and pure functions that check
//! observations.
//!
//! | | property | checked by |
//! |---|---|---|
//! | I1 | an acknowledged sample is durable on W nodes | `i01_acked_durable` |
//! | I2 | an acknowledged sample is read, once, with its value | [`crate::history`] |
//! | I3 | no sample is read that was not sent there; a shown sample stays | [`crate::history`] |
//! | I4 | tenants stay apart | `i04_tenants_apart`, [`crate::history`], [`crate::model`] |
//! | I5 | answers are complete, or say that they are not | `i05_completeness` |
//! | I6 | no sample counts twice | [`crate::history`], [`crate::model`] |
//! | I7 | Raft is safe | `i07_raft` |
//! | I8 | an epoch has one table | `i08_epochs` |
//! | I9 | blocks of the bucket are whole | `i09_bucket_whole` |
//! | I10 | the list of the bucket's blocks is whole | `i10_bucket_list` |
//! | I11 | at rest a sample of a closed range is in one raw block | `bucket::watch` |
//! | I12 | local blocks are deleted only when they are in the bucket | `i12_local_after_bucket` |
//! | I13 | a merge keeps all samples | `i13_merges`, `bucket::watch` |
//! | I14 | retention uses cluster time | `i14_retention` |
//! | I15 | a start loses nothing and invents nothing | `i15_recovery` |
//! | I16 | damage is noticed | `i16_corruption` |
//! | I17 | a node survives a full disk | `i17_bounds` |
//! | I18 | a cluster recovers after the faults | `i18_liveness` |
//! | I19 | the cluster has what a removed replica had | `i19_removed_replicas` |
//! | I21 | answers equal the model while jobs run | `bucket::reading` |
//! | I22 | nothing is deleted within its retention; what is deleted stays so | `bucket::watch` |
//! | I23 | no block of others changes unless it is owned | `bucket::watch` |
//! | I24 | aggregates are those of the raw samples | `i24_downsampling` |
//! | I25 | the backlog of jobs falls to 0, also with a damaged block | `bucket::run` |
//! | I26 | a rule group has each of its times once | `rules::judge` |
//! | I27 | recorded samples are those of complete data | `rules::judge` |
//! | I28 | an alert has the state that it has without faults | `rules::judge` |
//! | I29 | a live Alertmanager hears of each change, and of no false end | `rules::judge` |
//! | I30 | each accepted delta counts once | [`crate::model`] |
//! | I31 | a series has one id in all protocols | `i31_one_id`, [`crate::history`] |
//! | I32 | the StoreAPI, remote read and PromQL show equal samples | `i32_readers` |
//! | I33 | a tenant at its limit gets no new series anywhere | `i33_limits` |
//! | I34 | routes never flap | `i34_routes` |
//! | I35 | changing a rule file leaves no gap | `rules::judge` |
//! | I37 | a response has all that was not deleted or lost, or it warns | `operator::judging` |
//! | I38 | a second cluster, or a copy of the first, leaves the bucket alone | `operator::disks` |
//! | I39 | while readers count zones, a sample is in W of them | `run::watching::zones` |
//! | I40 | readers query all nodes that a tenant may be written to | `run::watching::placements` |
//! | I41 | deleted and expired samples stay hidden, and leave all files | `operator::stored` |
//! | I42 | a deletion can be undone for as long as promised | `operator::deleting` |
//! | I43 | ordinary work adds no warning | `operator::members` |
//! | I45 | an HA pair shows no series beside its successor | `senders::judge` |
//! | I46 | one server's failed scrape or outage hides no series | `senders::judge` |
//! | I47 | changing servers changes no rate | `senders::judge` |
//! | I48 | recording rules wait for a sender's backlog, and alerts do not | `senders::judge` |
//! | I49 | each sample counts once, with its own value | `operator::judging` |
//! | I50 | each acknowledged sample of each server is stored | `pairs::judge` |
//! | I55 | queries show no fault of one server | `pairs::judge` |
//! | I56 | neither do rules | `pairs::judge` |
//! | I58 | a cached graph equals a fresh one | `refreshing` |
//!
//! I20, determinism, is checked over whole runs.

pub(crate) mod i01_acked_durable;
pub(crate) mod i04_tenants_apart;
pub(crate) mod i05_completeness;
pub(crate) mod i07_raft;
pub(crate) mod i08_epochs;
pub(crate) mod i09_bucket_whole;
pub(crate) mod i10_bucket_list;
pub(crate) mod i12_local_after_bucket;
pub(crate) mod i13_merges;
pub(crate) mod i14_retention;
pub(crate) mod i15_recovery;
pub(crate) mod i16_corruption;
pub(crate) mod i17_bounds;
pub(crate) mod i18_liveness;
pub(crate) mod i19_removed_replicas;
pub(crate) mod i24_downsampling;
pub(crate) mod i31_one_id;
pub(crate) mod i32_readers;
pub(crate) mod i33_limits;
pub(crate) mod i34_routes;

use std::collections::BTreeMap;

use crate::history::greater_bits;
use crate::workload::SeriesKey;

/// The samples of a disk or of the bucket: bits by series and timestamp. Of several copies it has
/// the greatest value.
pub type Contents = BTreeMap<SeriesKey, BTreeMap<i64, u64>>;

/// Adds samples of a series; the greater of two values stays.
pub fn add_samples(
    contents: &mut Contents,
    key: &SeriesKey,
    samples: impl IntoIterator<Item = (i64, u64)>,
) {
    let mut samples = samples.into_iter().peekable();
    if samples.peek().is_none() {
        return;
    }
    let series = contents.entry(key.clone()).or_default();
    for (t, bits) in samples {
        series.entry(t).and_modify(|kept| *kept = greater_bits(*kept, bits)).or_insert(bits);
    }
}

/// Whether a sample has this value or a greater one.
fn holds(contents: &Contents, key: &SeriesKey, t: i64, floor: u64) -> bool {
    let found = contents.get(key).and_then(|samples| samples.get(&t));
    found.is_some_and(|bits| greater_bits(floor, *bits) == *bits)
}

/// The samples of `these` that are missing in all of `places`, or have a lesser value there.
pub(crate) fn missing_from<'a>(
    these: &'a Contents,
    places: &[&Contents],
) -> Vec<(&'a SeriesKey, i64)> {
    let mut missing = Vec::new();
    for (key, samples) in these {
        let copies: Vec<_> = places.iter().filter_map(|place| place.get(key)).collect();
        for (t, bits) in samples {
            let mut found = copies.iter().filter_map(|copy| copy.get(t));
            if !found.any(|found| greater_bits(*bits, *found) == *found) {
                missing.push((key, *t));
            }
        }
    }
    missing
}
