//! Remembers the metadata that this node has made durable. Remote write 2.0 and OTLP repeat it in
//! every request, and its few owners would get all of them.

use parking_lot::RwLock;
use proto::{KeyedMap, MetricType, SeriesId};
use tokio::time::{Duration, Instant};

/// After this time an entry is sent again: it must not expire, and its owners may have changed.
const REMEMBERED: Duration = Duration::from_secs(600);
/// Most entries. When there are more, all are forgotten.
const ENTRIES_MAX: usize = 1 << 18;

/// A hash of a tenant and an entry.
pub(super) type MetadataKey = u128;

/// The entries that were sent to their owners lately.
#[derive(Debug, Default)]
pub struct SentMetadata {
    sent_at: RwLock<KeyedMap<MetadataKey, Instant>>,
}

/// `texts` are family, help and unit; `seed` is the tenant's.
pub(super) fn key_of(seed: u64, metric_type: MetricType, texts: [&[u8]; 3]) -> MetadataKey {
    let first = MetadataKey::from(seed ^ metric_type as u64);
    texts.iter().fold(first, |key, text| SeriesId::of(text, key as u64).0)
}

impl SentMetadata {
    pub(super) fn has(&self, key: MetadataKey, now: Instant) -> bool {
        let sent_at = self.sent_at.read().get(&key).copied();
        sent_at.is_some_and(|at| now.saturating_duration_since(at) < REMEMBERED)
    }

    pub(super) fn add(&self, keys: &[MetadataKey]) {
        if keys.is_empty() {
            return;
        }
        let now = Instant::now();
        let mut sent_at = self.sent_at.write();
        if sent_at.len() + keys.len() > ENTRIES_MAX {
            sent_at.clear();
        }
        sent_at.extend(keys.iter().map(|key| (*key, now)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_remembered_for_its_tenant_until_it_changes_or_is_due() {
        let sent = SentMetadata::default();
        let key = key_of(8, MetricType::Gauge, [b"up", b"help", b""]);
        sent.add(&[key]);
        let now = Instant::now();
        assert!(sent.has(key, now) && !sent.has(key, now + REMEMBERED));
        for other in [
            key_of(16, MetricType::Gauge, [b"up", b"help", b""]),
            key_of(8, MetricType::Counter, [b"up", b"help", b""]),
            key_of(8, MetricType::Gauge, [b"up", b"", b"help"]),
        ] {
            assert!(!sent.has(other, now));
        }
    }
}
