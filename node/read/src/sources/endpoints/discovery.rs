//! Resolves a configured entry to its stores through DNS.
//!
//! Kubernetes removes a pod that is down from DNS. So a store that has left DNS is not forgotten at
//! once, or queries would lack its data without a warning. Nor is it called any more: its address
//! may belong to a pod of another tenant by now.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::Seed;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Surroundings;
use super::file::EndpointEntry;
use super::store::{Remembered, Store};

const LOOK_UP_EVERY: Duration = Duration::from_secs(5);
/// A store counts as removed this long after it left DNS, unless another one replaces it earlier.
pub(super) const FORGET_AFTER: Duration = Duration::from_secs(15 * 60);
/// A Deployment starts a new pod at most this long before it stops the old one.
const SURGE_MAX: Duration = Duration::from_secs(5 * 60);

/// The stores of an entry. Dropping it ends their tasks.
pub(super) struct FoundStores {
    shared: Arc<Discovery>,
    _looking_up: JoinSet<()>,
}

struct Discovery {
    around: Arc<Surroundings>,
    members: Mutex<BTreeMap<String, FoundStore>>,
    /// A placeholder while the name has not resolved to any address. It is always down.
    unresolved: Arc<Store>,
}

struct FoundStore {
    store: Arc<Store>,
    /// The task that watches the store; `None` while the store is not in DNS.
    watching: Option<JoinSet<()>>,
    added_at: Instant,
    left_at: Option<Instant>,
    /// When the store entered DNS. Cleared once it has replaced another store.
    joined_at: Option<Instant>,
}

impl FoundStores {
    pub(super) fn start(
        entry: &Arc<EndpointEntry>,
        memory: Option<&BTreeMap<String, Remembered>>,
        around: &Arc<Surroundings>,
    ) -> FoundStores {
        let address = &entry.spec.address;
        let unresolved = Arc::new(Store::new(entry, address, None, around));
        let shared = Discovery { around: around.clone(), members: Mutex::default(), unresolved };
        let shared = Arc::new(shared);
        for (address, remembered) in memory.into_iter().flatten() {
            let member = shared.member(address, Some(remembered.clone()));
            shared.members.lock().insert(address.clone(), member);
        }
        let mut looking_up = JoinSet::new();
        if matches!(Seed::of(address), Seed::Plain(_)) {
            shared.update(&[address.clone()].into());
        } else {
            looking_up.spawn(shared.clone().keep_looking_up());
        }
        FoundStores { shared, _looking_up: looking_up }
    }

    pub(super) fn entry(&self) -> &EndpointEntry {
        &self.shared.unresolved.entry
    }

    pub(super) fn stores(&self) -> Vec<Arc<Store>> {
        let members = self.shared.members.lock();
        match members.is_empty() {
            true => vec![self.shared.unresolved.clone()],
            false => members.values().map(|member| member.store.clone()).collect(),
        }
    }
}

impl Discovery {
    fn member(&self, address: &str, remembered: Option<Remembered>) -> FoundStore {
        let store = Store::new(&self.unresolved.entry, address, remembered, &self.around);
        FoundStore {
            store: store.into(),
            watching: None,
            added_at: Instant::now(),
            left_at: None,
            joined_at: None,
        }
    }

    async fn keep_looking_up(self: Arc<Discovery>) {
        loop {
            let found = self.around.dial.resolve(Seed::of(&self.unresolved.address)).await;
            match found {
                Ok(addresses) if addresses.is_empty() => self.keep_last("it has no address"),
                Ok(addresses) => self.update(&addresses),
                Err(why) => self.keep_last(&why),
            }
            self.unresolved.end_waiting("its name has only just been looked up");
            sleep(LOOK_UP_EVERY).await;
        }
    }

    /// While DNS fails, only a store that has stayed up is known to be the same one.
    fn keep_last(&self, why: &str) {
        let why = format!("its name is not found: {why}");
        let mut members = self.members.lock();
        if members.is_empty() {
            self.unresolved.fail(why.clone());
        }
        members.values().for_each(|it| it.store.is_unconfirmed.store(true, Ordering::Relaxed));
        let unconfirmed = members.values_mut();
        for member in unconfirmed.filter(|it| it.watching.is_none() || it.store.failure().is_some())
        {
            member.stop_calling(why.clone());
        }
    }

    fn update(&self, addresses: &BTreeSet<String>) {
        let mut members = self.members.lock();
        let now = Instant::now();
        for address in addresses {
            let new = || FoundStore { joined_at: Some(now), ..self.member(address, None) };
            members.entry(address.clone()).or_insert_with(new).keep_calling();
        }
        let left = members.extract_if(.., |address, _| !addresses.contains(address));
        for (address, mut member) in Vec::from_iter(left) {
            member.stop_calling("it has left DNS".to_owned());
            let left_at = *member.left_at.get_or_insert(now);
            if members.values_mut().any(|other| other.take_place_of(&member, left_at)) {
                continue;
            }
            if left_at.elapsed() < FORGET_AFTER {
                members.insert(address, member);
            } else {
                tracing::warn!(address, "an endpoint has left DNS, and counts as removed now");
            }
        }
    }
}

impl FoundStore {
    fn keep_calling(&mut self) {
        self.left_at = None;
        self.store.is_unconfirmed.store(false, Ordering::Relaxed);
        self.watching.get_or_insert_with(|| {
            let mut watching = JoinSet::new();
            watching.spawn(self.store.clone().keep_watching());
            watching
        });
    }

    fn stop_calling(&mut self, why: String) {
        self.watching = None;
        self.store.fail(why);
    }

    /// Whether this store replaces `other`, which left DNS. Store Gateway shards may announce the
    /// same data, so a store must be a twin, or else be newer and replace only one.
    fn take_place_of(&mut self, other: &FoundStore, left_at: Instant) -> bool {
        let Some(theirs) = other.store.remembered().map(|it| it.announced) else { return true };
        let Some(own) = self.store.announced_if_up() else { return false };
        let is_later = |at: &mut Instant| {
            *at >= left_at || own == theirs && *at > other.added_at && *at + SURGE_MAX >= left_at
        };
        let replaces = own.is_twin_of(&theirs, &[])
            || own.may_succeed(&theirs) && self.joined_at.take_if(is_later).is_some();
        if replaces {
            self.store.inherit(&theirs);
        }
        replaces
    }
}
