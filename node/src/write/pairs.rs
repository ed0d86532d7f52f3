//! Stores an HA pair once. See ADR 0062.
//!
//! The elected server's samples are stored without their replica label. A standby's requests stay
//! in memory until a check has shown that they are not needed, or until it takes over. A sample
//! that is stored with its label is never wrong, since queries deduplicate it. So that is the way
//! out of every limit and every uncertainty.
//!
//! `plan` decides. `filter` takes the samples of one server out of a body, `receiving` deals with
//! them before the response, and `keeping`, `checking` and `endings` afterwards. All store them
//! through `releasing`. After a switch, `sweeping` ends the series that `orphans` picks.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use cluster::state::PairKey;
use parking_lot::Mutex;
use proto::TenantName;

use super::relabeling::Split;
use super::request::AcceptedTime;
use crate::tenants::fair_budget::{FairBudget, Held};
use crate::tenants::pair_settings::PairSettings;

mod checking;
mod endings;
mod filter;
mod keeping;
mod orphans;
mod plan;
mod receiving;
mod releasing;
mod sweeping;

pub(super) use filter::{PairFilter, Received};

/// The version of remote write.
#[derive(Clone, Copy)]
pub(super) enum Protocol {
    One,
    Two,
}

/// One server of an HA pair.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Server {
    pair: PairKey,
    name: String,
}

/// A request as it was sent, which is its smallest form, and all that is needed to read it again.
struct Body {
    tenant: TenantName,
    settings: PairSettings,
    protocol: Protocol,
    split: Option<Split>,
    bytes: Box<[u8]>,
    /// In cluster time.
    arrived_ms: i64,
    /// Set once it outlasts its response.
    memory: OnceLock<Held>,
}

/// The samples that one server has in a body, within some times.
#[derive(Clone)]
struct Kept {
    body: Arc<Body>,
    times: AcceptedTime,
    /// If so, they are kept only to notice when the servers are twins again.
    is_stored: bool,
    /// Whether those that continue an earlier fill are stored.
    is_continued: bool,
}

/// The requests of standbys that a node keeps.
pub(crate) struct Standbys {
    budget: Arc<FairBudget>,
    arrived: Mutex<Arrived>,
    /// Only the worker uses these, but they must outlast its restart.
    queues: tokio::sync::Mutex<BTreeMap<Server, keeping::Queue>>,
}

/// What the worker has yet to take.
#[derive(Default)]
struct Arrived {
    kept: Vec<(Server, Kept)>,
    endings: Vec<(Server, endings::Endings)>,
    /// When the node began to stop.
    stopping_ms: Option<i64>,
    /// When it last looked into a request that it could not keep.
    recalled_ms: i64,
}

impl Default for Standbys {
    fn default() -> Standbys {
        let budget = FairBudget::new(0);
        Standbys { budget, arrived: Mutex::default(), queues: Default::default() }
    }
}

impl Standbys {
    /// `--receive.standby-bytes-max`.
    pub(crate) fn budget(&self) -> &Arc<FairBudget> {
        &self.budget
    }
}
