//! Estimates from a sample of a tenant's series what storing its HA pairs once would save.

use std::collections::BTreeMap;

use super::{PAIR_LABELS, SAMPLED_MAX, Sampled, TwinSample};

/// Servers look like shards only if each lacks at least this many sampled series.
const LACKING_MIN: usize = 4;

/// What a tenant would save by storing its HA pairs once. Copies on several nodes count once.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PairSaving {
    pub series: u64,
    pub series_saved: u64,
    pub replica_label: String,
    pub pair_label: PairLabel,
}

/// Which label the tenant can use as its `ha_cluster_label`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PairLabel {
    Fits(&'static str),
    /// Servers with different series share this value of this label.
    Shared(&'static str, String),
    /// Most twins have none of [`PAIR_LABELS`].
    Missing,
}

/// The sampled series with one value of a pair label.
#[derive(Default)]
struct TwinGroup<'s> {
    series: usize,
    saved: usize,
    /// Series count by the values of the replica label and of the other pair label: the Prometheus
    /// Operator gives its servers the same names in each cluster.
    of_servers: BTreeMap<(&'s str, Option<&'s str>), usize>,
}

impl TwinGroup<'_> {
    /// Nodes store both servers if one lacks over a quarter of the other's series.
    fn has_shards(&self) -> bool {
        let lacking = self.series - self.of_servers.values().max().unwrap_or(&0);
        lacking >= LACKING_MIN && lacking * 4 > self.series
    }
}

impl Sampled {
    fn servers_by(&self, replica: usize) -> impl Iterator<Item = &str> {
        self.servers.iter().filter(move |(at, _)| *at == replica).map(|(_, value)| &**value)
    }

    fn saved_by(&self, replica: usize) -> usize {
        self.servers_by(replica).skip(1).count()
    }
}

impl PairSaving {
    /// `None` if no series has a twin.
    pub(super) fn of(sample: &TwinSample, replica_labels: &[String]) -> Option<PairSaving> {
        let each = (0..replica_labels.len())
            .map(|at| (sample.values().map(|series| series.saved_by(at)).sum::<usize>(), at));
        let (saved, replica) = each.max().filter(|(saved, _)| *saved > 0)?;
        let each = (0..PAIR_LABELS.len()).map(|at| by_pair_label(sample, replica, at));
        // `max_by_key` picks the last of equals, so reverse the order to prefer Mimir's default.
        let usable = each.filter(|(own, _)| own * 2 > saved).rev();
        let best = usable.max_by_key(|(own, label)| (matches!(label, PairLabel::Fits(_)), *own));
        let (saved, pair_label) = best.unwrap_or((saved, PairLabel::Missing));
        let series = sample.values().map(|it| it.servers.len() + usize::from(it.is_unlabeled));
        Some(PairSaving {
            series: scaled(series.sum(), sample),
            series_saved: scaled(saved, sample),
            replica_label: replica_labels[replica].clone(),
            pair_label,
        })
    }
}

/// How many sampled series `PAIR_LABELS[at]` would save as the pair label, and whether it fits.
fn by_pair_label(sample: &TwinSample, replica: usize, at: usize) -> (usize, PairLabel) {
    let mut groups: BTreeMap<&str, TwinGroup<'_>> = BTreeMap::new();
    for series in sample.values().filter(|series| series.servers_by(replica).next().is_some()) {
        let Some(name) = &series.pair_names[at] else { continue };
        let group = groups.entry(name).or_default();
        group.series += 1;
        group.saved += series.saved_by(replica);
        let other = series.pair_names[1 - at].as_deref();
        for server in series.servers_by(replica) {
            *group.of_servers.entry((server, other)).or_default() += 1;
        }
    }
    let label = match groups.iter().find(|(_, group)| group.has_shards()) {
        Some((name, _)) => PairLabel::Shared(PAIR_LABELS[at], (*name).to_owned()),
        None => PairLabel::Fits(PAIR_LABELS[at]),
    };
    (groups.values().map(|group| group.saved).sum(), label)
}

/// Extrapolates a count. A full sample covers the fraction `last hash / u64::MAX` of all series.
fn scaled(count: usize, sample: &TwinSample) -> u64 {
    let last = sample.keys().next_back().filter(|_| sample.len() == SAMPLED_MAX);
    let share = last.map_or(1.0, |hash| *hash as f64 / u64::MAX as f64);
    (count as f64 / share).round() as u64
}
