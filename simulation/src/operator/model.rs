//! What each tenant has. A response without a warning has all that was neither deleted nor lost
//! (I37), and no response has anything else (I41).

use std::collections::{BTreeMap, BTreeSet};

use proto::Labels;

use super::retaining::Cutoffs;

pub const REPLICA_LABEL: &str = "prometheus_replica";
/// The servers of an HA pair.
pub const PAIR: &[Option<u8>] = &[Some(0), Some(1)];
/// The second server scrapes so much later. That is less than a tick, so it is past at any query.
pub const LAG_MS: i64 = 17;

/// Who a sample was stored for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    Tenant(&'static str),
    /// A block of Thanos with this value of the label `env`. The adoption gives it a tenant.
    Thanos(&'static str),
}

/// What one server has seen of one series at one time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scrape {
    /// The values of its labels `user` and `series`.
    pub user: String,
    pub series: usize,
    pub time_ms: i64,
    /// The value of its replica label.
    pub server: Option<u8>,
}

impl Scrape {
    /// `first_ms` is when the first server scrapes.
    pub fn new(user: &str, series: usize, server: Option<u8>, first_ms: i64) -> Scrape {
        let time_ms = first_ms + LAG_MS * i64::from(server.unwrap_or(0));
        Scrape { user: user.to_owned(), series, time_ms, server }
    }

    /// No two have the same value. It is a whole number of 48 bits, so that sums are exact.
    pub fn value(&self) -> f64 {
        let Scrape { user, series, time_ms, server } = self;
        let text = format!("{user} {series} {time_ms} {server:?}");
        (xxhash_rust::xxh3::xxh3_64(text.as_bytes()) >> 16) as f64
    }

    pub fn labels(&self, further: Option<(&str, &str)>) -> Labels {
        let series = self.series.to_string();
        let server = self.server.map(|server| server.to_string());
        let mut pairs = vec![("__name__", "m"), ("series", &series), ("user", &self.user)];
        pairs.extend(server.as_deref().map(|server| (REPLICA_LABEL, server)));
        pairs.extend(further);
        Labels::from_pairs(pairs).expect("valid labels")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sample {
    pub owner: Owner,
    pub scrape: Scrape,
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
    /// Retention has deleted it. Only an import or a copy of its block brings it back.
    Expired,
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
            && self.user == sample.scrape.user
            && self.series.is_none_or(|only| only == sample.scrape.series)
            && (self.start_ms..=self.end_ms).contains(&sample.scrape.time_ms)
    }
}

/// A sample as a response shows it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shown {
    pub tenant: String,
    pub scrape: Scrape,
}

impl Shown {
    /// Another sample of the same series.
    pub fn with(&self, server: Option<u8>, time_ms: i64) -> Shown {
        let scrape = Scrape { server, time_ms, ..self.scrape.clone() };
        Shown { tenant: self.tenant.clone(), scrape }
    }
}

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
    /// By the selector of a correction, the deletion that its undo brings.
    pub revisions: BTreeMap<String, Deletion>,
    pub cutoffs: Option<Cutoffs>,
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

    pub fn is_cut_off(&self, sample: &Sample) -> bool {
        self.cutoffs.is_some_and(|cutoffs| cutoffs.covers(sample))
    }

    /// Deleted or past its retention rule, whether or not it is erased yet.
    pub fn is_hidden(&self, sample: &Sample) -> bool {
        self.is_deleted(sample) || self.is_cut_off(sample)
    }

    /// Deletes the `old` samples, and shows those that were `hidden`.
    pub fn correct(&mut self, old: Deletion, hidden: Deletion) {
        self.deletions.retain(|deletion| deletion.selector != hidden.selector);
        self.revisions.insert(old.selector.clone(), hidden);
        self.deletions.push(old);
    }

    pub fn undo(&mut self, selector: &str) {
        self.deletions.retain(|deletion| deletion.selector != selector);
        self.deletions.extend(self.revisions.remove(selector));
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
            let is_whole = fate == Fate::InBucket && !self.is_hidden(&sample);
            self.samples.remove(&sample);
            self.buried.insert(sample, if is_whole { fate } else { Fate::Unsure });
        }
        self.deletions.retain(|deletion| deletion.tenant != tenant);
        self.cutoffs.take_if(|cutoffs| cutoffs.tenant == tenant);
        self.rule_groups.retain(|(of, _), _| of != tenant);
    }

    /// Lets the buried samples of these owners be shown again.
    pub fn unbury(&mut self, is_wanted: impl Fn(Owner) -> bool, is_sure: bool) {
        for (sample, fate) in self.buried.clone().into_iter().filter(|it| is_wanted(it.0.owner)) {
            self.add(sample, if is_sure { fate } else { Fate::Unsure });
        }
    }

    /// Records a sample of a block that was put into the bucket, unless it may be there already.
    pub fn add(&mut self, sample: Sample, fate: Fate) {
        if self.samples.get(&sample).is_none_or(|known| *known == Fate::Expired) {
            self.samples.insert(sample, fate);
        }
    }

    /// Lets the samples of one tenant, or of all, expire before a time.
    pub fn expire(&mut self, only: Option<&str>, before_ms: i64, owns_foreign: bool) {
        let old = self.samples.keys().filter(|sample| {
            sample.scrape.time_ms < before_ms
                && (owns_foreign || matches!(sample.owner, Owner::Tenant(_)))
                && self.tenant_of(sample.owner).is_some_and(|it| only.is_none_or(|only| only == it))
        });
        let old = Vec::from_iter(old.map(|sample| (sample.clone(), Fate::Expired)));
        self.samples.extend(old);
    }

    /// What a query for one tenant, or for all, has of some times.
    pub fn expected(&self, only: Option<&str>, times: std::ops::Range<i64>) -> Expected {
        let mut expected = Expected::default();
        for (sample, fate) in self.samples.iter().filter(|(_, fate)| **fate != Fate::Expired) {
            let tenant = self.tenant_of(sample.owner);
            let Some(tenant) = tenant.filter(|it| only.is_none_or(|only| only == *it)) else {
                continue;
            };
            if times.contains(&sample.scrape.time_ms) && !self.is_hidden(sample) {
                let shown = Shown { tenant: tenant.to_owned(), scrape: sample.scrape.clone() };
                expected.needed.extend((*fate != Fate::Unsure).then(|| shown.clone()));
                expected.allowed.insert(shown);
            }
        }
        expected
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(owner: Owner, user: &str) -> Sample {
        Sample { owner, scrape: Scrape::new(user, 0, None, 5) }
    }

    fn users(shown: &BTreeSet<Shown>) -> Vec<&str> {
        shown.iter().map(|shown| shown.scrape.user.as_str()).collect()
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
    fn only_old_samples_of_the_tenant_expire_and_those_of_thanos_once_they_are_owned() {
        let mut model = Model { adoption: Adoption::ByEnv, ..Model::default() };
        model.add(sample(Owner::Tenant("a"), "own"), Fate::Unsure);
        model.add(sample(Owner::Thanos("a"), "adopted"), Fate::InBucket);
        model.add(sample(Owner::Tenant("b"), "other"), Fate::InBucket);
        for (before_ms, owns_foreign, left) in
            [(5, true, "adopted own other"), (6, false, "adopted other"), (6, true, "other")]
        {
            model.expire(Some("a"), before_ms, owns_foreign);
            assert_eq!(users(&model.expected(None, 0..10).allowed).join(" "), left);
        }
        model.add(sample(Owner::Tenant("a"), "own"), Fate::InBucket);
        assert_eq!(users(&model.expected(None, 0..10).needed), ["own", "other"]);
    }
}
