//! I21: while jobs run, a node answers from its old list as the model does, or says that the answer
//! may be incomplete. It never shows a deleted tenant (I22).

use std::collections::BTreeSet;

use proto::Matcher;
use storage::PackedSeries;
use storage::chunk::ENCODING_AGGREGATES;
use storage::series::{Selection, SeriesChunks};

use super::model::{HOUR_MS, Model, Piece, Samples, samples_of, series_number};
use super::node::{Node, finish};
use super::watch::Watch;
use crate::invariants::i09_bucket_whole::everything;
use crate::invariants::i24_downsampling::decode;
use crate::violation::Violation;

/// Reads all that a node finds of a tenant; `None` unless the answer is complete.
pub fn read(node: &Node, tenant: &str) -> Option<Vec<SeriesChunks>> {
    let selection = Selection { tenants: vec![Matcher::equal("", tenant)], ..everything() };
    let found = finish(node.index.select(&selection, |_| true)).ok()?;
    let is_complete = node.index.damaged_for(&selection, |_| true).is_empty();
    is_complete.then(|| found.into_iter().flat_map(PackedSeries::into_series).collect())
}

/// A complete answer.
pub struct Answer<'a> {
    pub tenant: &'a str,
    pub series: Vec<SeriesChunks>,
    /// It must have what the bucket had before this time.
    pub listed_ms: i64,
}

impl Answer<'_> {
    pub fn check(&self, model: &Model, watch: &Watch, now_ms: i64) -> Result<(), Violation> {
        let mut raw = Samples::new();
        let mut aggregated = Vec::new();
        for series in &self.series {
            let number = series_number(&series.labels);
            for chunk in &series.chunks {
                if chunk.encoding == ENCODING_AGGREGATES {
                    aggregated.push((number, chunk.min_ms - HOUR_MS..=chunk.max_ms));
                } else {
                    raw.entry(number).or_default().extend(decode(chunk.view()));
                }
            }
        }
        let stored = watch.stored_ms.keys().filter(|piece| piece.tenant == self.tenant);
        let live: BTreeSet<Piece> = stored.filter(|p| !model.is_deleted(p)).copied().collect();
        self.check_origin(&raw, &samples_of(&live))?;
        for piece in live.iter().filter(|piece| watch.stored_ms[piece] < self.listed_ms) {
            let may_be_aggregated = !piece.is_kept(0, now_ms);
            let missing = piece.samples().find(|(time_ms, _)| {
                let mut spans = aggregated.iter().filter(|(number, _)| *number == piece.series);
                let is_found = raw.get(&piece.series).is_some_and(|all| all.contains_key(time_ms))
                    || may_be_aggregated && spans.any(|(_, span)| span.contains(time_ms));
                !is_found
            });
            if let Some((time_ms, _)) = missing.filter(|_| piece.is_kept(HOUR_MS, now_ms)) {
                let text = format!("a complete answer lacks {time_ms} of {piece:?}");
                return Err(Violation::new("I21", text));
            }
        }
        Ok(())
    }

    /// Checks that each sample was written, and was not deleted since.
    fn check_origin(&self, found: &Samples, written: &Samples) -> Result<(), Violation> {
        for (series, samples) in found {
            for (time_ms, value) in samples {
                let invariant = match written.get(series).and_then(|all| all.get(time_ms)) {
                    Some(written) if written.to_bits() == value.to_bits() => continue,
                    Some(_) => "I21",
                    None => "I22",
                };
                let text = format!("{} shows {value} at {time_ms} of {series}", self.tenant);
                return Err(Violation::new(invariant, text));
            }
        }
        Ok(())
    }
}
