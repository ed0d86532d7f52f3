//! The scrapes of a group, as its samples show them. Nothing reads `up`, which many series lack.

use std::sync::Arc;

use super::{MARGIN_MS, Server, ServerCopy, gap_ms};
use crate::context::ReadError;

/// The selected series of one metric and one target.
pub trait Group {
    /// All servers that have any of its series, in order.
    fn servers(&self) -> &[Server];
    /// No sample of the group is later.
    fn newest_ms(&self) -> i64;
    /// At least the scrapes of the ten minutes up to a time, and those until `until_ms` after it.
    fn scrapes_at(&self, time_ms: i64) -> Result<Arc<GroupScrapes>, ReadError>;
}

/// What one server's samples of a group have at one timestamp.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scrape {
    pub time_ms: i64,
    pub values: u32,
    pub markers: u32,
    /// The least distance of a value from the one before it in its series.
    distance_ms: u32,
    /// The greatest. A value that has none within [`MARGIN_MS`] counts as infinitely far.
    distance_ms_max: u32,
    /// A bit for each other server that has recently had one of these series too.
    partners: u16,
}

impl Scrape {
    /// A failed scrape leaves only stale markers.
    pub(super) fn has_failed(&self) -> bool {
        self.values == 0
    }

    /// When one of its series had its previous value, if that was at `from_ms` or later.
    pub(super) fn previous_ms(&self, from_ms: i64) -> Option<i64> {
        let previous_ms = self.time_ms.saturating_sub(self.distance_ms.into());
        (self.distance_ms < u32::MAX && previous_ms >= from_ms).then_some(previous_ms)
    }

    /// Whether a series begins here, or returns after a stale marker or a gap.
    pub(super) fn begins_series(&self, interval_ms: i64) -> bool {
        i64::from(self.distance_ms_max) > gap_ms(interval_ms)
    }

    pub(super) fn shares_series_with(&self, other: Server) -> bool {
        self.partners & bit_of(other) != 0
    }

    fn of(copy: &ServerCopy, at: usize) -> Scrape {
        let is_value = copy.is_value(at);
        let distance_ms = copy.distance_ms(at);
        Scrape {
            time_ms: copy.time_ms(at),
            values: is_value.into(),
            markers: (!is_value).into(),
            distance_ms: distance_ms.and_then(|ms| ms.try_into().ok()).unwrap_or(u32::MAX),
            partners: 0,
            distance_ms_max: match distance_ms {
                _ if !is_value => 0,
                Some(ms @ ..=MARGIN_MS) => ms as u32,
                _ => u32::MAX,
            },
        }
    }

    fn add(&mut self, other: &Scrape) {
        self.values += other.values;
        self.markers += other.markers;
        self.distance_ms = self.distance_ms.min(other.distance_ms);
        self.partners |= other.partners;
        self.distance_ms_max = self.distance_ms_max.max(other.distance_ms_max);
    }
}

/// Servers that share a bit merely count as a pair.
fn bit_of(server: Server) -> u16 {
    1 << (server.order % u16::BITS)
}

#[derive(Default)]
pub struct GroupScrapes {
    /// In the order of the servers.
    pub(super) servers: Vec<ServerScrapes>,
    /// The time up to which they are complete.
    pub(super) until_ms: i64,
    /// Whether other pieces of the query may have further series of the group.
    pub(super) is_partial: bool,
}

pub(super) struct ServerScrapes {
    pub server: Server,
    /// In order of time.
    pub all: Vec<Scrape>,
    /// Those with timestamps that `all` lacks yet.
    unsorted: Vec<Scrape>,
}

impl GroupScrapes {
    /// The scrapes of a group, from all samples up to `until_ms` that `add_series` passes on.
    pub fn of(
        until_ms: i64,
        is_partial: bool,
        add_series: impl FnOnce(&mut dyn FnMut(&[ServerCopy])) -> Result<(), ReadError>,
    ) -> Result<GroupScrapes, ReadError> {
        let mut scrapes = GroupScrapes { servers: Vec::new(), until_ms, is_partial };
        add_series(&mut |copies| copies.iter().for_each(|copy| scrapes.add(copy, copies)))?;
        scrapes.servers.iter_mut().for_each(ServerScrapes::sort);
        Ok(scrapes)
    }

    pub fn bytes(&self) -> usize {
        let each = self.servers.iter().map(|it| size_of_val(it) + size_of_val(&it.all[..]));
        size_of::<GroupScrapes>() + each.sum::<usize>()
    }

    fn add(&mut self, copy: &ServerCopy, copies: &[ServerCopy]) {
        let server = copy.server;
        let place = self.servers.partition_point(|it| it.server < server);
        if self.servers.get(place).is_none_or(|it| it.server != server) {
            self.servers.insert(place, ServerScrapes { server, all: vec![], unsorted: vec![] });
        }
        let own = &mut self.servers[place];
        let others = copies.iter().filter(|other| other.server != server);
        let mut others = Vec::from_iter(others.map(|other| (other, 0)));
        let mut next = 0;
        for at in 0..copy.samples.len() {
            let mut scrape = Scrape::of(copy, at);
            for (other, passed) in &mut others {
                let times = &other.samples.timestamps;
                *passed += times[*passed..].iter().take_while(|ms| **ms <= scrape.time_ms).count();
                if times[..*passed].last().is_some_and(|ms| scrape.time_ms - ms < MARGIN_MS) {
                    scrape.partners |= bit_of(other.server);
                }
            }
            // The series of a target usually have the same timestamps.
            if own.all.get(next).is_none_or(|it| it.time_ms != scrape.time_ms) {
                next = own.all.partition_point(|it| it.time_ms < scrape.time_ms);
            }
            match own.all.get_mut(next).filter(|it| it.time_ms == scrape.time_ms) {
                Some(known) => known.add(&scrape),
                None => own.unsorted.push(scrape),
            }
            next += 1;
        }
        if own.unsorted.len() > own.all.len() {
            own.sort();
        }
    }
}

impl ServerScrapes {
    fn sort(&mut self) {
        self.all.append(&mut self.unsorted);
        self.all.sort_by_key(|scrape| scrape.time_ms);
        self.all.dedup_by(|later, scrape| {
            let is_same = later.time_ms == scrape.time_ms;
            if is_same {
                scrape.add(later);
            }
            is_same
        });
        self.all.shrink_to_fit();
        self.unsorted.shrink_to_fit();
    }

    pub(super) fn within(&self, start_ms: i64, end_ms: i64) -> &[Scrape] {
        let until = &self.all[..self.all.partition_point(|it| it.time_ms <= end_ms)];
        &until[until.partition_point(|it| it.time_ms < start_ms)..]
    }
}

/// A series as a group of its own.
pub(crate) struct Alone<'c> {
    copies: &'c [ServerCopy],
    servers: Vec<Server>,
    scrapes: std::cell::OnceCell<Arc<GroupScrapes>>,
}

impl<'c> Alone<'c> {
    pub fn of(copies: &'c [ServerCopy]) -> Alone<'c> {
        let servers = copies.iter().map(|copy| copy.server).collect();
        Alone { copies, servers, scrapes: Default::default() }
    }
}

impl Group for Alone<'_> {
    fn servers(&self) -> &[Server] {
        &self.servers
    }

    fn newest_ms(&self) -> i64 {
        let each = self.copies.iter().filter_map(|copy| copy.samples.timestamps.last());
        each.copied().max().unwrap_or(i64::MIN)
    }

    fn scrapes_at(&self, _: i64) -> Result<Arc<GroupScrapes>, ReadError> {
        if let Some(scrapes) = self.scrapes.get() {
            return Ok(scrapes.clone());
        }
        let scrapes = GroupScrapes::of(i64::MAX, false, |add| {
            add(self.copies);
            Ok(())
        })?;
        Ok(self.scrapes.get_or_init(|| scrapes.into()).clone())
    }
}
