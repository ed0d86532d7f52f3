//! A query and its answer.

use std::collections::BTreeSet;

use proto::{Labels, Matcher, TenantName};

use crate::workload::SeriesKey;

/// A query for samples.
#[derive(Clone, Debug)]
pub struct Question {
    /// The node that was asked.
    pub node: String,
    /// The tenants that the query selects; `None` for all.
    pub tenants: Option<BTreeSet<TenantName>>,
    /// Matchers on the labels; all must hold.
    pub matchers: Vec<Matcher>,
    /// First timestamp of the data, inclusive.
    pub from_ms: i64,
    /// Last timestamp of the data, inclusive.
    pub to_ms: i64,
    /// When the query was sent.
    pub started_ms: i64,
    /// Samples before this time may be gone.
    pub expired_before_ms: i64,
    /// Since when no fault has been on; `None` while one is. A sample that was shown since then may
    /// not vanish.
    pub calm_since_ms: Option<i64>,
    /// Whether the answer contains stale markers. PromQL hides them.
    pub shows_stale: bool,
}

impl Question {
    /// `{matchers}[range]`, evaluated at `at_ms`; the range is open to the left. It asks for all
    /// tenants, without expiry and with faults.
    pub fn range(node: &str, matchers: Vec<Matcher>, at_ms: i64, range_ms: i64) -> Question {
        Question {
            node: node.to_owned(),
            tenants: None,
            matchers,
            from_ms: at_ms - range_ms + 1,
            to_ms: at_ms,
            started_ms: at_ms,
            expired_before_ms: i64::MIN,
            calm_since_ms: None,
            shows_stale: false,
        }
    }

    /// Whether the query selects a series.
    pub fn takes(&self, key: &SeriesKey) -> bool {
        self.takes_tenant(&key.tenant) && self.takes_labels(&key.labels)
    }

    pub(super) fn takes_tenant(&self, tenant: &TenantName) -> bool {
        self.tenants.as_ref().is_none_or(|tenants| tenants.contains(tenant))
    }

    fn takes_labels(&self, labels: &Labels) -> bool {
        self.matchers.iter().all(|m| m.matches(labels.get(m.name()).unwrap_or("")))
    }
}

/// A series of an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadSeries {
    /// Its tenant, and its labels without the tenant's.
    pub key: SeriesKey,
    /// Timestamps and bits of values, in the order of the answer.
    pub samples: Vec<(i64, u64)>,
}

/// The answer to a [`Question`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// When the answer arrived.
    pub ended_ms: i64,
    /// Whether the answer has no warning that it may lack samples.
    pub is_complete: bool,
    pub series: Vec<ReadSeries>,
}
