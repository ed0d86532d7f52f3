//! Finds the series of HA pairs in a body, and passes each sample on by its route.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use cluster::state::{NAME_BYTES_MAX, PAIRS_MAX, PairKey};
use cluster::{Cluster, PairWrite};
use proto::labels::{DELTA, TEMPORALITY_LABEL, check_canonical, split_label};
use proto::remote_write::parse_labels;
use proto::{KeyedMap, Labels, SeriesId, TenantName};

use super::plan::{ALWAYS, Floor, Route, routes};
use super::{Body, Protocol, Server};
use crate::env::LoadedFiles;
use crate::tenants::pair_settings::PairSettings;
use crate::tenants::quota::Quota;
use crate::write::SeriesWriter;
use crate::write::relabeling::Split;
use crate::write::request::{AcceptedTime, Counted, LabelSpans, Portion, Request, SeriesRules};

/// Most servers of a pair.
pub(super) const SERVERS_MAX: usize = 8;
/// Most servers that one request is searched for.
const SENDERS_MAX: usize = 2 * PAIRS_MAX;

/// Serves one body.
pub(in crate::write) struct PairFilter {
    settings: PairSettings,
    mode: Mode,
    /// The name of the last series' pair and server, as a key of [`Receiving::positions`].
    names: Vec<u8>,
    stripped: Vec<u8>,
}

enum Mode {
    Receiving(Receiving),
    /// Takes only some samples of the server with these names.
    Releasing(Vec<u8>, Release),
}

struct Receiving {
    cluster: Cluster,
    tenant: TenantName,
    write: PairWrite,
    quota: Arc<Quota>,
    senders: Vec<Sender>,
    positions: BTreeMap<Vec<u8>, usize>,
    /// That of the last series.
    position: usize,
    unelected: Option<Unelected>,
}

/// The samples that are read from a body once more.
pub(super) struct Release {
    pub times: AcceptedTime,
    pub keeps_label: bool,
    /// From when these series take stale markers and values.
    pub floors: KeyedMap<SeriesId, Floor>,
    /// Whether all other series are left out.
    pub needs_floor: bool,
}

/// Why a server takes no part in an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unelected {
    NotUpdated,
    FilesDiffer,
    TooManyPairs,
    TooManyServers,
    InvalidName,
}

/// What one server has in a body.
pub(super) struct Sender {
    pub server: Server,
    /// The latest first, with what is counted in place of being stored.
    pub routes: Vec<(AcceptedTime, Route, Counted)>,
    pub newest_ms: Option<i64>,
    pub is_elected_by_terms: bool,
    /// The stale markers of a standby, without its replica label.
    pub markers: Vec<(Labels, i64)>,
}

/// What a body has of HA pairs.
pub(in crate::write) struct Received {
    pub(super) tenant: TenantName,
    pub(super) settings: PairSettings,
    /// Lasts until the rest of the body is stored.
    pub(super) write: PairWrite,
    /// `None` if all of it is stored at once.
    pub(super) body: Option<Arc<Body>>,
    pub(super) senders: Vec<Sender>,
    pub(super) unelected: Option<Unelected>,
}

/// A series of a server.
pub(in crate::write) struct Found<'l> {
    sent: &'l [u8],
    /// Set if the sender's encoding will not do.
    canonical: Option<Labels>,
    /// The position of the replica label.
    replica: Range<usize>,
}

/// The values of the two labels, and the position of the replica label.
type Names<'l> = ([&'l [u8]; 2], Range<usize>);

/// `Err` if the labels have an unusual encoding, or one of the two more than once.
#[inline]
fn names_in<'l>(labels: &'l [u8], settings: &PairSettings) -> Result<Option<Names<'l>>, ()> {
    let mut cluster = None;
    let mut replica = None;
    let mut rest = labels;
    while !rest.is_empty() {
        let ([name, value], after) = split_label(rest).ok_or(())?;
        let is_repeated = if name == settings.replica_label.as_bytes() {
            replica
                .replace((value, labels.len() - rest.len()..labels.len() - after.len()))
                .is_some()
        } else if name == settings.cluster_label.as_bytes() {
            cluster.replace(value).is_some()
        } else if name == TEMPORALITY_LABEL.as_bytes() && value == DELTA.as_bytes() {
            // Each delta counts, whoever has sent it.
            return Ok(None);
        } else {
            false
        };
        if is_repeated {
            return Err(());
        }
        rest = after;
    }
    let names = cluster.zip(replica).map(|(cluster, (replica, at))| ([cluster, replica], at));
    Ok(names.filter(|(values, _)| values.iter().all(|value| !value.is_empty())))
}

/// No valid label value has the byte between the two.
fn join(names: [&[u8]; 2], key: &mut Vec<u8>) {
    key.clear();
    key.extend_from_slice(names[0]);
    key.push(0xff);
    key.extend_from_slice(names[1]);
}

impl PairFilter {
    pub(in crate::write) fn receiving(
        cluster: &Cluster,
        quota: &Arc<Quota>,
        tenant: &TenantName,
        settings: PairSettings,
    ) -> PairFilter {
        let mode = Mode::Receiving(Receiving {
            cluster: cluster.clone(),
            tenant: tenant.clone(),
            write: cluster.begin_pair_write(),
            quota: quota.clone(),
            senders: Vec::new(),
            positions: BTreeMap::new(),
            position: 0,
            unelected: None,
        });
        PairFilter { settings, mode, names: Vec::new(), stripped: Vec::new() }
    }

    pub(super) fn releasing(body: &Body, server: &Server, release: Release) -> PairFilter {
        let mut names = Vec::new();
        join([server.pair.name(), &server.name].map(str::as_bytes), &mut names);
        let mode = Mode::Releasing(names, release);
        PairFilter {
            settings: body.settings.clone(),
            mode,
            names: Vec::new(),
            stripped: Vec::new(),
        }
    }

    /// Whether an earlier pass has dealt with the series that it does not [find](Self::find).
    pub(in crate::write) fn is_release(&self) -> bool {
        matches!(self.mode, Mode::Releasing(..))
    }

    /// The series for [`PairFilter::add`], if it is one of a server.
    #[inline]
    pub(in crate::write) fn find<'l>(&mut self, sent: &'l [u8]) -> Option<Found<'l>> {
        let canonical = match names_in(sent, &self.settings) {
            Ok(names) => {
                let (names, replica) = names?;
                self.select(names)?;
                // The owners know a series only by the ID of its canonical labels.
                if !self.is_release() || check_canonical(sent).is_ok() {
                    return Some(Found { sent, canonical: None, replica });
                }
                parse_labels(sent).ok()?
            }
            Err(()) => parse_labels(sent).ok()?,
        };
        let (names, replica) = names_in(canonical.as_bytes(), &self.settings).ok()??;
        self.select(names)?;
        Some(Found { sent, canonical: Some(canonical), replica })
    }

    /// Makes a server the current one, if this filter takes its series.
    #[inline]
    fn select(&mut self, names: [&[u8]; 2]) -> Option<()> {
        join(names, &mut self.names);
        match &mut self.mode {
            Mode::Releasing(own, _) => (*own == self.names).then_some(()),
            Mode::Receiving(receiving) => {
                receiving.position = match receiving.positions.get(&self.names) {
                    Some(position) => *position,
                    None => receiving.add_sender(&self.names, names, &self.settings)?,
                };
                Some(())
            }
        }
    }

    /// Adds the series that was found last. `keep` adds the labels that were sent.
    #[inline]
    pub(in crate::write) fn add(
        &mut self,
        request: &mut Request,
        rules: &SeriesRules<'_>,
        found: Found<'_>,
        keep: impl Fn(&mut LabelSpans),
        mut fill: impl FnMut(&mut SeriesWriter<'_>),
    ) {
        let PairFilter { settings, mode, stripped, .. } = self;
        let whole = found.canonical.as_ref().map_or(found.sent, Labels::as_bytes);
        stripped.clear();
        stripped.extend_from_slice(&whole[..found.replica.start]);
        stripped.extend_from_slice(&whole[found.replica.end..]);
        let mut take = |request: &mut Request, keeps_label: bool, portion: Portion| {
            let labels = if keeps_label { whole } else { &stripped[..] };
            let mut writer = SeriesWriter::new(request, rules, labels);
            writer.narrow(portion);
            fill(&mut writer);
            let portion = writer.portion().unwrap_or(portion);
            writer.finish(|spans| match &found.canonical {
                Some(_) => spans.push_copy(labels),
                None if keeps_label => keep(spans),
                None => {
                    keep(spans);
                    spans.omit_from_last(&settings.replica_label);
                }
            });
            portion
        };
        match mode {
            Mode::Releasing(_, Release { times, keeps_label, floors, needs_floor }) => {
                let mut portion = Portion { is_first: false, ..Portion::of(*times) };
                let id = (!floors.is_empty()).then(|| rules.hasher.id_of(stripped));
                match id.and_then(|id| floors.get(&id)) {
                    Some(Floor { values_ms, markers_ms, end_ms }) => {
                        portion.end_ms = *end_ms;
                        portion.times.from_ms = times.from_ms.max(*markers_ms);
                        portion.values_from_ms = times.from_ms.max(*values_ms);
                    }
                    None if *needs_floor => return,
                    None => {}
                }
                take(request, *keeps_label, portion);
            }
            Mode::Receiving(Receiving { senders, position, .. }) => {
                let Sender { routes, newest_ms, markers, .. } = &mut senders[*position];
                let before = request.position();
                for (at, (times, route, counted)) in routes.iter_mut().enumerate() {
                    let is_kept = matches!(route, Route::After(_) | Route::Standby);
                    let portion = Portion {
                        is_first: at == 0,
                        counted: is_kept.then_some(*counted),
                        ..Portion::of(*times)
                    };
                    let portion = take(request, *route == Route::Labeled, portion);
                    *counted = portion.counted.unwrap_or(*counted);
                    if let (Some(time_ms), Route::Standby) = (counted.marker_ms.take(), *route) {
                        markers.extend(parse_labels(stripped).map(|labels| (labels, time_ms)));
                    }
                    if !portion.has_earlier {
                        break;
                    }
                }
                *newest_ms = (*newest_ms).max(request.newest_since(before));
            }
        }
    }

    /// `None` after a release.
    pub(in crate::write) fn finish(
        self,
        protocol: Protocol,
        bytes: &[u8],
        split: Option<&Split>,
    ) -> Option<Received> {
        let Mode::Receiving(receiving) = self.mode else { return None };
        let Receiving { cluster, tenant, write, mut senders, unelected, .. } = receiving;
        let mut keeps_any = false;
        for sender in &mut senders {
            sender.routes.retain(|(_, _, counted)| !counted.times.is_empty());
            let counted_ms = sender.routes.iter().filter_map(|(_, _, counted)| counted.newest_ms);
            sender.newest_ms = sender.newest_ms.max(counted_ms.max());
            keeps_any |= !sender.routes.is_empty();
        }
        let body = keeps_any.then(|| Body {
            tenant: tenant.clone(),
            settings: self.settings.clone(),
            protocol,
            split: split.map(|split| Split { others: BTreeMap::new(), ..split.clone() }),
            bytes: bytes.into(),
            arrived_ms: cluster.lease().cluster_time_ms().unwrap_or(0),
            memory: OnceLock::new(),
        });
        let body = body.map(Arc::new);
        Some(Received { tenant, settings: self.settings, write, body, senders, unelected })
    }
}

impl Receiving {
    /// Returns its position, or `None` if the request has too many.
    #[cold]
    fn add_sender(&mut self, key: &[u8], names: [&[u8]; 2], own: &PairSettings) -> Option<usize> {
        if self.senders.len() >= SENDERS_MAX {
            self.unelected = Some(Unelected::TooManyPairs);
            return None;
        }
        let [pair, name] = names.map(|name| {
            str::from_utf8(name).ok().filter(|name| name.len() <= NAME_BYTES_MAX).unwrap_or("")
        });
        let server = Server { pair: PairKey::new(self.tenant.as_str(), pair), name: name.into() };
        let routes = self.routes_of(&server, own);
        self.unelected = self.unelected.or(routes.as_ref().err().copied());
        let is_elected_by_terms = routes.is_ok();
        let routes = routes.unwrap_or_else(|_| vec![(ALWAYS, Route::Labeled)]);
        let routes =
            routes.into_iter().rev().map(|(times, route)| (times, route, Counted::NOTHING));
        let routes = routes.collect();
        let markers = Vec::new();
        self.senders.push(Sender { server, routes, newest_ms: None, is_elected_by_terms, markers });
        self.positions.insert(key.to_vec(), self.senders.len() - 1);
        Some(self.senders.len() - 1)
    }

    /// While only some nodes elect, each server's scrapes would be split between two series, and
    /// rates over those dip.
    fn do_files_differ(&self) -> bool {
        let files = self.cluster.files();
        let live = self.cluster.lease().live();
        let others = live.iter().filter(|id| **id != self.cluster.node_id());
        let receivers = others.filter(|id| self.write.state().ring_with(**id).is_some());
        LoadedFiles::have_other_limits(self.quota.limits(), receivers.map(|id| files.of(*id)))
    }

    fn routes_of(
        &self,
        server: &Server,
        settings: &PairSettings,
    ) -> Result<Vec<(AcceptedTime, Route)>, Unelected> {
        let state = self.write.state();
        if server.pair.name().is_empty() || server.name.is_empty() {
            return Err(Unelected::InvalidName);
        }
        let Some(pair) = state.pairs().get(&server.pair) else {
            return match state.has_room_for_pair(self.tenant.as_str(), settings.pairs_max) {
                _ if !state.elects_servers() => Err(Unelected::NotUpdated),
                true if self.do_files_differ() => Err(Unelected::FilesDiffer),
                // Its samples wait for the first election.
                true => Ok(vec![(ALWAYS, Route::Standby)]),
                false => Err(Unelected::TooManyPairs),
            };
        };
        let known = self.cluster.servers_of(&server.pair);
        let in_request = self.senders.iter().filter(|it| {
            it.is_elected_by_terms
                && it.server.pair == server.pair
                && !known.contains_key(&it.server.name)
        });
        let is_known = known.contains_key(&server.name) || pair.current().server == server.name;
        if !is_known && known.len() + in_request.count() >= SERVERS_MAX {
            return Err(Unelected::TooManyServers);
        }
        Ok(routes(Some(pair), &server.name))
    }
}

#[cfg(test)]
mod tests;
