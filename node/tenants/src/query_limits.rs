//! Limits on the queries of a tenant.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use config::yaml::count;
use parking_lot::Mutex;
use proto::TenantName;
use serde::Deserialize;

use super::fair_budget::{FairBudget, Held};
use super::limits_file::Limits;

/// What the section `read` of the limits file says of a tenant. 0 means "no limit".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct QueryLimits {
    /// Queries that a node runs at the same time.
    #[serde(deserialize_with = "count")]
    pub max_concurrent_queries: Option<u64>,
    /// Bytes that a query may hold.
    #[serde(deserialize_with = "count")]
    pub max_fetched_chunk_bytes_per_query: Option<u64>,
    /// CPU that all its reads may use on a node.
    pub max_query_cores: Option<Cores>,
}

/// A number of cores, such as 0.25.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "f64")]
pub struct Cores {
    thousandths: u32,
}

impl TryFrom<f64> for Cores {
    type Error = String;

    fn try_from(cores: f64) -> Result<Cores, String> {
        if cores != 0.0 && !(0.01..=10_000.0).contains(&cores) {
            return Err(format!(
                "max_query_cores is {cores}: give 0.01 to 10000, or 0 for no limit"
            ));
        }
        Ok(Cores { thousandths: (cores * 1000.0).round() as u32 })
    }
}

impl Cores {
    /// The time in which these cores do so much work.
    pub fn time_for(self, cpu_time: Duration) -> Duration {
        cpu_time * 1000 / self.thousandths
    }

    /// The threads that it takes to use them.
    pub fn rounded_up(self) -> usize {
        self.thousandths.div_ceil(1000) as usize
    }
}

impl std::fmt::Display for Cores {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", f64::from(self.thousandths) / 1000.0)
    }
}

impl QueryLimits {
    /// These limits where there are any, and the others elsewhere.
    pub(super) fn over(self, others: QueryLimits) -> QueryLimits {
        let bytes = self.max_fetched_chunk_bytes_per_query;
        QueryLimits {
            max_concurrent_queries: self.max_concurrent_queries.or(others.max_concurrent_queries),
            max_fetched_chunk_bytes_per_query: bytes.or(others.max_fetched_chunk_bytes_per_query),
            max_query_cores: self.max_query_cores.or(others.max_query_cores),
        }
    }

    /// `max_query_cores`, unless there is no limit.
    pub fn cores(&self) -> Option<Cores> {
        self.max_query_cores.filter(|cores| cores.thousandths > 0)
    }

    /// Most bytes that a query may hold on a node where all queries may hold `all` together.
    pub fn bytes_max(&self, all: u64) -> u64 {
        match self.max_fetched_chunk_bytes_per_query {
            None => all / 2,
            Some(0) => all,
            Some(limit) => limit.min(all),
        }
    }
}

/// Slots of the tenants that may run only so many reads.
#[derive(Debug, Default)]
pub struct TenantSlots {
    /// The slots that are in use or awaited.
    tenants: Mutex<BTreeMap<TenantName, Weak<FairBudget>>>,
}

impl TenantSlots {
    /// Waits for a slot of each of these tenants that has a limit. While one of them has none, the
    /// query holds no slots of the others.
    pub async fn take(
        &self,
        tenants: impl IntoIterator<Item = &TenantName>,
        limits: &Limits,
    ) -> Vec<Held> {
        let mut needed = Vec::new();
        for tenant in tenants {
            let limit = limits.of_queries(tenant).max_concurrent_queries.unwrap_or(0);
            if limit > 0 {
                needed.push(self.of(tenant, limit));
            }
        }
        let mut awaited = 0;
        while let Some(slots) = needed.get(awaited) {
            let mut held = vec![slots.take(&None, 1).await];
            let others = (0..needed.len()).filter(|at| *at != awaited);
            let mut missing = None;
            for at in others {
                match needed[at].try_take(&None, 1) {
                    Some(slot) => held.push(slot),
                    None => missing = Some(at),
                }
            }
            match missing {
                Some(at) => awaited = at,
                None => return held,
            }
        }
        Vec::new()
    }

    /// The slots of a tenant. After a change of the limit there are new ones.
    pub fn of(&self, tenant: &TenantName, limit: u64) -> Arc<FairBudget> {
        let mut tenants = self.tenants.lock();
        let known = tenants.get(tenant).and_then(Weak::upgrade);
        if let Some(slots) = known.filter(|slots| slots.total() == limit) {
            return slots;
        }
        tenants.retain(|_, slots| slots.strong_count() > 0);
        let slots = FairBudget::new(limit);
        tenants.insert(tenant.clone(), Arc::downgrade(&slots));
        slots
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn a_query_over_several_tenants_takes_a_slot_of_each() {
        let limits = "read:\n  default: {max_concurrent_queries: 2}\n  \
                      tenants: {a: {max_concurrent_queries: 1}, c: {max_concurrent_queries: 0}}\n";
        let limits = Limits::fixed(limits).unwrap();
        let names = ["a", "b", "c"].map(|name| TenantName::new(name).unwrap());
        let [a, b, c] = &names;
        let slots = TenantSlots::default();
        let take = |tenants: Vec<&TenantName>| slots.take(tenants, &limits).now_or_never();
        let all = take(vec![a, b, c]).expect("nothing runs");
        assert_eq!(all.len(), 2, "c has no limit");
        assert!(take(vec![a]).is_none(), "a has one slot");
        let second = take(vec![b]).expect("b has two");
        assert!(take(vec![b]).is_none());
        assert!(take(vec![c]).is_some());
        drop(all);
        assert!(take(vec![a]).is_some() && take(vec![b]).is_some());
        drop(second);
        take(vec![c]);
        assert!(take(vec![a]).is_some());
        assert_eq!(slots.tenants.lock().len(), 1, "idle tenants are forgotten");
    }

    #[test]
    fn no_query_may_hold_more_than_all_queries() {
        let limit = |bytes| QueryLimits {
            max_fetched_chunk_bytes_per_query: bytes,
            ..QueryLimits::default()
        };
        for (given, expected) in [(None, 50), (Some(0), 100), (Some(70), 70), (Some(200), 100)] {
            assert_eq!(limit(given).bytes_max(100), expected, "{given:?}");
        }
    }
}
