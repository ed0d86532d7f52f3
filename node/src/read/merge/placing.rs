//! Computes the labels of the answer from those of the sources. [`Placing::place`] works on numbers
//! only and needs no lock, so several threads can share the work.

use std::hash::{BuildHasher, Hasher};
use std::ops::Range;

use proto::HashKey;
use query::{Interner, PairId};
use storage::PackedSeries;

use super::LabelRules;

/// Most series in one item of work.
pub(super) const ITEM_SERIES: usize = 1024;

/// What the answer makes of a label pair of a source.
#[derive(Clone, Copy)]
struct Translated {
    pair: PairId,
    role: Role,
}

#[derive(Clone, Copy)]
enum Role {
    BeforeTenant,
    AfterTenant,
    Dropped,
}

/// All series, cut into items of work.
pub(super) struct Placing<'p> {
    parts: &'p [PackedSeries],
    /// The pairs of each part, by their numbers there.
    translated: Vec<Vec<Translated>>,
    items: Vec<Item>,
}

/// Some series of one group.
struct Item {
    part: usize,
    group: usize,
    tenant: PairId,
    series: Range<usize>,
}

/// The labels that the answer shows for some series of one group.
pub(super) struct Placed {
    pub part: u32,
    pub group: u32,
    /// Index of the first series.
    pub first: usize,
    /// Labels of all series, one series after the other, each sorted by name.
    pub pairs: Vec<PairId>,
    /// For each series the end of its labels in `pairs`, and their hash.
    pub series: Vec<(usize, u64)>,
    /// The series that lost labels, counted from `first`, and these labels.
    pub dropped: Vec<(usize, Vec<PairId>)>,
}

impl<'p> Placing<'p> {
    pub(super) fn of(
        parts: &'p [PackedSeries],
        rules: &LabelRules,
        names: &mut Interner,
    ) -> Placing<'p> {
        let translated = parts.iter().map(|part| translate(part, rules, names)).collect();
        let mut items = Vec::new();
        for (part, packed) in parts.iter().enumerate() {
            for (group, of) in packed.groups().iter().enumerate() {
                let tenant = names.intern(&rules.tenant_label, of.tenant().as_str());
                items.extend((0..of.len()).step_by(ITEM_SERIES).map(|start| {
                    let series = start..(start + ITEM_SERIES).min(of.len());
                    Item { part, group, tenant, series }
                }));
            }
        }
        Placing { parts, translated, items }
    }

    pub(super) fn items(&self) -> usize {
        self.items.len()
    }

    pub(super) fn place(&self, item: usize) -> Placed {
        let Item { part, group, tenant, ref series } = self.items[item];
        let of = &self.parts[part].groups()[group];
        let translated = &self.translated[part];
        let room = series.len() * (of.numbers(series.start).len() + 1);
        let mut placed = Placed {
            part: part as u32,
            group: group as u32,
            first: series.start,
            pairs: Vec::with_capacity(room),
            series: Vec::with_capacity(series.len()),
            dropped: Vec::new(),
        };
        series.clone().for_each(|index| placed.add(of.numbers(index), translated, tenant));
        placed
    }
}

impl Placed {
    /// Adds the labels of a series. The tenant's label goes where its name belongs.
    fn add(&mut self, numbers: &[u32], translated: &[Translated], tenant: PairId) {
        proto::throttle::point();
        let start = self.pairs.len();
        let mut tenant = Some(tenant);
        let mut dropped = Vec::new();
        for number in numbers {
            let Translated { pair, role } = translated[*number as usize];
            match role {
                Role::Dropped => {
                    dropped.push(pair);
                    continue;
                }
                Role::BeforeTenant => {}
                Role::AfterTenant => self.pairs.extend(tenant.take()),
            }
            self.pairs.push(pair);
        }
        self.pairs.extend(tenant);
        if !dropped.is_empty() {
            self.dropped.push((self.series.len(), dropped));
        }
        self.series.push((self.pairs.len(), hash_of(&self.pairs[start..])));
    }
}

fn translate(packed: &PackedSeries, rules: &LabelRules, names: &mut Interner) -> Vec<Translated> {
    let tenant_label = rules.tenant_label.as_str();
    let mut translated = Vec::with_capacity(packed.pairs().len());
    for number in 0..packed.pairs().len() as u32 {
        proto::throttle::point();
        let labels = packed.pairs().pair(number);
        let (name, value) = labels.iter().next().expect("a pair is a label set of one");
        let is_dropped = name == tenant_label || rules.replica_labels.iter().any(|l| l == name);
        let role = match is_dropped {
            true => Role::Dropped,
            false if name < tenant_label => Role::BeforeTenant,
            false => Role::AfterTenant,
        };
        translated.push(Translated { pair: names.intern(name, value), role });
    }
    translated
}

pub(super) fn hash_of(pairs: &[PairId]) -> u64 {
    let mut hasher = HashKey::default().build_hasher();
    pairs.iter().for_each(|pair| hasher.write_u32(*pair));
    hasher.finish()
}
