//! An entry of the Raft log.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use proto::NodeId;
use serde::{Deserialize, Serialize};

use super::custody::{CUSTODY_VERSION, CustodyChange};
use super::cutoffs::{CUTOFFS_VERSION, CutoffChange};
use super::expiry::{EXPIRY_VERSION, ExpiryChange};
use super::flags::{Endpoint, FLAGS_VERSION};
use super::pairs::{PAIRS_VERSION, PairChange, PairKey};
use super::placements::{Assignment, PLACEMENT_VERSION, Remains};
use super::restore::{Part, Restore};
use super::series_deletions::{DeletionChange, SERIES_DELETIONS_VERSION};
use super::zones::ZONES_VERSION;
use super::{Answer, ClusterState, Command};

/// Approximate size of one tenant or endpoint in an entry.
const TENANT_BYTES: usize = 200;

/// A change of the agreed state. Like a [`Command`], each may be applied twice without harm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Starts the next [generation](ClusterState::generation), unless the bucket has a later one.
    NextGeneration {
        /// The generation that the proposer has read from the bucket.
        seen: u64,
        /// Cluster time, milliseconds since 1970.
        time_ms: i64,
    },
    /// Applies one part of a backup.
    Restore {
        restore: Restore,
        part: Box<Part>,
    },
    /// Takes the next step between counting nodes and counting zones, if one is due.
    SwitchDomain {
        hashring: String,
        /// The log entry that all nodes with a lease have applied.
        applied: u64,
        /// Cluster time, milliseconds since 1970.
        time_ms: i64,
    },
    /// Finishes the moves of tenants that all nodes know, and begins others.
    Place {
        /// The log entry that all nodes with a lease have applied.
        applied: u64,
        /// Cluster time, milliseconds since 1970.
        time_ms: i64,
        moves: Vec<Assignment>,
    },
    /// Records what a node still holds of tenants that have left it.
    ReportRemains {
        node: NodeId,
        /// The last settled entry when the node began to look.
        settled: u64,
        remains: Remains,
    },
    DeleteSeries(DeletionChange),
    /// Changes what the cluster knows about its hold on the bucket.
    Custody(CustodyChange),
    /// Ends or prolongs the wait of expired blocks.
    Expiry(ExpiryChange),
    /// Changes the terms of an HA pair. Only 0.6 and 0.7 write it.
    Pair(PairKey, PairChange),
    /// Ends all open terms, at this cluster time.
    EndTerms {
        time_ms: i64,
    },
    /// Changes a tenant's retention by selector.
    Cutoffs(String, CutoffChange),
    /// Gives a hashring the copies that its nodes ask for, if that is due.
    RaiseCopies {
        hashring: String,
        /// Cluster time, milliseconds since 1970.
        time_ms: i64,
    },
    /// Records the endpoints that a member reads.
    ReportEndpoints {
        node: NodeId,
        endpoints: Arc<BTreeSet<Endpoint>>,
    },
    /// Stored logs have no tag for it.
    #[serde(untagged)]
    Command(Command),
}

impl Change {
    /// See [`Command::version`].
    pub fn version(&self) -> u32 {
        match self {
            Change::Custody(_) | Change::Restore { restore: Restore::Takeover(_), .. } => {
                CUSTODY_VERSION
            }
            Change::Restore { part, .. } if matches!(**part, Part::Begin(_)) => CUSTODY_VERSION,
            Change::Restore { part, .. } if matches!(**part, Part::SeriesDeletions(_)) => {
                SERIES_DELETIONS_VERSION
            }
            Change::Restore { part, .. } if matches!(**part, Part::Pairs(_)) => PAIRS_VERSION,
            Change::Restore { part, .. } if matches!(**part, Part::Cutoffs(..)) => CUTOFFS_VERSION,
            Change::NextGeneration { .. } | Change::Restore { .. } => 7,
            Change::Cutoffs(..) => CUTOFFS_VERSION,
            Change::DeleteSeries(change) => change.version(),
            Change::SwitchDomain { .. } => ZONES_VERSION,
            Change::Place { .. } | Change::ReportRemains { .. } => PLACEMENT_VERSION,
            Change::Expiry(_) => EXPIRY_VERSION,
            Change::Pair(..) => PAIRS_VERSION,
            Change::RaiseCopies { .. }
            | Change::ReportEndpoints { .. }
            | Change::EndTerms { .. } => FLAGS_VERSION,
            Change::Command(command) => command.version(),
        }
    }

    /// Approximate size of its payload, if that can be large.
    pub(crate) fn large_bytes(&self) -> usize {
        match self {
            Change::NextGeneration { .. }
            | Change::SwitchDomain { .. }
            | Change::Custody(_)
            | Change::RaiseCopies { .. }
            | Change::EndTerms { .. }
            | Change::Pair(..) => 0,
            Change::ReportEndpoints { endpoints, .. } => endpoints.len() * TENANT_BYTES,
            Change::Restore { part, .. } => part.bytes(),
            Change::Place { moves, .. } => moves.len() * TENANT_BYTES,
            Change::ReportRemains { remains, .. } => remains.tenants.len() * TENANT_BYTES,
            Change::DeleteSeries(change) => change.bytes(),
            Change::Expiry(change) => change.bytes(),
            Change::Cutoffs(_, change) => change.bytes(),
            Change::Command(command) => command.rule_bytes(),
        }
    }
}

impl From<Command> for Change {
    fn from(command: Command) -> Change {
        Change::Command(command)
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::NextGeneration { .. }
            | Change::SwitchDomain { .. }
            | Change::Custody(_)
            | Change::EndTerms { .. }
            | Change::RaiseCopies { .. } => {
                write!(f, "{self:?}")
            }
            Change::Restore { restore, .. } => write!(f, "{restore:?}"),
            Change::Place { moves, .. } => write!(f, "Place {} tenants", moves.len()),
            Change::ReportRemains { node, .. } => write!(f, "ReportRemains of {node}"),
            Change::ReportEndpoints { node, .. } => write!(f, "ReportEndpoints of {node}"),
            // Its selectors may be secrets.
            Change::DeleteSeries(_) => f.write_str("DeleteSeries"),
            Change::Expiry(_) => f.write_str("Expiry"),
            Change::Cutoffs(tenant, _) => write!(f, "Cutoffs of {tenant}"),
            Change::Pair(key, _) => write!(f, "Pair of {}", key.tenant()),
            Change::Command(command) => command.fmt(f),
        }
    }
}

impl ClusterState {
    /// Applies entry `index` of the log. A refused change has no effect.
    pub(crate) fn apply_change(&mut self, index: u64, change: &Change) -> Answer {
        let answer = match change {
            Change::NextGeneration { seen, time_ms } => {
                self.expiry.forget_old(*time_ms);
                self.next_generation(*seen, *time_ms)
            }
            Change::Restore { restore, part } => {
                self.restore(index, restore, part);
                Answer::Done
            }
            Change::SwitchDomain { hashring, applied, time_ms } => {
                self.switch_domain(index, hashring, *applied, *time_ms);
                Answer::Done
            }
            Change::Place { applied, time_ms, moves } => {
                self.place(index, *applied, *time_ms, moves);
                Answer::Done
            }
            Change::ReportRemains { node, settled, remains } => {
                self.record_remains(*node, *settled, remains);
                Answer::Done
            }
            Change::DeleteSeries(change) => self
                .change_series_deletions(index, change)
                .map_or_else(Answer::Refused, |()| Answer::Done),
            Change::Custody(change) => {
                self.change_custody(index, change);
                Answer::Done
            }
            Change::Expiry(change) => self.change_expiry(change),
            Change::Cutoffs(tenant, change) => {
                self.change_cutoffs(tenant, change);
                Answer::Done
            }
            Change::Pair(key, change) => self.change_pair(key, change),
            Change::EndTerms { time_ms } => {
                self.end_terms(*time_ms);
                Answer::Done
            }
            Change::RaiseCopies { hashring, time_ms } => self
                .raise_copies(index, hashring, *time_ms)
                .map_or_else(Answer::Refused, |()| Answer::Done),
            Change::ReportEndpoints { node, endpoints } => {
                self.record_endpoints(*node, endpoints);
                Answer::Done
            }
            Change::Command(command) => self.apply(index, command),
        };
        self.follow_members_with_deletions();
        self.forget_pairs_of_deleted_tenants();
        answer
    }
}

#[cfg(test)]
mod tests {
    use proto::{ClusterId, NodeId};

    use super::*;
    use crate::state::{MemberState, Secret, Times};

    #[test]
    fn a_command_keeps_its_released_bytes() {
        let commands = [
            Command::ClaimBucket,
            Command::Found {
                cluster_id: Some(ClusterId(u128::MAX)),
                cluster_seed: Secret(u64::MAX),
                founders: [NodeId(u64::MAX)].into(),
            },
            Command::Step {
                node: NodeId(1),
                from: MemberState::Active,
                to: MemberState::Lost,
                time_ms: 1,
                unshipped: Times { from_ms: i64::MIN, to_ms: i64::MAX },
            },
        ];
        for command in commands {
            let released = serde_json::to_string(&command).unwrap();
            let change = Change::from(command);
            assert_eq!(serde_json::to_string(&change).unwrap(), released);
            assert_eq!(serde_json::from_str::<Change>(&released).unwrap(), change);
        }
    }
}
