//! Limits that hold over the whole cluster: each node has a share of every limit.
//!
//! Half of each limit is split evenly, and a node uses its part without asking. A node that needs
//! more says so in its answers to heartbeats. The leader then divides the whole limit by need, and
//! the next lease brings the shares. A share grows only by what no other node may still use, so the
//! shares never exceed the limit. Here limits are numbers under keys.

use std::collections::{BTreeMap, BTreeSet};

use proto::NodeId;
use serde::{Deserialize, Serialize};

/// [`Shares::even`] of a node that has the evenly split half for itself.
pub const EVEN_PARTS: u64 = 1_000_000;
/// A burst has used up a limit once it has taken so many shares in a row.
const BURST_SHARES: usize = 4;
/// With each heartbeat, [`Share::headroom`] falls by one of so many parts.
const HEADROOM_PARTS: u64 = 128;

/// What a node may use of all limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shares {
    /// Its part of the half that is split evenly, of [`EVEN_PARTS`].
    pub even: u64,
    /// Limits that are divided by need, by key.
    pub by_need: BTreeMap<String, Share>,
}

/// What a node may use of a limit that is divided by need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    /// The node may use so much.
    pub amount: u64,
    /// Whether the cluster uses the whole limit, or a burst has taken nearly all that was left. A
    /// larger share is then not worth a wait.
    pub is_used_up: bool,
    /// The most that was left of the limit lately.
    #[serde(default)]
    pub headroom: u64,
}

/// What a node needs of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Need {
    pub limit: u64,
    /// If a node uses one more, the cluster may use so many more.
    pub copies: u64,
    /// In use here until the node itself gives it up. It can be more than the node's share.
    pub used: u64,
    /// What the node would like to have.
    pub wanted: u64,
}

/// A node's answer to the leader about its shares.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// The shares that the node goes by from now on.
    pub held: Shares,
    /// Limits of which it needs more than an even part, and those that are divided by need.
    pub needs: BTreeMap<String, Need>,
}

/// Tells what this node needs.
pub trait Needs: Send + Sync {
    /// What it needs now, while it goes by these shares. See [`Claims::needs`].
    fn needs(&self, held: &Shares) -> BTreeMap<String, Need>;
}

/// A node that may use its shares, as the leader knows it.
#[derive(Clone, Debug, Default)]
pub struct Sharer {
    /// Its last answer.
    pub claims: Claims,
    /// Shares that were sent to it since. It goes by these or by those of its answer.
    pub sent: Option<Shares>,
}

/// A node's part in the division of one limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LimitShare {
    used: u64,
    wanted: u64,
    /// Most that the node may use now.
    held: u64,
}

impl Shares {
    /// What the node may use of a limit.
    pub fn of(&self, key: &str, limit: u64) -> u64 {
        match self.by_need.get(key) {
            Some(share) => share.amount.min(limit),
            None => self.even_part(limit),
        }
    }

    /// The node's part of the half of a limit that is split evenly.
    pub fn even_part(&self, limit: u64) -> u64 {
        even_part(limit, self.even)
    }
}

fn even_part(limit: u64, even: u64) -> u64 {
    let part = u128::from(limit / 2) * u128::from(even) / u128::from(EVEN_PARTS);
    u64::try_from(part).unwrap_or(limit)
}

impl Sharer {
    fn even(&self) -> u64 {
        let sent = self.sent.as_ref().map_or(0, |sent| sent.even);
        self.claims.held.even.max(sent)
    }

    fn headroom(&self, key: &str) -> u64 {
        let shares = self.sent.as_ref().unwrap_or(&self.claims.held);
        shares.by_need.get(key).map_or(0, |share| share.headroom)
    }

    fn part(&self, key: &str, limit: u64) -> LimitShare {
        let sent = self.sent.as_ref().map_or(0, |sent| sent.of(key, limit));
        let held = self.claims.held.of(key, limit).max(sent);
        match self.claims.needs.get(key) {
            Some(Need { used, wanted, .. }) => {
                LimitShare { used: *used, wanted: *wanted, held: held.max(*used) }
            }
            // It has not said yet how much of its part it uses.
            None => LimitShare { used: held, wanted: held, held },
        }
    }
}

/// The next shares of all nodes that may use any.
pub fn divide_all(sharers: &BTreeMap<NodeId, Sharer>) -> BTreeMap<NodeId, Shares> {
    let parts = sharers.values().map(|sharer| LimitShare {
        used: 0,
        wanted: EVEN_PARTS,
        held: sharer.even(),
    });
    let even = divide(EVEN_PARTS, 1, 0, &parts.collect::<Vec<_>>());
    let mut next: BTreeMap<NodeId, Shares> = BTreeMap::new();
    for (id, share) in sharers.keys().zip(even) {
        next.insert(*id, Shares { even: share.amount, by_need: BTreeMap::new() });
    }
    let keys: BTreeSet<&String> = sharers.values().flat_map(|h| h.claims.needs.keys()).collect();
    for key in keys {
        let needs = sharers.values().filter_map(|sharer| sharer.claims.needs.get(key));
        let mut limit = u64::MAX;
        let mut copies = 1;
        for need in needs {
            // While a file with limits changes, nodes may name different ones.
            limit = limit.min(need.limit);
            copies = copies.max(need.copies);
        }
        let parts: Vec<LimitShare> =
            sharers.values().map(|sharer| sharer.part(key, limit)).collect();
        let is_even_enough = next
            .values()
            .zip(&parts)
            .all(|(shares, part)| part.held.max(part.wanted) <= even_part(limit, shares.even));
        if is_even_enough {
            continue;
        }
        let headroom = sharers.values().map(|sharer| sharer.headroom(key));
        // The lowest counts, because that of a node which gets no lease stands still.
        let headroom = headroom.filter(|headroom| *headroom > 0).min().unwrap_or(0);
        for (shares, share) in next.values_mut().zip(divide(limit, copies, headroom, &parts)) {
            shares.by_need.insert(key.clone(), share);
        }
    }
    next
}

/// Divides a limit by need. Each node keeps what it uses. The rest is shared out so that the node
/// that gets least gets as much as possible, but nobody more than it wants.
fn divide(limit: u64, copies: u64, headroom: u64, parts: &[LimitShare]) -> Vec<Share> {
    let used = parts.iter().fold(0, |sum: u64, part| sum.saturating_add(part.used));
    let rest = limit.saturating_sub(used);
    let room = rest / copies.max(1);
    let headroom = (headroom - headroom.div_ceil(HEADROOM_PARTS)).clamp(rest, limit);
    let mut order: Vec<usize> = (0..parts.len()).collect();
    order.sort_by_key(|index| parts[*index].wanted.saturating_sub(parts[*index].used));
    let mut goals = vec![0; parts.len()];
    let mut left = room;
    for (done, index) in order.into_iter().enumerate() {
        let part = parts[index];
        let more = part.wanted.saturating_sub(part.used).min(left / (parts.len() - done) as u64);
        goals[index] = part.used + more;
        left -= more;
    }
    let unused = parts.iter().fold(0, |sum: u64, part| sum.saturating_add(part.held - part.used));
    let mut free = room.saturating_sub(unused);
    let wanting = parts.iter().filter(|part| part.wanted > part.used).count() as u64;
    // The last few are not worth a wait: each node that wants more must be able to get some.
    let is_used_up = room < wanting.max(1) || rest <= left_by_burst(headroom, copies);
    let mut shares = Vec::with_capacity(parts.len());
    for (part, goal) in parts.iter().zip(goals) {
        let amount = goal.min(part.held.saturating_add(free));
        free -= amount.saturating_sub(part.held);
        shares.push(Share { amount, is_used_up, headroom });
    }
    shares
}

/// Shares leave room for copies, but all owners spend theirs on the same series. So a burst gets
/// only a fraction of the rest with each share, and would wait dozens of times for all of it.
fn left_by_burst(headroom: u64, copies: u64) -> u64 {
    (0..BURST_SHARES).fold(headroom, |rest, _| rest - rest.div_ceil(copies.max(1)))
}

#[cfg(test)]
mod tests;
