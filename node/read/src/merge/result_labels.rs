//! Computes each series' labels in the result: drops replica labels, and adds tenant and external
//! labels. [`Placing::place`] uses only interned IDs and no lock, so threads can share the work.

use std::hash::{BuildHasher, Hasher};
use std::ops::Range;

use proto::HashKey;
use query::{Interner, NameId, PairId};
use storage::PackedSeries;

use crate::context::LabelRules;
use crate::context::label_rules::EXPORTED;

/// The maximum number of series in one work item.
pub(super) const ITEM_SERIES: usize = 1024;

/// How a source's label pair appears in the result.
#[derive(Clone, Copy)]
struct Translated {
    pair: PairId,
    role: LabelRole,
    /// How many of the added labels sort before this one.
    added_before: u32,
}

#[derive(Clone, Copy)]
enum LabelRole {
    Kept,
    /// The label has the name of an external label, and replaces that label.
    Overriding,
    /// The sender set a label with the name of the tenant label; see [`export`].
    SentTenant,
    Dropped,
}

/// All series, split into work items.
pub(super) struct Placing<'p> {
    parts: &'p [PackedSeries],
    /// The label pairs of each part, indexed by their numbers in that part.
    translated: Vec<Vec<Translated>>,
    items: Vec<PlacingItem>,
}

struct PlacingItem {
    part: usize,
    group: usize,
    /// The tenant's label and the external ones, sorted by name.
    added: Vec<PairId>,
    /// Where `added` lacks the tenant's label that other items have, or else its length.
    gap: usize,
    series: Range<usize>,
}

/// The result's labels for the series of one work item.
pub(super) struct PlacedLabels {
    pub part: u32,
    pub group: u32,
    /// Index of the first series.
    pub first: usize,
    /// Labels of all series, one series after the other, each sorted by name.
    pub pairs: Vec<PairId>,
    /// For each series the end of its labels in `pairs`, and their hash.
    pub series: Vec<(usize, u64)>,
    /// The dropped labels, each with the offset of its series from `first`.
    pub dropped: Vec<(usize, PairId)>,
    /// The series that were sent with a tenant label, and that label. See [`export`].
    pub sent_tenants: Vec<(usize, PairId)>,
}

impl<'p> Placing<'p> {
    pub(super) fn of(
        parts: &'p [PackedSeries],
        rules: &LabelRules,
        names: &mut Interner,
    ) -> Placing<'p> {
        let external = rules.external_labels.iter().filter(|(name, _)| !rules.is_replica(name));
        let mut added_names: Vec<&str> = external.clone().map(|(name, _)| name.as_str()).collect();
        let external: Vec<PairId> =
            external.map(|(name, value)| names.intern(name, value)).collect();
        let tenant_at = added_names.partition_point(|name| *name < rules.tenant_label.as_str());
        if !rules.hides_tenant {
            added_names.insert(tenant_at, &rules.tenant_label);
        }
        let translated =
            parts.iter().map(|part| translate(part, rules, &added_names, names)).collect();
        let mut items = Vec::new();
        for (part, packed) in parts.iter().enumerate() {
            for (group, of) in packed.groups().iter().enumerate() {
                let tenant = [names.intern(&rules.tenant_label, of.tenant().as_str())];
                let is_labeled = rules.labels_tenant(of.tenant().as_str());
                let tenant = if is_labeled { &tenant[..] } else { &[] };
                let has_gap = !is_labeled && !rules.hides_tenant;
                items.extend((0..of.len()).step_by(ITEM_SERIES).map(|start| {
                    let series = start..(start + ITEM_SERIES).min(of.len());
                    let added = [&external[..tenant_at], tenant, &external[tenant_at..]].concat();
                    let gap = if has_gap { tenant_at } else { added.len() };
                    PlacingItem { part, group, added, gap, series }
                }));
            }
        }
        Placing { parts, translated, items }
    }

    pub(super) fn items(&self) -> usize {
        self.items.len()
    }

    pub(super) fn place(&self, item: usize) -> PlacedLabels {
        let PlacingItem { part, group, ref added, gap, ref series } = self.items[item];
        let of = &self.parts[part].groups()[group];
        let translated = &self.translated[part];
        let room = series.len() * (of.numbers(series.start).len() + added.len());
        let mut placed = PlacedLabels {
            part: part as u32,
            group: group as u32,
            first: series.start,
            pairs: Vec::with_capacity(room),
            series: Vec::with_capacity(series.len()),
            dropped: Vec::new(),
            sent_tenants: Vec::new(),
        };
        series.clone().for_each(|index| placed.add(of.numbers(index), translated, added, gap));
        placed
    }
}

impl PlacedLabels {
    /// Appends the labels of one series, merged with the `added` labels in order of name.
    fn add(&mut self, numbers: &[u32], translated: &[Translated], added: &[PairId], gap: usize) {
        proto::throttle::point();
        let start = self.pairs.len();
        // Writing to a slice is much faster than pushing each pair.
        self.pairs.resize(start + numbers.len() + added.len(), 0);
        let mut free = self.pairs[start..].iter_mut();
        let mut put = |pair| *free.next().expect("there is room for all") = pair;
        let mut next = 0;
        for number in numbers {
            let Translated { pair, role, added_before } = translated[*number as usize];
            let added_before = added_before as usize - usize::from(added_before as usize > gap);
            while next < added_before {
                put(added[next]);
                next += 1;
            }
            match role {
                LabelRole::Kept | LabelRole::Overriding => put(pair),
                LabelRole::SentTenant => self.sent_tenants.push((self.series.len(), pair)),
                LabelRole::Dropped => self.dropped.push((self.series.len(), pair)),
            }
            next += usize::from(matches!(role, LabelRole::Overriding));
        }
        added[next..].iter().copied().for_each(put);
        let unused = free.len();
        self.pairs.truncate(self.pairs.len() - unused);
        self.series.push((self.pairs.len(), hash_of(&self.pairs[start..])));
    }
}

fn translate(
    packed: &PackedSeries,
    rules: &LabelRules,
    added_names: &[&str],
    names: &mut Interner,
) -> Vec<Translated> {
    let tenant = packed.groups().first().map(|group| group.tenant().as_str());
    let tenant = tenant.filter(|_| !rules.keeps_own_name);
    let mut translated = Vec::with_capacity(packed.pairs().len());
    // Most pairs have one of a few names, such as `pod` and `instance`.
    let mut recent: [(&str, NameId, LabelRole, u32); 8] = [("", 0, LabelRole::Kept, 0); 8];
    let mut oldest = (0..recent.len()).cycle();
    for (name, value) in packed.pairs().texts() {
        proto::throttle::point();
        let at = recent.iter().position(|known| known.0 == name).unwrap_or_else(|| {
            let added_before = added_names.partition_point(|added| *added < name);
            let role = if name == rules.tenant_label && !rules.hides_tenant {
                LabelRole::SentTenant
            } else if rules.is_replica(name) {
                LabelRole::Dropped
            } else if added_names.get(added_before) == Some(&name) {
                LabelRole::Overriding
            } else {
                LabelRole::Kept
            };
            let at = oldest.next().unwrap_or(0);
            recent[at] = (name, names.intern_name(name), role, added_before as u32);
            at
        });
        let (_, id, mut role, added_before) = recent[at];
        if rules.hides_tenant && name == rules.tenant_label && tenant == Some(value) {
            role = LabelRole::Dropped;
        }
        translated.push(Translated { pair: names.intern_value(id, value), role, added_before });
    }
    translated
}

/// Renames a tenant label that the sender set, by prefixing [`EXPORTED`] until the name is free.
/// Prometheus does the same with a scraped label that conflicts with a target label. The name
/// depends on the series, so this needs the dictionary.
pub(super) fn export(
    sent: PairId,
    shown: &mut Vec<PairId>,
    dropped: &mut Vec<PairId>,
    rules: &LabelRules,
    names: &mut Interner,
) {
    let mut name = rules.exported(1);
    while shown.iter().chain(dropped.iter()).any(|pair| names.pair(*pair).0 == name) {
        name.insert_str(0, EXPORTED);
    }
    let value = names.value(sent).to_owned();
    let pair = names.intern(&name, &value);
    let labels = if rules.is_replica(&name) { dropped } else { shown };
    let at = labels.partition_point(|other| names.pair(*other).0 < name.as_str());
    labels.insert(at, pair);
}

pub(super) fn hash_of(pairs: &[PairId]) -> u64 {
    let mut hasher = HashKey::default().build_hasher();
    let (couples, rest) = pairs.as_chunks();
    couples.iter().for_each(|[a, b]| hasher.write_u64(u64::from(*a) << 32 | u64::from(*b)));
    rest.iter().for_each(|pair| hasher.write_u32(*pair));
    hasher.finish()
}
