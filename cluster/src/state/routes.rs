//! Which hashring takes a tenant's writes: the one that a command named, else the one of the
//! hashrings file, else the default ring.
//!
//! Each node reports a checksum of its file. The routes of a file take effect only while no member
//! has reported another one, so nodes with different files change nothing.

use std::collections::{BTreeMap, BTreeSet};

use proto::{NodeId, TenantName};
use serde::{Deserialize, Serialize};

use super::{ClusterState, DEFAULT_HASHRING, Hashring, Role, glob};

/// Most globs of a file. Each write may try all of them.
pub const GLOBS_MAX: usize = 1_000;

/// The routes of a hashrings file. Names count before globs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRoutes {
    /// Equal for files with equal routes.
    pub checksum: u64,
    /// By hashring, the names of its tenants. No tenant is there twice.
    pub names: BTreeMap<String, BTreeSet<String>>,
    /// The first one that matches counts.
    pub globs: Vec<GlobRoute>,
}

/// The route of all tenants that match a pattern.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GlobRoute {
    pub glob: String,
    pub hashring: String,
}

/// Where the route of a tenant comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RouteSource {
    /// `granary tenant route`
    Command,
    File,
    /// Nothing routes the tenant.
    Default,
}

impl GlobRoute {
    /// The pattern that leaves no tenant to later ones.
    pub const ALL: &str = "*";

    /// Whether its pattern is well formed.
    pub fn is_valid(&self) -> bool {
        glob::is_valid(&self.glob)
    }

    pub fn matches(&self, tenant: &str) -> bool {
        glob::matches(&self.glob, tenant)
    }
}

pub(super) fn ring_by_globs<'a>(globs: &'a [GlobRoute], tenant: &str) -> Option<&'a str> {
    globs.iter().find(|route| route.matches(tenant)).map(|route| route.hashring.as_str())
}

impl FileRoutes {
    /// The ring of a tenant, if the file routes it.
    pub fn ring_of(&self, tenant: &str) -> Option<&str> {
        let named = self.names.iter().find(|(_, tenants)| tenants.contains(tenant));
        named.map(|(ring, _)| ring.as_str()).or_else(|| ring_by_globs(&self.globs, tenant))
    }

    /// The rings that it routes tenants to; some of them several times.
    pub fn rings(&self) -> impl Iterator<Item = &str> {
        let of_globs = self.globs.iter().map(|route| &route.hashring);
        self.names.keys().chain(of_globs).map(String::as_str)
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == FileRoutes::default()
    }
}

impl ClusterState {
    /// The ring that takes a tenant's writes. `None` if the ring does not exist (yet).
    pub fn ring_of(&self, tenant: &TenantName) -> Option<&Hashring> {
        self.hashrings.get(self.ring_name_of(tenant))
    }

    /// Name of the ring of a tenant, existing or not.
    pub fn ring_name_of(&self, tenant: &TenantName) -> &str {
        self.route_of(tenant.as_str()).0
    }

    /// Name of the ring of a tenant, and who chose it.
    pub fn route_of(&self, tenant: &str) -> (&str, RouteSource) {
        if let Some(ring) = self.routes.get(tenant) {
            return (ring, RouteSource::Command);
        }
        match self.file_routes.ring_of(tenant) {
            Some(ring) => (ring, RouteSource::File),
            None => (DEFAULT_HASHRING, RouteSource::Default),
        }
    }

    /// Names of the tenants that a command or the file routes to a ring by name, sorted.
    pub fn hard_tenants(&self, ring: &str) -> Vec<&str> {
        let of_commands = self.routes.iter().filter(|(_, to)| *to == ring).map(|(name, _)| name);
        let of_file = self.file_routes.names.get(ring).into_iter().flatten();
        let of_file = of_file.filter(|name| !self.routes.contains_key(*name));
        let mut names: Vec<&str> = of_commands.chain(of_file).map(String::as_str).collect();
        names.sort_unstable();
        names
    }

    /// The patterns by which the file routes tenants to a ring.
    pub fn tenant_globs(&self, ring: &str) -> Vec<&str> {
        let routes = self.file_routes.globs.iter().filter(|route| route.hashring == ring);
        routes.map(|route| route.glob.as_str()).collect()
    }

    /// Whether tenants may write to a ring.
    pub fn has_tenants(&self, ring: &Hashring) -> bool {
        self.is_routed_to(&ring.name)
    }

    pub(super) fn is_routed_to(&self, ring: &str) -> bool {
        let globs = &self.file_routes.globs;
        ring == DEFAULT_HASHRING && globs.iter().all(|route| route.glob != GlobRoute::ALL)
            || self.routes.values().any(|to| to == ring)
            || self.file_routes.rings().any(|to| to == ring)
    }

    /// Why the routes of a file may not replace those in effect now.
    pub fn why_routes_wait(&self, routes: &FileRoutes) -> Option<String> {
        if !self.shares_settings() {
            return Some("not all nodes are updated to a release that reads it".to_owned());
        }
        let others = self.with_other_file(routes.checksum);
        let mut names: Vec<&str> = others.map(|id| self.members[&id].name.as_str()).collect();
        if journal::planted!("routes-of-any-file") {
            names.clear();
        }
        if !names.is_empty() {
            return Some(format!("these nodes last reported another one: {}", names.join(", ")));
        }
        if self.moves.has_pending_globs() {
            return Some("not all nodes know the last change yet".to_owned());
        }
        // In a new cluster a hard tenant waits for its ring, and does not begin in the default one.
        if !self.hashrings.values().any(|ring| ring.used) {
            return None;
        }
        routes.rings().find_map(|ring| self.why_no_tenants(ring))
    }

    /// Why a ring cannot take tenants: it is misspelt, or its nodes have not joined yet.
    pub fn why_no_tenants(&self, name: &str) -> Option<String> {
        let Some(ring) = self.hashrings.get(name) else {
            let known: Vec<&str> = self.hashrings.keys().map(String::as_str).collect();
            return Some(format!("no node has --hashring={name}; known are {}", known.join(", ")));
        };
        let is_able = ring.has_table() && self.writable(ring).len() >= ring.write_copies() as usize;
        (!is_able).then(|| format!("hashring {name:?} has too few nodes for writes"))
    }

    /// Whether the file of a member counts. Nodes that take no writes come and go without a drain.
    pub fn decides_routes(&self, id: NodeId) -> bool {
        let receives = self.members.get(&id).is_some_and(|m| m.roles.contains(&Role::Receive));
        receives && !self.is_lost(id)
    }

    /// Silent members count, or routes would change with who is up.
    fn with_other_file(&self, checksum: u64) -> impl Iterator<Item = NodeId> {
        self.members.keys().copied().filter(move |id| {
            let reported = self.settings.of_nodes.get(id).and_then(|node| node.hashrings_file);
            reported.is_some_and(|other| other != checksum) && self.decides_routes(*id)
        })
    }

    pub(super) fn set_file_routes(&mut self, index: u64, new: &FileRoutes) -> Result<(), String> {
        if self.file_routes == *new {
            return Ok(());
        }
        if let Some(why) = self.why_routes_wait(new) {
            return Err(why);
        }
        let old = std::mem::replace(&mut self.file_routes, new.clone());
        for tenant in old.names.values().chain(new.names.values()).flatten() {
            if !self.routes.contains_key(tenant) {
                self.note_move(index, tenant, old.ring_of(tenant).unwrap_or(DEFAULT_HASHRING));
            }
        }
        if journal::planted!("globs-move-at-once") {
            return Ok(());
        }
        if old.globs != new.globs {
            self.note_other_globs(index, old.globs);
        }
        Ok(())
    }
}
