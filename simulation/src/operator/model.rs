//! What each tenant has. A response without a warning has all that was neither deleted nor lost
//! (I37), and no response has anything else (I41).

use std::collections::{BTreeMap, BTreeSet};

use crate::Violation;

/// Who a sample was stored for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    Tenant(&'static str),
    /// A block of Thanos with this value of the label `env`. The adoption gives it a tenant.
    Thanos(&'static str),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sample {
    pub owner: Owner,
    /// The values of its labels `user` and `series`.
    pub user: String,
    pub series: usize,
    pub time_ms: i64,
}

/// How sure it is that a sample is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    OnDisks,
    InBucket,
    /// It may be lost, and nobody has accepted that: a response without it must warn.
    AtRisk,
    /// It may come and go.
    Unsure,
}

/// The tenant of Thanos' blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Adoption {
    #[default]
    None,
    Named(&'static str),
    ByEnv,
}

/// A deletion of series.
#[derive(Clone, Debug)]
pub struct Deletion {
    pub tenant: &'static str,
    pub user: String,
    /// Only this series of the user.
    pub series: Option<usize>,
    pub start_ms: i64,
    pub end_ms: i64,
    /// Unique, so that it tells the records of this deletion from others.
    pub selector: String,
}

impl Deletion {
    /// A deleted sample of Thanos stays deleted under any adoption.
    fn covers(&self, sample: &Sample) -> bool {
        (sample.owner == Owner::Tenant(self.tenant) || matches!(sample.owner, Owner::Thanos(_)))
            && self.user == sample.user
            && self.series.is_none_or(|only| only == sample.series)
            && (self.start_ms..=self.end_ms).contains(&sample.time_ms)
    }
}

/// A sample as a response shows it: tenant, user, series and time.
pub type Shown = (String, String, usize, i64);

/// What a response has.
#[derive(Debug, Default)]
pub struct Expected {
    pub needed: BTreeSet<Shown>,
    pub allowed: BTreeSet<Shown>,
}

#[derive(Default)]
pub struct Model {
    pub samples: BTreeMap<Sample, Fate>,
    /// The samples of deleted tenants. Copies of their blocks may turn up again.
    pub buried: BTreeMap<Sample, Fate>,
    pub deletions: Vec<Deletion>,
    pub adoption: Adoption,
    /// By tenant and name. `false` for a removed one, which old disks may bring back.
    pub rule_groups: BTreeMap<(String, String), bool>,
}

impl Model {
    pub fn tenant_of(&self, owner: Owner) -> Option<&'static str> {
        match (owner, self.adoption) {
            (Owner::Tenant(tenant), _) | (Owner::Thanos(tenant), Adoption::ByEnv) => Some(tenant),
            (Owner::Thanos(_), Adoption::Named(tenant)) => Some(tenant),
            (Owner::Thanos(_), Adoption::None) => None,
        }
    }

    pub fn is_deleted(&self, sample: &Sample) -> bool {
        self.deletions.iter().any(|deletion| deletion.covers(sample))
    }

    /// Gives all samples with one fate another one.
    pub fn change(&mut self, from: Fate, to: Fate) {
        self.samples.values_mut().filter(|fate| **fate == from).for_each(|fate| *fate = to);
    }

    pub fn delete_tenant(&mut self, tenant: &str) {
        let of_tenant = Vec::from_iter(self.deletions.iter().filter(|it| it.tenant == tenant));
        let gone = self.samples.iter().filter(|(sample, _)| {
            self.tenant_of(sample.owner) == Some(tenant)
                || of_tenant.iter().any(|deletion| deletion.covers(sample))
        });
        let gone = Vec::from_iter(gone.map(|(sample, fate)| (sample.clone(), *fate)));
        for (sample, fate) in gone {
            let is_whole = fate == Fate::InBucket && !self.is_deleted(&sample);
            self.samples.remove(&sample);
            self.buried.insert(sample, if is_whole { fate } else { Fate::Unsure });
        }
        self.deletions.retain(|deletion| deletion.tenant != tenant);
        self.rule_groups.retain(|(of, _), _| of != tenant);
    }

    /// Lets the buried samples of these owners be shown again.
    pub fn unbury(&mut self, is_wanted: impl Fn(Owner) -> bool, is_sure: bool) {
        for (sample, fate) in self.buried.iter().filter(|(sample, _)| is_wanted(sample.owner)) {
            self.samples.entry(sample.clone()).or_insert(if is_sure {
                *fate
            } else {
                Fate::Unsure
            });
        }
    }

    /// What a query for one tenant, or for all, has of some times.
    pub fn expected(&self, only: Option<&str>, times: std::ops::Range<i64>) -> Expected {
        let mut expected = Expected::default();
        for (sample, fate) in &self.samples {
            let tenant = self.tenant_of(sample.owner);
            let Some(tenant) = tenant.filter(|it| only.is_none_or(|only| only == *it)) else {
                continue;
            };
            if times.contains(&sample.time_ms) && !self.is_deleted(sample) {
                let shown = (tenant.to_owned(), sample.user.clone(), sample.series, sample.time_ms);
                expected.needed.extend((*fate != Fate::Unsure).then(|| shown.clone()));
                expected.allowed.insert(shown);
            }
        }
        expected
    }
}

/// Compares what a response has with the least and the most that it may have.
pub fn judge<T: Ord + std::fmt::Debug>(
    found: &BTreeSet<T>,
    [needed, allowed]: [&BTreeSet<T>; 2],
    has_warned: bool,
) -> Result<(), Violation> {
    if let Some(extra) = found.difference(allowed).next() {
        return Err(Violation::new("I41", format!("has {extra:?}, which is deleted")));
    }
    match needed.difference(found).next().filter(|_| !has_warned) {
        Some(gone) => Err(Violation::new("I37", format!("lacks {gone:?} and does not warn"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(owner: Owner, user: &str) -> Sample {
        Sample { owner, user: user.to_owned(), series: 0, time_ms: 5 }
    }

    fn users(shown: &BTreeSet<Shown>) -> Vec<&str> {
        shown.iter().map(|shown| shown.1.as_str()).collect()
    }

    #[test]
    fn a_deleted_tenant_takes_what_it_has_adopted_and_leaves_the_rest() {
        let mut model = Model { adoption: Adoption::ByEnv, ..Model::default() };
        model.samples.extend([
            (sample(Owner::Tenant("a"), "own"), Fate::OnDisks),
            (sample(Owner::Thanos("a"), "adopted"), Fate::InBucket),
            (sample(Owner::Thanos("b"), "other"), Fate::InBucket),
            (sample(Owner::Tenant("b"), "unsure"), Fate::Unsure),
        ]);
        model.delete_tenant("a");
        model.adoption = Adoption::Named("a");
        let Expected { needed, allowed } = model.expected(None, 0..10);
        assert_eq!((users(&needed), users(&allowed)), (vec!["other"], vec!["other", "unsure"]));
    }

    #[test]
    fn a_warning_excuses_what_is_missing_and_never_what_is_deleted() {
        let bounds = [&BTreeSet::from([1]), &BTreeSet::from([1, 2])];
        let broken = |found: &[i32], has_warned| {
            judge(&found.iter().copied().collect(), bounds, has_warned).err().map(|it| it.invariant)
        };
        assert_eq!([broken(&[1], false), broken(&[2], true)], [None, None]);
        assert_eq!([broken(&[2], false), broken(&[1, 3], true)], [Some("I37"), Some("I41")]);
    }
}
