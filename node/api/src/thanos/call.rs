//! What the calls that read share: their tenants and options, their errors, and how their answers
//! are sent.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use env::server::access::Access;
use env::server::tenancy::{BadTenant, Named, named_tenants};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use proto::read_request::{RequestError, thanos_matchers};
use proto::thanos::{LabelMatcher, PartialResponseStrategy};
use proto::{Matcher, TenantName};
use read::sources::endpoints::VIA_LABEL;
use read::{
    EndpointReach, Notice, QuerierError, QueryOptions, QuerySlot, ReadError, ReaderKind,
    RunningQuery, TenantScope,
};
use telemetry::tracking::Origin;
use tenants::users::{Caller, Tenants};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use super::StoreApi;

/// Thanos names the tenant by this key, whatever header its own clients use.
const TENANT_KEY: &str = "thanos-tenant";
/// Most replica labels of a call.
const REPLICA_LABELS_MAX: usize = 64;
/// A client gets this time to read an answer, and a second more for each [`BYTES_PER_SECOND_MIN`].
const READ_TIME_MIN: Duration = Duration::from_secs(60);
const BYTES_PER_SECOND_MIN: usize = 256 << 10;

pub(super) type Messages<T> = BoxStream<'static, Result<T, Status>>;

/// In the extensions of a response that warns that it may be incomplete.
#[derive(Clone)]
pub(super) struct Incomplete;

impl StoreApi {
    /// Whether a text names this cluster as one that the call has passed. Its query then has all
    /// that the call could return, and may hold the last slot.
    pub(super) fn has_passed(&self, text: &str) -> bool {
        self.querier.endpoints.as_ref().is_some_and(|it| text.contains(&it.own_id()))
    }

    pub(super) fn is_loop(&self, matchers: &[LabelMatcher]) -> bool {
        matchers.iter().any(|it| it.name == VIA_LABEL && self.has_passed(&it.value))
    }

    /// The options of a call, without replica labels. `strategy` is a `PartialResponseStrategy`;
    /// an unknown one counts as the strict one. `is_disabled` is the older way to ask for that.
    pub(super) fn options<T>(
        &self,
        request: &Request<T>,
        strategy: i32,
        is_disabled: bool,
    ) -> Result<QueryOptions, Status> {
        let Some(Access { caller, restriction, .. }) = request.extensions().get() else {
            return Err(Status::internal("the call has no caller"));
        };
        let is_enforced = self.querier.parts.settings.enforce_tenancy;
        let mut options = self.querier.options(scope_of(caller, request.metadata(), is_enforced)?);
        options
            .restrict(restriction, self.names_tenant(request))
            .map_err(Status::permission_denied)?;
        options.origin = Some(Origin::new("thanos", "", &caller.name));
        options.replica_labels.clear();
        options.partial_response =
            strategy == i32::from(PartialResponseStrategy::Warn) && !is_disabled;
        options.reader = if options.partial_response {
            ReaderKind::StoreApi
        } else {
            ReaderKind::StrictStoreApi
        };
        options.timeout = timeout_of(request.metadata()).unwrap_or(options.timeout);
        Ok(options)
    }

    /// See [`Access::omission`].
    pub(super) fn omission<T>(&self, request: &Request<T>, scope: &TenantScope) -> Option<String> {
        let omission = request.extensions().get::<Access>()?.omission(scope)?;
        (!self.names_tenant(request)).then(|| omission.to_owned())
    }

    fn names_tenant<T>(&self, request: &Request<T>) -> bool {
        let is_enforced = self.querier.parts.settings.enforce_tenancy;
        named_by(request.metadata(), is_enforced).is_ok_and(|named| named.tenants.is_some())
    }
}

/// Thanos Query may read the same stores itself, and would count their series twice: once with the
/// tenant label and once without.
pub(super) fn reach_of(is_for_granary: bool) -> EndpointReach {
    if is_for_granary { EndpointReach::All } else { EndpointReach::Nowhere }
}

/// Stock queriers send `default-tenant` if their client named none, so that name counts only if
/// tenancy is enforced.
fn named_by(metadata: &MetadataMap, is_enforced: bool) -> Result<Named, BadTenant> {
    let values_of = |key: &str| {
        // Each querier on the way adds the key again.
        let mut values =
            BTreeSet::from_iter(metadata.get_all(key).iter().map(|it| it.to_str().ok()));
        if key == TENANT_KEY && !is_enforced {
            values.retain(|value| *value != Some(TenantName::default().as_str()));
        }
        values
    };
    named_tenants(TENANT_KEY, values_of, None::<&str>)
}

fn scope_of(
    caller: &Caller,
    metadata: &MetadataMap,
    is_enforced: bool,
) -> Result<TenantScope, Status> {
    let own = match &caller.tenants {
        Tenants::All => TenantScope::All,
        Tenants::Some(own) => TenantScope::Only(own.clone()),
    };
    let named = named_by(metadata, is_enforced);
    let named = named.map_err(|error| Status::invalid_argument(error.to_string()))?;
    if is_enforced && !named.has_own_header && own.payer().is_none() {
        return Err(Status::unauthenticated(format!(
            "the metadata {TENANT_KEY} must name the tenant (--query.enforce-tenancy)"
        )));
    }
    let Some(named) = named.tenants else { return Ok(own) };
    match named.iter().find(|tenant| !caller.may_name(tenant)) {
        Some(foreign) => {
            Err(Status::permission_denied(format!("user {} may not read {foreign}", caller.name)))
        }
        None => Ok(TenantScope::Only(named)),
    }
}

/// The client's time limit. Knowing it, a query stops waiting for a silent node in time.
fn timeout_of(metadata: &MetadataMap) -> Option<Duration> {
    let text = metadata.get("grpc-timeout")?.to_str().ok()?;
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(number.parse().ok()?)
}

pub(super) fn replica_labels(sent: &[String]) -> Result<Vec<String>, Status> {
    if sent.len() > REPLICA_LABELS_MAX {
        let text = format!("{} replica labels; at most {REPLICA_LABELS_MAX} are taken", sent.len());
        return Err(Status::invalid_argument(text));
    }
    Ok(sent.to_vec())
}

pub(super) async fn compile(
    running: &RunningQuery<'_>,
    sent: Vec<LabelMatcher>,
) -> Result<Vec<Matcher>, Status> {
    running.compute(move || thanos_matchers(&sent)).await.map_err(failed)?.map_err(refused)
}

/// The most entries that a client wants; 0 and less stand for all.
pub(super) fn limit_of(sent: i64) -> usize {
    usize::try_from(sent).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}

pub(super) fn refused(error: RequestError) -> Status {
    match error {
        RequestError::TooLarge => Status::resource_exhausted(error.to_string()),
        _ => Status::invalid_argument(error.to_string()),
    }
}

pub(super) fn failed(error: impl Into<QuerierError>) -> Status {
    let error = error.into();
    let text = error.to_string();
    match error {
        QuerierError::Invalid(_) | QuerierError::Blocked(_) => Status::invalid_argument(text),
        QuerierError::Timeout(_) => Status::deadline_exceeded(text),
        QuerierError::Read(ReadError::Limit(_)) => Status::resource_exhausted(text),
        // The answer is incomplete, and the client asked for ABORT.
        QuerierError::Read(ReadError::Unavailable(_)) | QuerierError::Inexact(_) => {
            Status::aborted(text)
        }
        QuerierError::NoSlot(_) | QuerierError::Read(ReadError::Busy(_)) => {
            Status::unavailable(text)
        }
        QuerierError::Canceled(_) | QuerierError::Read(ReadError::Canceled) => {
            Status::cancelled(text)
        }
        QuerierError::Read(ReadError::Damaged(_) | ReadError::SeriesMayMerge)
        | QuerierError::Engine(_)
        | QuerierError::Panicked => Status::internal(text),
    }
}

/// A response that is counted as incomplete if its query has lacked data.
pub(super) fn respond<T>(answer: T, running: &RunningQuery<'_>) -> Response<T> {
    let mut response = Response::new(answer);
    if running.slot().notices().iter().any(Notice::is_missing_data) {
        response.extensions_mut().insert(Incomplete);
    }
    response
}

/// Gives the slot back, and keeps memory for the messages until the client has read them. A client
/// that is too slow gets an error in place of the rest.
pub(super) fn send<T: prost::Message + 'static>(
    messages: Vec<T>,
    slot: Arc<QuerySlot>,
) -> Messages<T> {
    let bytes: usize = messages.iter().map(|message| size_of::<T>() + message.encoded_len()).sum();
    slot.leave(bytes);
    let limit = READ_TIME_MIN + Duration::from_secs((bytes / BYTES_PER_SECOND_MIN) as u64);
    let unsent = Arc::new(Mutex::new(Some(messages.into_iter())));
    let (reading, ended) = oneshot::channel::<()>();
    let kept = unsent.clone();
    // Nothing polls the stream of a client that does not read, so a task frees its memory.
    tokio::spawn(async move {
        let _ = timeout(limit, ended).await;
        kept.lock().take();
        drop(slot);
    });
    let messages = std::iter::from_fn(move || {
        // The task ends when the stream is dropped, and this sender with it.
        let _ = &reading;
        match unsent.lock().as_mut() {
            Some(rest) => rest.next().map(Ok),
            None => Some(Err(Status::deadline_exceeded(format!(
                "the client did not read the answer within {} s",
                limit.as_secs()
            )))),
        }
    });
    stream::iter(messages).boxed()
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    fn metadata(key: &'static str, values: &[&str]) -> MetadataMap {
        let mut metadata = MetadataMap::new();
        for value in values {
            metadata.append(key, value.parse().unwrap());
        }
        metadata
    }

    fn tenants(names: &str) -> BTreeSet<TenantName> {
        names.split(' ').map(|name| TenantName::new(name).unwrap()).collect()
    }

    #[test]
    fn a_named_tenant_counts_unless_it_is_the_default_of_thanos() {
        for (own, sent, is_enforced, expected) in [
            ("a b", &["default-tenant"][..], false, Ok("a b")),
            ("a b", &["default-tenant"], true, Err(Code::PermissionDenied)),
            ("a b", &["a"], false, Ok("a")),
            ("a b", &["c"], false, Err(Code::PermissionDenied)),
            ("a b", &["a"], true, Ok("a")),
            ("a b", &["a", "a"], true, Ok("a")),
            ("a b c", &["a|c"], true, Ok("a c")),
            ("a", &[], true, Ok("a")),
            ("a b", &[], true, Err(Code::Unauthenticated)),
            ("a b", &[""], true, Err(Code::Unauthenticated)),
            ("a b", &["a|c"], true, Err(Code::PermissionDenied)),
            ("a b", &["a", "b"], true, Err(Code::InvalidArgument)),
            ("a b", &["a/b"], true, Err(Code::InvalidArgument)),
        ] {
            let caller = Caller { tenants: Tenants::Some(tenants(own)), ..Caller::anyone() };
            let scope = scope_of(&caller, &metadata(TENANT_KEY, sent), is_enforced);
            let expected = expected.map(|names| TenantScope::Only(tenants(names)));
            assert_eq!(scope.map_err(|status| status.code()), expected, "{own} {sent:?}");
        }
    }

    #[test]
    fn a_time_limit_has_a_number_and_a_unit() {
        for (text, ms) in [("2M", Some(120_000)), ("1500m", Some(1500)), ("", None), ("-1S", None)]
        {
            let found = timeout_of(&metadata("grpc-timeout", &[text]));
            assert_eq!(found, ms.map(Duration::from_millis), "{text}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_reading_frees_the_memory_and_gets_an_error() {
        let slot = Arc::new(QuerySlot::default());
        let mut messages = send(vec![1_u32, 2], slot.clone());
        assert_eq!(messages.next().await.unwrap().unwrap(), 1);
        tokio::time::sleep(READ_TIME_MIN / 2).await;
        assert_eq!(Arc::strong_count(&slot), 2);
        tokio::time::sleep(READ_TIME_MIN).await;
        assert_eq!(Arc::strong_count(&slot), 1);
        assert_eq!(messages.next().await.unwrap().unwrap_err().code(), Code::DeadlineExceeded);
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_was_read_frees_its_memory_at_once() {
        let slot = Arc::new(QuerySlot::default());
        assert_eq!(send(vec![1_u32, 2], slot.clone()).count().await, 2);
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert_eq!(Arc::strong_count(&slot), 1);
    }
}
