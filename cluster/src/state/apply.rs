//! Applies commands. This is deterministic: every node applies the same commands in the same order
//! and gets the same state.

use std::collections::{BTreeMap, BTreeSet};

use proto::{Epoch, NodeId, TenantName};

use super::{
    Answer, BucketKind, BucketList, ClusterState, Command, DEFAULT_HASHRING, ForeignBlocks,
    HASHRINGS_MAX, Hashring, HashringSpec, MEMBERS_MAX, Member, MemberState, NAME_BYTES_MAX,
    REPLICATION_FACTOR_MAX, ROUTES_MAX, Registration, Role, SHARDS_MAX, SHARDS_MIN, StoredGroup,
};
use crate::placement::{self, Candidate};

/// `Err` has the reason of a refusal.
pub(super) type Outcome = Result<(), String>;

/// A list that knows more entries than another one cannot have begun this much earlier, unless
/// cluster time was set back; milliseconds.
const LIST_SKEW_MS_MAX: i64 = 60_000;

mod copies;
mod replicas;
mod settings;

impl ClusterState {
    /// Applies one command, which is entry `index` of the log. A refused command changes nothing.
    pub fn apply(&mut self, index: u64, command: &Command) -> Answer {
        match self.try_apply(index, command) {
            Ok(()) => Answer::Done,
            Err(reason) => Answer::Refused(reason),
        }
    }

    fn try_apply(&mut self, index: u64, command: &Command) -> Outcome {
        match command {
            Command::Found { cluster_id, cluster_seed, founders } => {
                if self.cluster_id.is_none() {
                    self.cluster_id = *cluster_id;
                    self.cluster_seed = *cluster_seed;
                    self.founders = founders.clone();
                    self.rebuild_fresh_rings();
                }
                Ok(())
            }
            Command::RegisterMember(registration) => self.register(index, registration),
            Command::RouteTenant { tenant, hashring } => self.route_tenant(index, tenant, hashring),
            Command::Unroute { tenant } => {
                self.set_route(index, tenant, None);
                Ok(())
            }
            Command::SetFileRoutes { routes } => self.set_file_routes(index, routes),
            Command::MarkRingUsed { hashring } => {
                self.mark_used(index, hashring)?;
                self.fix_tenant_label();
                Ok(())
            }
            Command::MarkLost { node } => self.mark_lost(*node),
            Command::RaiseVersion { version, unshipped } => {
                if !self.has_steps() {
                    self.leave_version_0(index, *unshipped);
                }
                let bucket = self.bucket();
                let recorded_moves = self.shares_settings();
                self.version = self.version.max(*version);
                if self.shares_settings() && !recorded_moves {
                    self.begin_recording_moves(index);
                }
                if self.shares_settings() {
                    self.settings.bucket = bucket;
                }
                Ok(())
            }
            Command::OpenRing { hashring } => {
                let ring = self.hashrings.get_mut(hashring);
                ring.into_iter().for_each(|ring| ring.opens_after = 0);
                Ok(())
            }
            Command::Step { node, from, to, time_ms, unshipped } => {
                if from != to && self.is_in(*node, *from) {
                    self.check_step(*node, *to)?;
                    self.step(index, *node, *to, *time_ms, *unshipped);
                }
                Ok(())
            }
            Command::Flush { node } => self.begin_flush(index, *node),
            Command::Flushed { node, flush } => self.end_flush(index, *node, *flush),
            Command::Remove { node, from, last_ms } => {
                if self.is_in(*node, *from) {
                    self.rely_on_bucket(self.flush_ended(*node));
                    self.remove(*node, *last_ms);
                    self.drained +=
                        u64::from(self.shares_settings() && *from == MemberState::Leaving);
                }
                Ok(())
            }
            Command::AcceptLoss { hashring } => {
                self.check_ring(hashring)?;
                let ring = self.hashrings.get_mut(hashring);
                ring.into_iter().for_each(|ring| ring.loss = None);
                if self.shares_settings() && self.bucket() != Some(BucketKind::Shared) {
                    self.accept_lost_disks(hashring);
                }
                Ok(())
            }
            Command::Damaged { node, unshipped } => self.note_damage(index, *node, *unshipped),
            Command::Healed { node, damage } => {
                self.rely_on_bucket(self.flush_ended(*node));
                self.heal(*node, *damage);
                Ok(())
            }
            Command::SetCopies { hashring, replication_factor, time_ms } => {
                self.set_copies(index, hashring, *replication_factor, *time_ms)?;
                self.overrule_asked_copies(hashring);
                Ok(())
            }
            Command::FlushRing { hashring, since } => {
                let ring = self.hashrings.get_mut(hashring);
                let change = ring.and_then(|ring| ring.copies_change.as_mut());
                if let Some(change) = change.filter(|change| change.since == *since) {
                    change.flush = index;
                }
                Ok(())
            }
            Command::SettleCopies { hashring, since, last_ms } => {
                let ring = self.hashrings.get(hashring);
                self.rely_on_bucket(ring.and_then(|ring| self.copies_flush_ended(ring)));
                self.settle_copies(hashring, *since, *last_ms);
                Ok(())
            }
            Command::RemoveRing { hashring } => {
                self.remove_ring(hashring);
                Ok(())
            }
            Command::SetForeignBlocks { foreign } => {
                foreign.iter().try_for_each(ForeignBlocks::check)?;
                self.check_labels_of_deletions(foreign.as_ref())?;
                self.check_open_deletions(foreign.as_ref())?;
                self.foreign_blocks.clone_from(foreign);
                // The blocks may now fall under the retention of another tenant.
                self.settings.owns_foreign = false;
                Ok(())
            }
            Command::ListBucket { list } => self.list_bucket(list),
            Command::ReportSettings { node, settings } => {
                self.withdraw_on_new_retention(*node, settings);
                self.report_settings(*node, settings)
            }
            Command::UseBucket { node, kind } => self.use_bucket(*node, *kind),
            Command::ClaimBucket => {
                self.claim_bucket(index);
                Ok(())
            }
            Command::ForgetBucket => {
                self.settings.bucket = None;
                self.settings.bucket_users.clear();
                Ok(())
            }
            Command::OwnBucket => {
                self.settings.owns_foreign = true;
                Ok(())
            }
            Command::DeleteTenant { tenant, after, time_ms } => {
                self.deletions.begin(index, tenant, *after, *time_ms)?;
                if self.is_deleting(tenant) {
                    self.rules.remove_sent(tenant, |_| true);
                }
                Ok(())
            }
            Command::Cleared { node, number } => {
                self.note_cleared(index, *node, *number);
                Ok(())
            }
            Command::LeftBucket { number } => {
                let deletion = self.deletions.under_way(*number);
                deletion.into_iter().for_each(|deletion| deletion.has_left_bucket = true);
                Ok(())
            }
            Command::EndDeletion { number, time_ms } => {
                self.end_deletion(*number, *time_ms);
                Ok(())
            }
            Command::SettleMoves { applied, last_ms } => {
                self.moves.settle(*applied, *last_ms);
                Ok(())
            }
            Command::ReportRuler { node, report } => {
                self.report_ruler(*node, *report);
                Ok(())
            }
            Command::SetRuleGroup { key, packed, groups_max, time_ms } => {
                let group =
                    StoredGroup { created_ms: *time_ms, from_file: false, packed: packed.clone() };
                self.set_rule_group(key, group, *groups_max)
            }
            Command::RemoveRules { tenant, namespace, name } => {
                self.rules.remove_sent(tenant, |key| {
                    key.namespace == *namespace
                        && name.as_ref().is_none_or(|name| *name == key.name)
                });
                Ok(())
            }
            Command::SetFileGroups { files, groups, time_ms } => {
                self.set_file_groups(*files, groups, *time_ms)
            }
            Command::SetEvaluators { after, nodes } => {
                self.rules.set_evaluators(index, *after, nodes);
                Ok(())
            }
            Command::OpenEvaluators { since } => {
                let evaluators = &mut self.rules.evaluators;
                evaluators.before.take_if(|_| evaluators.since == *since);
                Ok(())
            }
        }
    }

    fn list_bucket(&mut self, list: &BucketList) -> Outcome {
        check_name("key of a list", &list.key)?;
        let is_newer = self.bucket_list.as_ref().is_none_or(|known| {
            let was_set_back = self.shares_settings()
                && list.applied > known.applied
                && known.listed_ms.saturating_sub(list.listed_ms) > LIST_SKEW_MS_MAX;
            list.applied >= known.applied && list.listed_ms >= known.listed_ms || was_set_back
        });
        if is_newer {
            self.bucket_list = Some(list.clone());
        }
        Ok(())
    }

    /// What the disks record about uploads and lists is out of date from now on.
    pub(super) fn claim_bucket(&mut self, index: u64) {
        self.settings.bucket_claim = Some(index);
        self.settings.owns_foreign = false;
        self.custody.is_copy = false;
        self.rely_on_bucket(Some(index));
    }

    /// From now on queries need blocks that were uploaded until this entry.
    fn rely_on_bucket(&mut self, uploaded: Option<u64>) {
        self.lists_from = self.lists_from.max(uploaded.unwrap_or(0));
    }

    fn register(&mut self, index: u64, wanted: &Registration) -> Outcome {
        self.check_registration(wanted)?;
        let receives = wanted.roles.contains(&Role::Receive);
        if receives {
            self.create_ring(&wanted.hashring)?;
        }
        self.leave_unused_ring(wanted.id, &wanted.hashring.name);
        let has_moved = self.members.get(&wanted.id).is_some_and(|m| m.zone != wanted.zone);
        let ring = self.hashrings.get(&wanted.hashring.name).filter(|_| receives);
        let joins_used_ring =
            ring.is_some_and(|ring| ring.used && !ring.nodes.contains(&wanted.id));
        let newest = self.members.values().map(|m| m.joined).max().unwrap_or(0);
        let known = self.members.get(&wanted.id);
        let mut member = Member {
            name: wanted.name.clone(),
            address: wanted.address.clone(),
            http_address: wanted.http_address.clone(),
            zone: wanted.zone.clone(),
            roles: wanted.roles.clone(),
            hashring: wanted.hashring.name.clone(),
            incarnation: wanted.incarnation,
            state: known.map_or(MemberState::Active, |m| m.state),
            joined: known.map_or(newest + 1, |m| m.joined),
            since: known.map_or(index, |m| m.since),
            since_ms: known.map_or(0, |m| m.since_ms),
            writes_since: known.map_or(0, |m| m.writes_since),
            is_empty: known.is_some_and(|m| m.is_empty),
            flush: known.map_or(0, |m| m.flush),
            flushed: known.map_or(0, |m| m.flushed),
            damage: known.map_or(0, |m| m.damage),
            healed: known.map_or(0, |m| m.healed),
        };
        if !self.has_steps() {
            self.rename_lost(&mut member, wanted.id);
        } else if joins_used_ring {
            member.state = MemberState::Joining;
            member.since = index;
            member.is_empty = true;
        }
        self.members.insert(wanted.id, member);
        self.record_asked_copies(wanted.id, wanted.hashring.replication_factor);
        if receives && let Some(ring) = self.hashrings.get_mut(&wanted.hashring.name) {
            ring.nodes.insert(wanted.id);
        }
        if joins_used_ring {
            self.note_joining(wanted.id);
            let mut is_former = self.records_custody();
            if journal::planted!("joining-disk-is-empty") {
                is_former = false;
            }
            if is_former {
                self.placements.add_joined(&wanted.hashring.name, wanted.id);
            }
        }
        if has_moved && self.heals_damage() {
            self.change_table(&wanted.hashring.name);
        }
        self.rebuild_fresh_rings();
        Ok(())
    }

    fn check_registration(&self, wanted: &Registration) -> Outcome {
        check_name("node name", &wanted.name)?;
        check_name("address", &wanted.address)?;
        check_length("zone", &wanted.zone)?;
        check_length("HTTP address", wanted.http_address.as_deref().unwrap_or_default())?;
        let Some(known) = self.members.get(&wanted.id) else {
            return match self.members.len() < MEMBERS_MAX {
                true => Ok(()),
                false => Err(format!("the cluster has {MEMBERS_MAX} members, its limit")),
            };
        };
        if wanted.incarnation < known.incarnation {
            return Err(format!(
                "node {} runs on an old copy of its disk: its incarnation is {}, the cluster knows {}",
                wanted.id, wanted.incarnation.0, known.incarnation.0
            ));
        }
        let ring = self.hashrings.get(&known.hashring);
        let has_samples = ring.is_some_and(|ring| ring.used && ring.nodes.contains(&wanted.id));
        if has_samples && known.hashring != wanted.hashring.name {
            let is = &known.hashring;
            let asked = &wanted.hashring.name;
            return Err(format!(
                "it holds samples of hashring {is}; start it with --hashring {is}, not {asked}"
            ));
        }
        Ok(())
    }

    /// Removes a node from its ring, if the ring is unused and is not `stays_in`. A ring without
    /// nodes is removed, so that a typing error in `--hashring` leaves nothing behind.
    pub(super) fn leave_unused_ring(&mut self, node: NodeId, stays_in: &str) {
        let Some(name) = self.members.get(&node).map(|m| m.hashring.clone()) else { return };
        let is_routed = self.is_routed_to(&name);
        let Some(ring) = self.hashrings.get_mut(&name) else { return };
        if ring.used || name == stays_in {
            return;
        }
        ring.nodes.remove(&node);
        if ring.nodes.is_empty() && !is_routed && name != DEFAULT_HASHRING {
            self.hashrings.remove(&name);
            self.flags.forget_ring(&name);
        }
    }

    fn create_ring(&mut self, spec: &HashringSpec) -> Outcome {
        if self.hashrings.contains_key(&spec.name) {
            return Ok(());
        }
        check_spec(spec)?;
        if self.hashrings.len() >= HASHRINGS_MAX {
            return Err(format!("the cluster has {HASHRINGS_MAX} hashrings, its limit"));
        }
        let default = Hashring::ack_copies_default(spec.replication_factor);
        let ring = Hashring {
            name: spec.name.clone(),
            epoch: Epoch(self.removed_epoch),
            replication_factor: spec.replication_factor,
            ack_copies: spec.ack_copies.unwrap_or(default),
            copies_change: None,
            shards_count: spec.shards,
            shards: Vec::new(),
            nodes: BTreeSet::new(),
            used: false,
            widths: BTreeMap::new(),
            opens_after: 0,
            removed_ms: Vec::new(),
            loss: None,
        };
        self.hashrings.insert(spec.name.clone(), ring);
        Ok(())
    }

    /// Makes new tables for all unused rings. Before the cluster is complete, no ring gets a table.
    pub(super) fn rebuild_fresh_rings(&mut self) {
        if !self.is_complete() {
            return;
        }
        for ring in self.hashrings.values_mut().filter(|r| !r.used) {
            let candidates = candidates(&self.members, ring);
            let copies = ring.replication_factor as usize;
            let shards = ring.shards_count as usize;
            let table = placement::table(&ring.shards, &candidates, copies, shards);
            if table != ring.shards {
                ring.shards = table;
                ring.epoch.0 += 1;
            }
        }
    }

    fn check_ring(&self, ring: &str) -> Outcome {
        if self.hashrings.contains_key(ring) {
            return Ok(());
        }
        let known: Vec<&str> = self.hashrings.keys().map(String::as_str).collect();
        Err(format!("there is no hashring {ring:?}; known are {}", known.join(", ")))
    }

    fn route_tenant(&mut self, index: u64, tenant: &str, ring: &str) -> Outcome {
        self.check_ring(ring)?;
        TenantName::new(tenant).map_err(|e| e.to_string())?;
        if self.routes.len() >= ROUTES_MAX && !self.routes.contains_key(tenant) {
            return Err(format!("the cluster has {ROUTES_MAX} tenant routes, its limit"));
        }
        self.set_route(index, tenant, Some(ring));
        Ok(())
    }

    fn mark_used(&mut self, index: u64, name: &str) -> Outcome {
        self.check_ring(name)?;
        let opens_after = if self.has_steps() { index } else { 0 };
        match self.hashrings.get_mut(name) {
            Some(ring) if ring.used => Ok(()),
            Some(ring) if ring.has_table() => {
                ring.used = true;
                ring.opens_after = opens_after;
                self.start_with_zones(name);
                Ok(())
            }
            _ => {
                Err(format!("hashring {name} has no shard table yet: too few of its nodes are in"))
            }
        }
    }
}

/// The members of a ring that may own shards.
fn candidates(members: &BTreeMap<NodeId, Member>, ring: &Hashring) -> Vec<Candidate> {
    let members = ring.nodes.iter().filter_map(|id| Some((*id, members.get(id)?)));
    let active = members.filter(|(_, member)| member.state == MemberState::Active);
    active.map(|(id, member)| Candidate { id, zone: member.zone.clone() }).collect()
}

fn check_length(what: &str, text: &str) -> Outcome {
    match text.len() <= NAME_BYTES_MAX {
        true => Ok(()),
        false => Err(format!("the {what} has {} bytes; {NAME_BYTES_MAX} is the limit", text.len())),
    }
}

fn check_name(what: &str, text: &str) -> Outcome {
    check_length(what, text)?;
    if text.is_empty() { Err(format!("the {what} is empty")) } else { Ok(()) }
}

fn check_replication_factor(copies: u32) -> Outcome {
    match (1..=REPLICATION_FACTOR_MAX).contains(&copies) {
        true => Ok(()),
        false => {
            Err(format!("a replication factor of {copies} is not in 1..={REPLICATION_FACTOR_MAX}"))
        }
    }
}

pub(crate) fn check_spec(spec: &HashringSpec) -> Outcome {
    check_name("hashring name", &spec.name)?;
    let copies = spec.replication_factor;
    let shards = spec.shards;
    check_replication_factor(copies)?;
    if spec.ack_copies.is_some_and(|w| !(1..=copies).contains(&w)) {
        return Err(format!("ack copies must be in 1..={copies}, the replication factor"));
    }
    if !(SHARDS_MIN..=SHARDS_MAX).contains(&shards) {
        return Err(format!("{shards} shards are not in {SHARDS_MIN}..={SHARDS_MAX}"));
    }
    Ok(())
}
