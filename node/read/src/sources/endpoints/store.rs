//! One store: its connection, whether it is up, and what it has announced.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster::{Channel, Seed};
use config::endpoints::host_of;
use env::StoreAddress;
use futures::future::join_all;
use parking_lot::Mutex;
use prost::Message;
use proto::{Matcher, TenantName};
use serde::{Deserialize, Serialize};
use storage::Selection;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Response, Streaming};

use super::Surroundings;
use super::announced::Announced;
use super::calls::{RawCall, StoreInfoReply, describe};
use super::file::{EndpointEntry, Owner, Spec};
use super::matchers::KnownStore;
use super::servers::{SeenServers, is_same_server};
use crate::context::ReadError;

/// gRPC metadata keys in granary's response to `Info`.
pub const CLUSTER_KEY: &str = "granary-cluster";
pub const TENANT_LABEL_KEY: &str = "granary-tenant-label";
/// Time between two calls of `Info` while the store is up, and while it is down.
const WATCH_EVERY: Duration = Duration::from_secs(5);
const RETRY_EVERY: Duration = Duration::from_secs(1);
const INFO_TIMEOUT: Duration = Duration::from_secs(5);
static INFO: RawCall = RawCall {
    path: "/thanos.info.Info/Info",
    message: Bytes::new(),
    response_bytes_max: 4 << 20,
    time_limit: None,
};
/// A probe looks for further servers behind the address.
const PROBE_EVERY: Duration = Duration::from_secs(3 * 60);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_CONNECTIONS: usize = 6;
const SHOWN_SETS_MAX: usize = 20;

/// A store's last announcement and its time. Equality ignores the time, to avoid needless saves.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Remembered {
    pub announced: Arc<Announced>,
    pub seen_ms: i64,
}

impl PartialEq for Remembered {
    fn eq(&self, other: &Remembered) -> bool {
        self.announced == other.announced
    }
}

#[derive(Clone, Debug)]
pub(super) enum StoreHealth {
    /// The first call of `Info` has not ended.
    Untried,
    Up,
    Down {
        why: String,
        since: Instant,
    },
}

#[derive(Clone, Debug)]
pub(super) struct Status {
    pub remembered: Option<Remembered>,
    pub health: StoreHealth,
}

pub struct Store {
    pub(super) entry: Arc<EndpointEntry>,
    pub address: String,
    pub(super) around: Arc<Surroundings>,
    channel: Mutex<Option<Channel>>,
    pub(super) status: watch::Sender<Status>,
    servers: Mutex<SeenServers>,
    /// Set while DNS cannot confirm its address.
    pub(super) is_unconfirmed: AtomicBool,
}

impl Store {
    pub(super) fn new(
        entry: &Arc<EndpointEntry>,
        address: &str,
        remembered: Option<Remembered>,
        around: &Arc<Surroundings>,
    ) -> Store {
        Store {
            entry: entry.clone(),
            address: address.to_owned(),
            around: around.clone(),
            channel: Mutex::default(),
            servers: Mutex::default(),
            is_unconfirmed: AtomicBool::new(false),
            status: watch::Sender::new(Status { remembered, health: StoreHealth::Untried }),
        }
    }

    pub(super) fn channel(&self) -> Option<Channel> {
        self.channel.lock().clone()
    }

    pub(super) fn remembered(&self) -> Option<Remembered> {
        self.status.borrow().remembered.clone()
    }

    /// The tenant of all its series, or of those without a tenant label.
    pub(super) fn tenant(&self) -> &TenantName {
        match &self.entry.spec.owner {
            Owner::One(tenant) => tenant,
            Owner::Unnamed | Owner::Labeled(_) => &self.around.default_tenant,
        }
    }

    pub(super) fn announced_if_up(&self) -> Option<Arc<Announced>> {
        let Status { remembered, health } = &*self.status.borrow();
        remembered
            .as_ref()
            .filter(|_| matches!(health, StoreHealth::Up))
            .map(|it| it.announced.clone())
    }

    pub(super) fn has_labeled_tenants(&self) -> bool {
        matches!(self.entry.spec.owner, Owner::Labeled(_))
    }

    fn known_as<'s>(&'s self, announced: Option<&'s Announced>, down_ms: i64) -> KnownStore<'s> {
        let tenant_label = &self.around.tenant_label;
        KnownStore {
            owner: &self.entry.spec.owner,
            tenant: self.tenant(),
            tenant_label,
            announced,
            down_ms,
        }
    }

    /// The matchers for each call; empty if no server at this address may have the series.
    pub(super) fn selectors_for(&self, selection: &Selection) -> Vec<Vec<Matcher>> {
        let Status { remembered, health } = &*self.status.borrow();
        let down_ms = match (remembered, health) {
            (None, _) | (_, StoreHealth::Up) => 0,
            (Some(it), _) => self.around.clock.now_ms().saturating_sub(it.seen_ms).max(1),
        };
        let servers = self.servers.lock();
        let all = servers.iter().map(Some).chain([remembered.as_ref().map(|it| &*it.announced)]);
        let each = all.map(|announced| self.known_as(announced, down_ms).selectors_for(selection));
        each.max_by_key(Vec::len).unwrap_or_default()
    }

    /// Whether the response depends on the server that a call to its address reaches.
    pub(super) fn alternates_for(&self, selection: &Selection, replica_labels: &[String]) -> bool {
        let servers = self.servers.lock();
        let each = servers.iter().map(|it| self.known_as(Some(it), 0).selectors_for(selection));
        let matching = each.filter(|selectors| !selectors.is_empty()).count();
        matching > 0 && (matching < servers.iter().count() || !servers.are_twins(replica_labels))
    }

    /// Waits for the first `Info` call to end. Returns the announcement, or why the store is down.
    pub(super) async fn when_up(&self) -> Result<Arc<Announced>, ReadError> {
        let mut changes = self.status.subscribe();
        let tried = changes.wait_for(|it| !matches!(it.health, StoreHealth::Untried)).await;
        let announced = tried.ok().and_then(|it| Some(it.remembered.as_ref()?.announced.clone()));
        match self.failure() {
            Some((why, _)) => Err(ReadError::Unavailable(why)),
            None => announced.ok_or(ReadError::Canceled),
        }
    }

    pub(super) async fn when_down(&self) -> ReadError {
        let mut changes = self.status.subscribe();
        drop(changes.wait_for(|it| matches!(it.health, StoreHealth::Down { .. })).await);
        ReadError::Unavailable(self.failure().unwrap_or_default().0)
    }

    pub(super) async fn keep_watching(self: Arc<Store>) {
        let mut probed_at = Instant::now();
        loop {
            let asked = timeout(INFO_TIMEOUT, self.ask_info()).await.unwrap_or_else(|_| {
                Err(format!("no response within {} s", INFO_TIMEOUT.as_secs()))
            });
            match asked {
                Ok(announced) => {
                    if probed_at.elapsed() >= PROBE_EVERY || self.is_new(&announced) {
                        self.probe(&announced).await;
                        probed_at = Instant::now();
                    }
                    self.succeed(announced);
                    sleep(WATCH_EVERY).await;
                }
                Err(why) => {
                    // The connection may be dead without a sign.
                    *self.channel.lock() = None;
                    self.fail(why);
                    sleep(RETRY_EVERY).await;
                }
            }
        }
    }

    fn is_new(&self, announced: &Announced) -> bool {
        self.announced_if_up().is_none_or(|last| {
            !self.servers.lock().iter().chain([&*last]).any(|it| is_same_server(it, announced))
        })
    }

    /// Detects several servers behind the address. Some load balancers choose a server for each
    /// connection and others for each call, so this makes two calls on each of several connections.
    async fn probe(&self, announced: &Announced) {
        // The labels of these components do not show whether two servers have the same data.
        let is_exempt =
            announced.is_querier() || self.entry.spec.is_group && announced.component == "receive";
        let connections = if is_exempt { 0 } else { PROBE_CONNECTIONS };
        let channels = Vec::from_iter((0..connections).flat_map(|_| self.connect()));
        let mut calls = Vec::new();
        for channel in channels.iter().chain(&channels) {
            let call = self.call_on(channel.clone(), &INFO);
            calls.push(timeout(PROBE_TIMEOUT, async { self.announced_in(call.await).await }));
        }
        let responses = join_all(calls).await.into_iter().flatten().flatten().collect();
        self.servers.lock().record(responses, self.around.clock.now_ms());
    }

    /// Whether its address leads to servers that have different series.
    pub fn alternates(&self) -> bool {
        !self.servers.lock().are_twins(&self.around.replica_labels)
    }

    pub(super) fn connect(&self) -> Result<Channel, String> {
        let EndpointEntry { spec, tls } = &*self.entry;
        // An ingress routes by host name, so use the configured name and not the resolved IP.
        let named = match Seed::of(&spec.address) {
            Seed::Addresses(_) => &spec.address,
            Seed::Plain(_) | Seed::ServiceAddresses(_) | Seed::ServiceNames(_) => &self.address,
        };
        let host = spec.server_name.as_deref().map_or_else(|| host_of(named), Ok)?.to_owned();
        let address = StoreAddress { address: self.address.clone(), host, tls: tls.clone() };
        self.around.listen.connect_to_store(&address, &*self.around.dial)
    }

    async fn ask_info(&self) -> Result<Announced, String> {
        if self.channel().is_none() {
            *self.channel.lock() = Some(self.connect()?);
        }
        self.info().await
    }

    pub(super) async fn info(&self) -> Result<Announced, String> {
        self.announced_in(self.call(&INFO).await).await
    }

    async fn announced_in(
        &self,
        called: Result<Response<Streaming<Bytes>>, tonic::Status>,
    ) -> Result<Announced, String> {
        let (head, mut messages, _) = called.map_err(|status| describe(&status))?.into_parts();
        let message = messages.message().await.map_err(|status| describe(&status))?;
        let info = message.and_then(|message| StoreInfoReply::decode(message).ok());
        let info = info.ok_or("its response to Info is malformed")?;
        let [cluster, tenant_label] = [CLUSTER_KEY, TENANT_LABEL_KEY]
            .map(|key| Some(head.get(key)?.to_str().ok()?.to_owned()));
        let announced =
            Announced::of(info, cluster).ok_or("it is not ready, or has no StoreAPI")?;
        self.check(&announced, tenant_label).map(|()| announced)
    }

    /// Refuses a store whose series would go to the wrong tenants, or be missing.
    fn check(&self, announced: &Announced, its_label: Option<String>) -> Result<(), String> {
        let Spec { owner, address, .. } = &self.entry.spec;
        let own_label = &self.around.tenant_label;
        if announced.cluster == Some(self.around.own_id()) {
            return Err(
                "it is this cluster, or a copy of its disks: remove the endpoint".to_owned()
            );
        }
        let is_stranger = self.remembered().is_some_and(|it| !announced.may_succeed(&it.announced));
        if is_stranger && self.is_unconfirmed.load(Ordering::Relaxed) {
            return Err("its name is not found, and another server has its last address".to_owned());
        }
        match (owner, its_label) {
            (Owner::Labeled(_), _) if announced.hides_tenants(own_label) => Err(format!(
                "its series do not have their tenants in the label {own_label}: use the same \
                 --receive.tenant-label-name, or name one tenant for all its series"
            )),
            (Owner::Unnamed, _) if announced.may_have_tenants(own_label) => Err(format!(
                "it may have tenants of its own: keep them with --endpoint='*={address}' or the \
                 key tenants, or name one tenant for all its series"
            )),
            (Owner::Labeled(_), Some(label)) if label != *own_label => Err(format!(
                "its tenant label is {label:?} and not {own_label:?}: give both clusters the same \
                 --receive.tenant-label-name"
            )),
            _ => Ok(()),
        }
    }

    fn succeed(&self, mut announced: Announced) {
        let seen_ms = self.around.clock.now_ms();
        self.remembered().iter().for_each(|before| announced.follow(&before.announced, seen_ms));
        if announced.is_thanos_query() && self.announced_if_up().is_none() {
            tracing::warn!(
                endpoint = self.address,
                "a Thanos Query can lose stores without a sign: make its endpoints strict, or name \
                 them directly"
            );
        }
        let remembered = Some(Remembered { announced: Arc::new(announced), seen_ms });
        let before = self.status.send_replace(Status { remembered, health: StoreHealth::Up });
        if !matches!(before.health, StoreHealth::Up) {
            tracing::info!(endpoint = self.address, "an endpoint is up");
        }
    }

    /// Inherits the stores that a replaced Thanos Query had reached or lost, for later warnings.
    pub(super) fn inherit(&self, other: &Announced) {
        self.status.send_modify(|status| {
            if let Some(own) = &mut status.remembered {
                Arc::make_mut(&mut own.announced).follow(other, self.around.clock.now_ms());
            }
        });
    }

    pub(super) fn fail(&self, why: String) {
        self.status.send_modify(|status| {
            let since = match status.health {
                StoreHealth::Down { since, .. } => since,
                StoreHealth::Untried | StoreHealth::Up => {
                    tracing::warn!(endpoint = self.address, why, "an endpoint is down");
                    Instant::now()
                }
            };
            status.health = StoreHealth::Down { why, since };
        });
    }

    /// Marks an untried store as down, which releases the reads that wait for its first call.
    pub(super) fn end_waiting(&self, why: &str) {
        self.status.send_modify(|status| {
            if matches!(status.health, StoreHealth::Untried) {
                status.health = StoreHealth::Down { why: why.to_owned(), since: Instant::now() };
            }
        });
    }

    /// Why it is down, and for how long.
    pub fn failure(&self) -> Option<(String, Duration)> {
        match &self.status.borrow().health {
            StoreHealth::Untried | StoreHealth::Up => None,
            StoreHealth::Down { why, since } => Some((why.clone(), since.elapsed())),
        }
    }

    /// For the status of the node. The labels name tenants, so not every caller gets them.
    pub fn shown(&self, shows_labels: bool) -> EndpointStatus {
        let Status { remembered, health } = self.status.borrow().clone();
        let announced = remembered.as_ref().map(|it| &it.announced);
        let sets = announced.map_or(&[][..], |it| &it.label_sets);
        let tenants = match &self.entry.spec.owner {
            Owner::Unnamed => self.tenant().to_string(),
            owner => owner.to_string(),
        };
        let shown_sets = if shows_labels { SHOWN_SETS_MAX } else { 0 };
        EndpointStatus {
            address: self.address.clone(),
            entry: self.entry.spec.address.clone(),
            tenants,
            up: matches!(health, StoreHealth::Up),
            error: self.failure().map(|(why, _)| why),
            component: announced.map(|it| it.component.clone()),
            label_sets: sets.iter().take(shown_sets).cloned().collect(),
            label_set_count: sets.len(),
            min_time_ms: announced.map(|it| it.start_ms).filter(|ms| *ms > 0),
            max_time_ms: announced.map(|it| it.end_ms).filter(|ms| (0..i64::MAX).contains(ms)),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct EndpointStatus {
    pub address: String,
    /// As it was configured, before DNS.
    pub entry: String,
    pub tenants: String,
    pub up: bool,
    pub error: Option<String>,
    pub component: Option<String>,
    pub label_sets: Vec<std::collections::BTreeMap<String, String>>,
    pub label_set_count: usize,
    pub min_time_ms: Option<i64>,
    pub max_time_ms: Option<i64>,
}
