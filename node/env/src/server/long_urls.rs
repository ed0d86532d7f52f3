//! Carries the parameters of a long URL past actix, whose limit is 64 KiB. Grafana sends such URLs
//! for a variable that depends on thousands of values of another.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};

use actix_web::{HttpMessage, HttpRequest};

/// As in Prometheus.
pub(super) const URL_BYTES_MAX: usize = 1 << 20;
/// Has the number under which the connection keeps the parameters.
pub(super) const HEADER: &str = "granary-long-query";
/// Limits the memory of requests that nobody has authenticated yet.
const PERMITS_MAX: usize = 64;
static PERMITS: AtomicUsize = AtomicUsize::new(0);

/// Allows a connection a request line beyond the usual limit of a head.
pub(super) struct Permit(());

impl Permit {
    pub(super) fn acquire() -> Option<Permit> {
        let more = |count| (count < PERMITS_MAX).then_some(count + 1);
        PERMITS.try_update(Ordering::Relaxed, Ordering::Relaxed, more).ok().map(|_| Permit(()))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        PERMITS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// What a connection shares with its requests.
#[derive(Default)]
pub(super) struct LongUrls {
    /// Whether all requests so far were rewritten. Otherwise a client may have sent [`HEADER`]
    /// itself.
    pub is_rewriting: Cell<bool>,
    count: Cell<u64>,
    /// Only the newest is kept. `None` if it was too long.
    newest: RefCell<Option<(String, Option<Permit>)>>,
}

struct Taken(String);

impl LongUrls {
    /// Returns the value for [`HEADER`].
    pub(super) fn keep(&self, query: Option<String>, permit: Option<Permit>) -> u64 {
        self.newest.replace(query.map(|query| (query, permit)));
        self.count.update(|count| count + 1);
        self.count.get()
    }
}

/// Moves the parameters to their request, so that they are freed with it.
pub(super) fn take(request: &HttpRequest) {
    let Some(header) = request.headers().get(HEADER) else { return };
    let urls = request.conn_data::<Rc<LongUrls>>();
    let urls = urls.filter(|it| it.is_rewriting.get() && *header == *it.count.get().to_string());
    if let Some((query, _)) = urls.and_then(|urls| urls.newest.take()) {
        request.extensions_mut().insert(Taken(query));
    }
}

/// Whether later requests on this connection would lose their long URLs.
pub(super) fn has_stopped(request: &HttpRequest) -> bool {
    request.conn_data::<Rc<LongUrls>>().is_some_and(|urls| !urls.is_rewriting.get())
}

/// The parameters of a request's URL, still encoded; `None` if they are too long.
pub fn query_of(request: &HttpRequest) -> Option<Cow<'_, str>> {
    if !request.headers().contains_key(HEADER) {
        return Some(request.query_string().into());
    }
    request.extensions().get::<Taken>().map(|taken| taken.0.clone().into())
}
