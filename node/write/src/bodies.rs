//! The bodies of writes that have arrived only in part. They hold memory of their tenant, and one
//! that has stalled loses it to the tenant's other writes.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use proto::TenantName;
use tenants::fair_budget::Held;
use tokio::time::Instant;

/// A body has stalled if it has not grown by `PROGRESS_BYTES` for this long.
const STALL_TIME: Duration = Duration::from_millis(500);
const PROGRESS_BYTES: usize = 4 << 10;

/// What has arrived of a body, with its memory.
pub(super) struct Body {
    pub bytes: BytesMut,
    pub permit: Held,
    /// When it last made progress, and its size at that time.
    progressed: Instant,
    progressed_bytes: usize,
}

impl Body {
    pub(super) fn new(permit: Held) -> Body {
        Body { bytes: BytesMut::new(), permit, progressed: Instant::now(), progressed_bytes: 0 }
    }

    pub(super) fn append(&mut self, chunk: &[u8]) {
        self.bytes.extend_from_slice(chunk);
        if self.bytes.len() >= self.progressed_bytes + PROGRESS_BYTES {
            self.progressed = Instant::now();
            self.progressed_bytes = self.bytes.len();
        }
    }
}

/// The bodies that wait for their next chunk.
#[derive(Default)]
pub(super) struct Bodies(Mutex<BodiesState>);

#[derive(Default)]
struct BodiesState {
    waiting: BTreeMap<Key, Body>,
    count: u64,
}

/// The first body of a tenant is the one that has been without progress for the longest time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    tenant: TenantName,
    progressed: Option<Instant>,
    number: u64,
}

/// Removes a body whose request ends while it waits.
struct Waiting<'a> {
    bodies: &'a Bodies,
    key: Key,
}

impl Waiting<'_> {
    fn take(&self) -> Option<Body> {
        self.bodies.0.lock().waiting.remove(&self.key)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.take();
    }
}

impl Bodies {
    /// Keeps a body until its next `chunk` has arrived. `None` if it was evicted meanwhile.
    pub(super) async fn keep_until<T>(
        &self,
        tenant: &TenantName,
        body: Body,
        chunk: impl Future<Output = T>,
    ) -> Option<(Body, T)> {
        let waiting = self.add(tenant, body);
        let chunk = chunk.await;
        Some((waiting.take()?, chunk))
    }

    fn add(&self, tenant: &TenantName, body: Body) -> Waiting<'_> {
        let mut state = self.0.lock();
        state.count += 1;
        let progressed = Some(body.progressed);
        let key = Key { tenant: tenant.clone(), progressed, number: state.count };
        state.waiting.insert(key.clone(), body);
        Waiting { bodies: self, key }
    }

    /// Frees the memory of one stalled body of a tenant; `false` if it has none.
    pub(super) fn evict_stalled(&self, tenant: &TenantName) -> bool {
        let mut state = self.0.lock();
        let first = Key { tenant: tenant.clone(), progressed: None, number: 0 };
        let stalled =
            state.waiting.range(first..).next().filter(|(key, body)| {
                key.tenant == *tenant && body.progressed.elapsed() >= STALL_TIME
            });
        let stalled = stalled.map(|(key, _)| key.clone());
        stalled.is_some_and(|key| state.waiting.remove(&key).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenants::fair_budget::FairBudget;

    #[tokio::test(start_paused = true)]
    async fn only_a_body_of_the_same_tenant_that_stands_still_or_trickles_is_evicted() {
        let [a, b] = ["a", "b"].map(|name| TenantName::new(name).unwrap());
        for (more, is_evicted) in [(0, true), (100, true), (PROGRESS_BYTES, false)] {
            let budget = FairBudget::new(1);
            let bodies = Bodies::default();
            let mut body = Body::new(budget.try_take(&None, 1).unwrap());
            body.append(&[0; PROGRESS_BYTES]);
            tokio::time::sleep(STALL_TIME).await;
            body.append(&vec![0; more]);
            let evict = async { [&a, &b].map(|tenant| bodies.evict_stalled(tenant)) };
            let kept = bodies.keep_until(&b, body, evict).await;
            assert_eq!(kept.as_ref().map(|kept| kept.1), (!is_evicted).then_some([false; 2]));
            assert_eq!(budget.used(), u64::from(!is_evicted));
        }
    }
}
