//! Notices OTLP resources that write to the same series.
//!
//! Resources share their series if they differ in no attribute that becomes a label, or a part of
//! `instance`. Every rate over those series is wrong. A node notices that if it receives requests
//! of both.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::{KeyedMap, SeriesId};
use tokio::time::Instant;

/// Series in one generation. Two generations take at most about 30 MB.
const GENERATION_SERIES_MAX: usize = 20_000;
/// Most attributes of a resource that are compared: the default limit of the SDKs.
const ATTRIBUTES_MAX: usize = 128;
/// Samples that are further apart do not meet in a query's lookback.
const MEETS_WITHIN: Duration = Duration::from_secs(300);
/// The attributes that are worth promoting, the best first.
const NAMING: [&[u8]; 5] =
    [b"k8s.pod.name", b"host.name", b"container.name", b"k8s.node.name", b"host.id"];

/// The hashes of a resource's attributes, sorted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fingerprint(Arc<[u32]>);

type Attribute<'a> = (&'a [u8], &'a [u8]);

fn hash_of(attribute: Attribute<'_>) -> u32 {
    let (key, value) = attribute;
    SeriesId::of(value, SeriesId::of(key, 0).0 as u64).0 as u32
}

impl Fingerprint {
    pub fn of<'a>(attributes: impl Iterator<Item = Attribute<'a>>) -> Fingerprint {
        let mut hashes = Vec::from_iter(attributes.take(ATTRIBUTES_MAX).map(hash_of));
        hashes.sort_unstable();
        Fingerprint(hashes.into())
    }

    pub fn digest(&self) -> u64 {
        self.0.iter().copied().map(u64::from).sum()
    }
}

/// The last writer of a series.
struct Last {
    resource: Fingerprint,
    at: Instant,
    start_ns: u64,
    resources: Turns,
    /// Among writers with the same resource.
    starts: Turns,
}

/// The oldest and the newest of the writers that were replaced lately, and when that was. One of
/// them comes back if any number of writers take turns.
#[derive(Clone, Copy, Default)]
struct Turns([Option<(u64, Instant)>; 2]);

impl Turns {
    /// Whether `next` has written before. In a rollout, the old writers do not come back.
    fn is_back(&mut self, last: u64, next: u64, at: Instant) -> bool {
        if last == next {
            return false;
        }
        let mut is_back = false;
        for earlier in &mut self.0 {
            earlier.take_if(|(_, replaced)| at - *replaced >= MEETS_WITHIN);
            is_back |= earlier.take_if(|(writer, _)| *writer == next).is_some();
        }
        let [oldest, newest] = &mut self.0;
        oldest.get_or_insert((last, at));
        *newest = Some((last, at));
        is_back
    }
}

/// Another sender with which one takes turns to write to a series.
pub struct Other {
    resource: Fingerprint,
    /// Then they are one sender, to whose points gateways add their own hosts.
    pub has_same_start: bool,
    /// Whether only their start times tell them apart.
    pub is_twin: bool,
}

/// The resources of some series of all tenants.
#[derive(Default)]
pub struct RecentResources(Mutex<[KeyedMap<SeriesId, Last>; 2]>);

impl RecentResources {
    pub fn record(&self, series: SeriesId, start_ns: u64, resource: &Fingerprint) -> Option<Other> {
        let [current, previous] = &mut *self.0.lock();
        let at = Instant::now();
        let last = current.remove(&series).or_else(|| previous.remove(&series));
        let last = last.filter(|last| at - last.at < MEETS_WITHIN);
        let (mut resources, mut starts) =
            last.as_ref().map(|last| (last.resources, last.starts)).unwrap_or_default();
        let other = last.and_then(|last| {
            let is_twin = last.resource == *resource;
            let is_back = match is_twin {
                true => start_ns != 0 && starts.is_back(last.start_ns, start_ns, at),
                false => resources.is_back(last.resource.digest(), resource.digest(), at),
            };
            // Hosts may boot in the same second, and some senders set no start.
            let has_same_start =
                !start_ns.is_multiple_of(1_000_000_000) && last.start_ns == start_ns;
            is_back.then_some(Other { resource: last.resource, has_same_start, is_twin })
        });
        if current.len() >= GENERATION_SERIES_MAX {
            *previous = std::mem::take(current);
        }
        current
            .insert(series, Last { resource: resource.clone(), at, start_ns, resources, starts });
        other
    }
}

impl Other {
    /// The key of the attribute that would keep the two apart, unless they are one sender.
    pub fn telling_key<'a>(
        &self,
        attributes: impl Iterator<Item = Attribute<'a>>,
    ) -> Option<&'a [u8]> {
        let all = attributes.take(ATTRIBUTES_MAX);
        let own = all.filter(|it| self.resource.0.binary_search(&hash_of(*it)).is_err());
        // Forked processes inherit their start.
        let keys =
            own.map(|(key, _)| key).filter(|key| !self.has_same_start || *key == b"process.pid");
        keys.min_by_key(|key| rank_of(key))
    }
}

fn rank_of(key: &[u8]) -> usize {
    NAMING.iter().position(|it| *it == key).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn equal_resources_are_told_apart_by_their_starts() {
        for (starts, expected) in [
            ([1, 1, 1, 2, 1], true),
            ([1, 2, 3, 4, 3], true),
            ([1, 1, 2, 2, 3], false),
            ([0, 2, 0, 3, 0], false),
        ] {
            let recent = RecentResources::default();
            let resource = Fingerprint::of(std::iter::empty());
            let [.., other] = starts.map(|start| recent.record(SeriesId(1), start, &resource));
            assert_eq!(other.is_some_and(|other| other.is_twin), expected, "{starts:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn hosts_that_share_a_series_are_noticed_and_restarts_are_not() {
        let table: [(&[&str], &[&str]); 7] = [
            (
                &["process.pid=1", "process.pid=2", "process.pid=3", "process.pid=1"],
                &["", "", "", "process.pid"],
            ),
            (
                &[
                    "service.instance.id=i host.name=x",
                    "service.instance.id=i host.name=y",
                    "service.instance.id=i host.name=x",
                ],
                &["", "", ""],
            ),
            (&["a=1 host.name=x", "a=2 host.name=y", "a=1 host.name=x"], &["", "", "host.name"]),
            (&["a=1 host.name=x", "host.name=x a=1"], &["", ""]),
            (&["process.pid=1", "process.pid=2", "process.pid=3"], &["", "", ""]),
            (&["process.pid=1", "process.pid=2", "process.pid=1"], &["", "", "process.pid"]),
            (&["service.instance.id=i b=1", "service.instance.id=i b=2"], &["", ""]),
        ];
        for (resources, expected) in table {
            let recent = RecentResources::default();
            let keys = resources.iter().map(|text| {
                let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
                let pairs = pairs.map(|(key, value)| (key.as_bytes(), value.as_bytes()));
                let other = recent.record(
                    SeriesId(1),
                    u64::from(text.contains("service")),
                    &Fingerprint::of(pairs.clone()),
                );
                let key = other.and_then(|other| other.telling_key(pairs));
                str::from_utf8(key.unwrap_or_default()).unwrap()
            });
            assert_eq!(Vec::from_iter(keys), expected, "{resources:?}");
        }
    }
}
