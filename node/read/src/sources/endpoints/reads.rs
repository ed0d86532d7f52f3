//! Reads the external stores that may have series of a selection.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use journal::planted;
use parking_lot::Mutex;
use proto::codes::Code::{NotDeleted, OnlyDownsampled};
use proto::codes::is_remark;
use proto::labels::METRIC_NAME;
use proto::{MatchOp, Matcher, MetadataEntry};
use storage::{PackedSeries, Selection};
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

use super::announced::Announced;
use super::calls::{RawCall, describe};
use super::file::Owner;
use super::matchers::{VIA_BESIDE, VIA_LABEL, VIA_PAIR};
use super::requests::{StoreCall, WantedData};
use super::responses::{Unpacked, Unpacker};
use super::store::Store;
use super::{Endpoints, Surroundings};
use crate::context::{
    EndpointReach, Fetched, Notice, ReadContext, ReadError, ReaderKind, TenantScope, TimeRange,
};

/// A year of one series that is scraped every five seconds fits.
const MESSAGE_BYTES_MAX: usize = 32 << 20;
/// Messages are unpacked in batches of this size.
const BATCH_BYTES: usize = 256 << 10;
/// Overhead charged per message, so that an endless stream of empty ones exhausts the budget.
const MESSAGE_BYTES: usize = 64;

/// The warning for [`EndpointReach::OnlyWarn`].
const NOT_DELETED: &str =
    "may have such series too. They are not deleted, and queries still show them";

pub struct Reachable {
    stores: Vec<Arc<Store>>,
    reach: EndpointReach,
    own_id: String,
    around: Arc<Surroundings>,
    /// The stores that timed out, by address, with the error. Later reads do not wait for them.
    missed: Mutex<BTreeMap<String, String>>,
}

impl Endpoints {
    /// `None` if the query reads no endpoints.
    pub(crate) fn reachable(&self, reach: EndpointReach) -> Option<Reachable> {
        let stores =
            Some(self.stores()).filter(|all| reach != EndpointReach::Nowhere && !all.is_empty())?;
        Some(Reachable {
            stores,
            reach,
            own_id: self.own_id(),
            around: self.around.clone(),
            missed: Mutex::default(),
        })
    }
}

impl Reachable {
    pub fn may_have(&self, selection: &Selection) -> bool {
        self.stores.iter().any(|store| !store.selectors_for(selection).is_empty())
    }

    /// `via` has the matchers that [`split_via`](super::split_via) has taken from the selection.
    pub async fn series(
        &self,
        context: &ReadContext,
        selection: &Selection,
        via: &[Matcher],
    ) -> Result<Fetched<PackedSeries>, ReadError> {
        let read =
            StoresRead { context, reachable: self, selection, via, wanted: WantedData::Series };
        let Fetched { parts, notices } = read.all(Unpacked::into_series).await?;
        Ok(Fetched { parts: parts.into_iter().flatten().collect(), notices })
    }

    /// The values of a stored label, or the stored label names if `name` is "".
    pub async fn strings(
        &self,
        context: &ReadContext,
        name: &str,
        selection: &Selection,
        via: &[Matcher],
    ) -> Result<Fetched<BTreeSet<String>>, ReadError> {
        let read = StoresRead {
            context,
            reachable: self,
            selection,
            via,
            wanted: WantedData::Texts(name),
        };
        read.all(|found| found.texts).await
    }

    pub async fn metadata(
        &self,
        context: &ReadContext,
        family: &str,
    ) -> Result<Fetched<BTreeSet<MetadataEntry>>, ReadError> {
        let selection = &context.selection(&[], TimeRange::ALWAYS);
        let wanted = WantedData::Metadata(family);
        let read = StoresRead { context, reachable: self, selection, via: &[], wanted };
        read.all(|found| found.metadata).await
    }
}

/// What one store has sent, and why it may be incomplete.
#[derive(Default)]
struct StoreReply {
    parts: Vec<Unpacked>,
    warnings: Vec<String>,
}

#[derive(Clone, Copy)]
struct StoresRead<'a> {
    context: &'a ReadContext,
    reachable: &'a Reachable,
    selection: &'a Selection,
    via: &'a [Matcher],
    wanted: WantedData<'a>,
}

impl StoresRead<'_> {
    async fn all<T>(self, part_of: fn(Unpacked) -> T) -> Result<Fetched<T>, ReadError> {
        let mut notices = Vec::new();
        let mut asked = Vec::new();
        for store in self.reachable.stores.iter().filter(|store| self.needs(store)) {
            match self.why_not_read(store) {
                Some(why) => {
                    notices.push(Notice::EndpointLeftOut { address: store.address.clone(), why })
                }
                None => asked.push(&**store),
            }
        }
        let replies = try_join_all(asked.iter().map(|store| self.of_store(store))).await?;
        let each = || asked.iter().zip(&replies);
        let labels = self.pair_labels();
        let alternating =
            asked.iter().filter(|store| store.alternates_for(self.selection, &labels));
        let mut lacking = BTreeSet::from_iter(
            alternating.map(|store| Notice::AlternatingEndpoint { address: store.address.clone() }),
        );
        for (store, reply) in each().filter(|(_, reply)| !reply.warnings.is_empty()) {
            let address = &store.address;
            if reply.warnings.iter().any(|why| OnlyDownsampled.is_in(why)) {
                self.context.slot.note([Notice::CoarserAtEndpoint { address: address.clone() }]);
            }
            if !each().any(|(other, its)| its.warnings.is_empty() && self.stands_in(other, store)) {
                let reasons = reply.warnings.iter().map(|why| format!("endpoint {address} {why}"));
                lacking.extend(reasons.map(Notice::Incomplete));
            }
        }
        notices.extend(self.context.accept_missing(lacking, false)?);
        let parts = replies.into_iter().flat_map(|reply| reply.parts).map(part_of).collect();
        Ok(Fetched { parts, notices })
    }

    /// The replica labels for which the original caller accepts one server of each HA pair.
    fn pair_labels(self) -> Vec<String> {
        let own = match self.reachable.reach {
            EndpointReach::OneOfEachPair => &self.reachable.around.replica_labels,
            _ => &self.context.request.labels.replica_labels,
        };
        let sent = self.via.iter().filter_map(|it| it.value().strip_prefix(VIA_PAIR));
        let all = own.iter().map(String::as_str).chain(sent);
        // A query for the values of a replica label needs every server.
        let all =
            all.filter(|label| !matches!(self.wanted, WantedData::Texts(name) if name == *label));
        all.map(str::to_owned).collect()
    }

    fn times(self) -> TimeRange {
        TimeRange { start_ms: self.selection.start_ms, end_ms: self.selection.end_ms }
    }

    /// The `via` matchers for a call. They also name the clusters that this node reads directly, or
    /// calls in a mesh of clusters would follow every path through it.
    fn via_for(self, store: &Store, announced: &Announced) -> Vec<Matcher> {
        let mut all = BTreeSet::from_iter(self.via.iter().map(|it| it.value().to_owned()));
        all.insert(self.reachable.own_id.clone());
        all.extend(self.pair_labels().iter().map(|name| format!("{VIA_PAIR}{name}")));
        let whole = self.reachable.stores.iter().filter(|other| {
            announced.is_querier() && other.entry.spec.owner == Owner::Labeled(TenantScope::All)
        });
        let beside = whole.filter_map(|other| other.remembered()?.announced.cluster.clone());
        let beside = beside.filter(|id| announced.cluster.as_ref() != Some(id));
        all.extend(beside.map(|id| format!("{VIA_BESIDE}{id}")));
        all.retain(|value| store.has_labeled_tenants() || !value.starts_with(VIA_BESIDE));
        all.iter().flat_map(|value| Matcher::new(VIA_LABEL, MatchOp::NotEqual, value)).collect()
    }

    fn why_incomplete(self, announced: &Announced, matchers: &[Matcher]) -> Option<String> {
        announced.why_incomplete(matchers, self.times(), &self.pair_labels())
    }

    /// Whether the complete response of a store makes up for that of a failed one.
    fn stands_in(self, store: &Store, failed: &Store) -> bool {
        let Some((own, theirs)) = store.remembered().zip(failed.remembered()) else { return false };
        let [own, theirs] = [own, theirs].map(|it| it.announced);
        let [spec, its_spec] = [store, failed].map(|it| &it.entry.spec);
        spec.owner == its_spec.owner
            && self.needs(store)
            && own.stands_in_for(&theirs, self.times(), &self.pair_labels())
            // A new Thanos Query does not know what an older one has lost.
            && self.why_incomplete(&theirs, &self.selection.matchers).is_none()
            // Another token may read other tenants.
            && (!own.is_granary() || spec.authorization == its_spec.authorization)
    }

    async fn of_store(self, store: &Store) -> Result<StoreReply, ReadError> {
        let why = match self.in_time(store).await {
            Ok(parts) => {
                let sent = parts.iter().flat_map(|it| &it.warnings);
                // What would not fail a query of this cluster does not fail one across clusters.
                let is_query = self.context.request.reader == ReaderKind::Query;
                let (remarks, sent): (Vec<_>, _) = sent.partition(|it| is_query && is_remark(it));
                self.context.slot.note(remarks.iter().map(|text| Notice::EndpointLeftOut {
                    address: store.address.clone(),
                    why: format!("warns: {text}"),
                }));
                let warnings = sent.iter().map(|text| format!("warns: {text}")).collect();
                return Ok(StoreReply { parts, warnings });
            }
            Err(ReadError::Unavailable(why)) => format!("could not be read ({why})"),
            Err(ReadError::Damaged(why)) => format!("has sent an invalid response ({why})"),
            Err(ReadError::Limit(why)) => {
                return Err(ReadError::Limit(format!(
                    "{why} (reading endpoint {})",
                    store.address
                )));
            }
            Err(error @ (ReadError::Busy(_) | ReadError::Canceled | ReadError::SeriesMayMerge)) => {
                return Err(error);
            }
        };
        if planted!("hide-failed-endpoint") {
            return Ok(StoreReply::default());
        }
        Ok(StoreReply { parts: Vec::new(), warnings: vec![why] })
    }

    fn needs(self, store: &Store) -> bool {
        let announced = store.remembered().map(|it| it.announced);
        let is_skipped = announced.is_some_and(|it| {
            // A cluster in `via` would return nothing, so it does not matter if it is down.
            let mut via = self.via.iter().map(|via| match store.has_labeled_tenants() {
                true => via.value().trim_start_matches(VIA_BESIDE),
                false => via.value(),
            });
            via.any(|id| it.cluster.as_deref() == Some(id))
                || self.reachable.reach == EndpointReach::NoQueriers && it.is_querier()
                || matches!(self.wanted, WantedData::Metadata(_)) && !it.has_metadata
        });
        let tenant_label = &self.context.request.labels.tenant_label;
        let is_of_tenant = matches!(self.wanted, WantedData::Texts(name) if name == tenant_label);
        let has_no_such_label = is_of_tenant && store.has_labeled_tenants();
        !is_skipped && !has_no_such_label && !store.selectors_for(self.selection).is_empty()
    }

    fn why_not_read(self, store: &Store) -> Option<String> {
        if self.reachable.reach == EndpointReach::OnlyWarn {
            return Some(NotDeleted.tag(NOT_DELETED));
        }
        let reads_all = self.context.request.scope == TenantScope::All;
        let may_be_foreign = match &store.entry.spec.owner {
            Owner::Labeled(scope) => *scope != TenantScope::All || !reads_all,
            // Thanos Query may read this cluster, and a metadata call cannot carry `via`.
            Owner::Unnamed | Owner::One(_) => {
                !reads_all && store.remembered().is_some_and(|it| it.announced.is_thanos_query())
            }
        };
        (may_be_foreign && matches!(self.wanted, WantedData::Metadata(_)))
            .then(|| "is left out, because its metadata may be of other tenants".to_owned())
    }

    /// A store gets half of the time that is left, so that the query can go on without it.
    async fn in_time(self, store: &Store) -> Result<Vec<Unpacked>, ReadError> {
        if let Some(why) = self.reachable.missed.lock().get(&store.address) {
            return Err(ReadError::Unavailable(why.clone()));
        }
        let began = Instant::now();
        let until = self.context.half_of_the_time();
        let read = timeout_at(until, async {
            let announced = store.when_up().await?;
            // The store's first announcement may just have shown that it has none of the series.
            let selectors = Some(store).filter(|it| self.needs(it)).into_iter();
            let selectors = selectors.flat_map(|store| store.selectors_for(self.selection));
            let calls = selectors.map(|matchers| self.read(store, &announced, matchers, until));
            tokio::select! {
                biased;
                found = try_join_all(calls) => Ok(found?.into_iter().flatten().collect()),
                error = store.when_down() => Err(error),
            }
        });
        let read = read.await;
        let has_failed = !matches!(read, Ok(Ok(_)));
        if has_failed && Instant::now() >= until {
            let why = format!("no complete response within {:.1?}", until - began);
            self.reachable.missed.lock().insert(store.address.clone(), why.clone());
            return Err(ReadError::Unavailable(why));
        }
        read.unwrap_or(Err(ReadError::Canceled))
    }

    /// Reads one selector from a store. Some errors need further calls with other options.
    async fn read(
        self,
        store: &Store,
        announced: &Announced,
        matchers: Vec<Matcher>,
        until: Instant,
    ) -> Result<Vec<Unpacked>, ReadError> {
        let StoresRead { selection, wanted, .. } = self;
        let call = StoreCall {
            announced,
            selection,
            wanted,
            matchers: &matchers,
            via: &self.via_for(store, announced),
            // Otherwise Thanos Query does not report that it has no stores left.
            is_strict: announced.is_thanos_query(),
            has_extremes: true,
        };
        let mut found = match self.send(store, call, until).await {
            Err(ReadError::Unavailable(why)) if call.is_strict => {
                let mut found =
                    self.send(store, StoreCall { is_strict: false, ..call }, until).await?;
                found.warnings.extend(found.warnings.is_empty().then_some(why));
                found
            }
            Err(ReadError::Unavailable(why)) if why.contains("aggregate min does not exist") => {
                return self.read_histograms_apart(store, call, until).await;
            }
            Err(ReadError::Unavailable(why)) if wanted.is_absent_by(&why) => Unpacked::default(),
            sent => sent?,
        };
        found.warnings.retain(|why| !wanted.is_absent_by(why));
        if announced.is_thanos_query() {
            // Thanos Query may have dropped a store since its last announcement.
            let mut now = store.info().await.map_err(ReadError::Unavailable)?;
            now.follow(announced, store.around.clock.now_ms());
            found.warnings.extend(self.why_incomplete(&now, &matchers));
        }
        Ok(vec![found])
    }

    /// Downsampled histograms have no minimum or maximum, and a Store Gateway fails if a call
    /// requests them. So the first call omits them, and the second rereads the floats with them.
    async fn read_histograms_apart(
        self,
        store: &Store,
        call: StoreCall<'_>,
        until: Instant,
    ) -> Result<Vec<Unpacked>, ReadError> {
        let mut first = self.send(store, StoreCall { has_extremes: false, ..call }, until).await?;
        if first.texts.is_empty() {
            return Ok(vec![first]);
        }
        let names = Vec::from_iter(first.texts.iter().map(|name| regex::escape(name))).join("|");
        let floats = Matcher::new(METRIC_NAME, MatchOp::Regex, &names);
        let floats = floats.map_err(|error| ReadError::Unavailable(error.to_string()))?;
        let matchers = &[call.matchers, &[floats]].concat();
        match self.send(store, StoreCall { matchers, ..call }, until).await {
            Err(ReadError::Unavailable(why)) => {
                first.warnings.insert(format!(
                    "downsampled floats are missing, as a metric may have histograms too ({why}); \
                     use max_source_resolution=0s"
                ));
                Ok(vec![first])
            }
            second => Ok(vec![first, second?]),
        }
    }

    async fn send(
        self,
        store: &Store,
        call: StoreCall<'_>,
        until: Instant,
    ) -> Result<Unpacked, ReadError> {
        let began = Instant::now();
        let (path, request, content) = call.encode();
        let time_limit = Some(until.saturating_duration_since(began));
        let raw = RawCall {
            path,
            message: request.into(),
            response_bytes_max: MESSAGE_BYTES_MAX,
            time_limit,
        };
        let called = store.call(&raw).await;
        let mut messages = called.map_err(|status| self.failed(call, &status))?.into_inner();
        let budget = &self.context.slot.budget;
        let mut unpacker = Unpacker {
            content,
            matchers: call.matchers.to_vec(),
            implied: call.announced.implied_labels(&self.context.request.labels.tenant_label),
            tenant: store.tenant().clone(),
            tenant_label: store
                .has_labeled_tenants()
                .then(|| self.context.request.labels.tenant_label.clone()),
            split_label: store.around.split_label.clone(),
            budget: budget.clone(),
            found: Unpacked::default(),
        };
        let mut total_bytes = 0;
        let mut has_ended = false;
        while !has_ended {
            let mut batch: Vec<Bytes> = Vec::new();
            let full_bytes = total_bytes + BATCH_BYTES;
            while total_bytes < full_bytes && !has_ended {
                let message =
                    messages.message().await.map_err(|status| self.failed(call, &status))?;
                let bytes = message.as_ref().map_or(0, |it| it.len() + MESSAGE_BYTES);
                budget.take(bytes as u64)?;
                total_bytes += bytes;
                has_ended = message.is_none();
                batch.extend(message);
            }
            let unpacked =
                self.context.compute(move || unpacker.add_all(&batch).map(|()| unpacker));
            unpacker = unpacked.await??;
        }
        if let (WantedData::Texts(""), Some(label)) = (self.wanted, &unpacker.tenant_label) {
            unpacker.found.texts.remove(label);
        }
        self.context.slot.count_endpoint(&store.address, began, unpacker.found.series, total_bytes);
        Ok(unpacker.found)
    }

    fn failed(self, call: StoreCall<'_>, status: &Status) -> ReadError {
        if status.code() != Code::ResourceExhausted || !call.announced.is_granary() {
            return ReadError::Unavailable(describe(status));
        }
        // granary has the same kind of limit as this node, so a smaller piece of the query may fit.
        self.context.slot.note_refusal();
        ReadError::Limit(describe(status))
    }
}
