//! Finds *twins* in the heads of all nodes: series that differ only in a replica label.
//!
//! It reads the same pages as [`super::cardinality`], and samples the series with the lowest hashes
//! of each tenant. The hash omits replica labels, so twins and copies share one entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use proto::SeriesId;
use proto::labels::split_label;
use proto::rpc::HeadPage;

use crate::read::context::{Budget, Found, PageSink, ReadError, invalid_page};
use crate::read::evaluation::{QuerierError, RunningQuery};
use crate::read::select::read_heads;

mod estimate;

pub(crate) use estimate::{PairLabel, PairSaving};

/// The labels that may name an HA pair: Mimir's default, and the Prometheus Operator's.
const PAIR_LABELS: [&str; 2] = ["cluster", "prometheus"];
/// Sample size per tenant. For larger tenants, counts are off by about 2%.
const SAMPLED_MAX: usize = 4_096;
const SERVERS_MAX: usize = 16;
/// Memory per sampled series, and overhead per server or string.
const SERIES_BYTES: usize = 128;
const ENTRY_BYTES: usize = 48;

/// A series with its twins.
#[derive(Default)]
struct Sampled {
    /// Its values of [`PAIR_LABELS`].
    pair_names: [Option<Arc<str>>; 2],
    /// For each server, the index of its replica label and that label's value.
    servers: Vec<(usize, Arc<str>)>,
    /// Whether it is also stored without a replica label.
    is_unlabeled: bool,
}

/// The sampled series of a tenant, by hash.
type TwinSample = BTreeMap<u64, Sampled>;

#[derive(Clone, Copy)]
enum LabelKind<'p> {
    Replica(usize, &'p [u8]),
    Pair(usize, &'p [u8]),
    Other,
}

#[derive(Default)]
struct Sampler {
    replica_labels: Vec<String>,
    tenants: BTreeMap<String, TwinSample>,
    texts: BTreeSet<Arc<str>>,
}

impl PageSink for Sampler {
    fn add(&mut self, page: &HeadPage, budget: &Budget) -> Result<(), ReadError> {
        let known = page.pairs.iter().map(|pair| self.label_of(pair));
        let known = known.collect::<Option<Vec<_>>>().ok_or_else(invalid_page)?;
        let mut labels = Vec::new();
        let mut bytes = 0;
        for group in &page.groups {
            let mut rest = group.pairs.as_slice();
            for length in &group.lengths {
                labels.clear();
                let mut hash = 0_u64;
                for number in rest.split_off(..*length as usize).ok_or_else(invalid_page)? {
                    let (own, label) = known.get(*number as usize).ok_or_else(invalid_page)?;
                    hash = hash.wrapping_add(*own);
                    labels.extend((!matches!(label, LabelKind::Other)).then_some(*label));
                }
                bytes += self.add_series(&group.tenant, hash, &labels);
            }
        }
        Ok(budget.take(bytes as u64)?)
    }
}

impl Sampler {
    /// What a label adds to the hash of a series, and what it means.
    fn label_of<'p>(&self, pair: &'p [u8]) -> Option<(u64, LabelKind<'p>)> {
        let ([name, value], _) = split_label(pair)?;
        if let Some(at) = self.replica_labels.iter().position(|it| it.as_bytes() == name) {
            return Some((0, LabelKind::Replica(at, value)));
        }
        let at = PAIR_LABELS.iter().position(|it| it.as_bytes() == name);
        Some((
            SeriesId::of(pair, 0).0 as u64,
            at.map_or(LabelKind::Other, |at| LabelKind::Pair(at, value)),
        ))
    }

    /// Returns the bytes of memory that it has added.
    fn add_series(&mut self, tenant: &str, hash: u64, labels: &[LabelKind<'_>]) -> usize {
        let Sampler { tenants, texts, .. } = self;
        let sample = match tenants.get_mut(tenant) {
            Some(sample) => sample,
            None => tenants.entry(tenant.to_owned()).or_default(),
        };
        let before = sample.len();
        if before == SAMPLED_MAX && sample.last_key_value().is_some_and(|(last, _)| *last < hash) {
            return 0;
        }
        let mut bytes = 0;
        let series = sample.entry(hash).or_default();
        let mut server = None;
        for label in labels {
            match *label {
                LabelKind::Replica(at, value) => server = server.or(Some((at, value))),
                LabelKind::Pair(at, value) => {
                    series.pair_names[at] = Some(shared(texts, value, &mut bytes));
                }
                LabelKind::Other => {}
            }
        }
        series.is_unlabeled |= server.is_none();
        if let Some((at, value)) = server.filter(|_| series.servers.len() < SERVERS_MAX) {
            let server = (at, shared(texts, value, &mut bytes));
            if !series.servers.contains(&server) {
                series.servers.push(server);
                bytes += ENTRY_BYTES;
            }
        }
        if sample.len() > SAMPLED_MAX {
            sample.pop_last();
        }
        bytes + (sample.len() - before) * SERIES_BYTES
    }

    /// Omits the tenants that have no twins.
    fn estimates(&self) -> BTreeMap<String, PairSaving> {
        let each = self.tenants.iter().filter_map(|(tenant, sample)| {
            Some((tenant.clone(), PairSaving::of(sample, &self.replica_labels)?))
        });
        each.collect()
    }
}

fn shared(texts: &mut BTreeSet<Arc<str>>, text: &[u8], bytes: &mut usize) -> Arc<str> {
    let text = String::from_utf8_lossy(text);
    texts.get(&*text).cloned().unwrap_or_else(|| {
        let new = Arc::<str>::from(&*text);
        *bytes += ENTRY_BYTES + new.len();
        texts.insert(new.clone());
        new
    })
}

impl RunningQuery<'_> {
    /// What each of the reader's tenants would save if it stored its HA pairs once.
    pub(crate) async fn twins(&self) -> Result<Found<BTreeMap<String, PairSaving>>, QuerierError> {
        let context = &self.pipeline.context;
        context.check_unrestricted()?;
        let replica_labels = self.parts.settings.replica_labels.clone();
        let sampler = Arc::new(Mutex::new(Sampler { replica_labels, ..Sampler::default() }));
        let (tenants, _) = context.split(&[]);
        let warnings = self.read(read_heads(context, &tenants, sampler.clone())).await?;
        let items = self.compute(move || sampler.lock().estimates()).await?;
        Ok(Found { items, warnings })
    }
}

#[cfg(test)]
mod tests;
