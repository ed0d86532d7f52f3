//! Finds series that a migration from Thanos has split: the old samples have a label that the new
//! ones lack. Joining them would be a guess, so the reader gets a warning.

use std::collections::BTreeSet;

use query::{Interner, PairId};
use storage::PackedSeries;
use storage::packed::PackedGroup;

use super::Merger;
use super::result_labels::hash_of;
use crate::context::{LabelRules, Notice};

impl Merger {
    /// Returns a notice if a series exists both with and without one of the suspect labels.
    pub(super) fn split_series(
        &self,
        parts: &[PackedSeries],
        rules: &LabelRules,
        names: &mut Interner,
    ) -> Option<Notice> {
        let suspects = suspect_labels(parts, rules, names);
        if suspects.is_empty() && !self.has_sent_tenants {
            return None;
        }
        let exported = rules.exported(1);
        let mut own = Vec::new();
        let mut rest = Vec::new();
        (0..self.merged.len()).find_map(|index| {
            proto::throttle::point();
            let pairs = self.merged.pairs(index);
            let first = self.merged.series[index].first;
            let tenant = parts[first.part as usize].groups()[first.group as usize].tenant();
            own.clear();
            own.extend(pairs.iter().copied().filter(|pair| {
                suspects.contains(pair)
                    || self.has_sent_tenants && names.pair(*pair) == (&*exported, tenant.as_str())
            }));
            // The new samples may lack one of these labels, or all of them.
            let mut choices = own.chunks(1).chain((own.len() > 1).then_some(&own[..]));
            let lacking = choices.find(|lacking| {
                rest.clear();
                rest.extend(pairs.iter().copied().filter(|pair| !lacking.contains(pair)));
                self.find(&rest, hash_of(&rest)).is_some()
            })?;
            let label = names.pair(lacking[0]).0.to_owned();
            Some(match label == exported {
                true => Notice::SplitByTenant { label },
                false => Notice::SplitByLabel { label },
            })
        })
    }
}

/// The external labels with a single value. A label with several values, such as `cluster`,
/// distinguishes senders, and a series without it may be their sum.
fn suspect_labels(parts: &[PackedSeries], rules: &LabelRules, names: &mut Interner) -> Vec<PairId> {
    let groups = parts.iter().flat_map(PackedSeries::groups);
    let all = Vec::from_iter(BTreeSet::from_iter(groups.flat_map(PackedGroup::external_labels)));
    let single = all.chunk_by(|a, b| a.0 == b.0).filter_map(|values| match values {
        [(name, value)] if !rules.is_replica(name) => Some(names.intern(name, value)),
        _ => None,
    });
    single.collect()
}
