//! Chooses the label by which the series of a leg are cut into shards.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, Hasher};

use proto::HashKey;
use proto::labels::METRIC_NAME;

use super::cut::Cut;
use super::{Failure, Workspace, take};
use crate::dictionary::{Dictionary, PairId};
use crate::eval::METADATA_LABELS;
use crate::plan::Plan;
use crate::queryable::{SelectRequest, SeriesSet, SourceError};

/// Cuts the series of a leg by their first label that has several values.
pub(super) async fn find_cut(leg: &Plan, held: &impl Workspace) -> Result<Option<Cut>, Failure> {
    let request = &leg.requests()[0];
    let part = held.part();
    let mut names = unless_too_large(part.label_names(request).await, part).await?;
    if names.is_none() {
        // Without matchers, a source needs no memory for the series.
        let (all, part) = (SelectRequest { matchers: Vec::new(), ..request.clone() }, held.part());
        names = unless_too_large(part.label_names(&all).await, part).await?;
    }
    for name in names.unwrap_or_default() {
        let may_shard = leg.may_shard_by(&name)
            || name == METRIC_NAME && differ_without_names(request, held).await?;
        if !may_shard {
            continue;
        }
        let part = held.part();
        let values = unless_too_large(part.label_values(&name, request).await, part).await?;
        let Some(values) = values.filter(|values| values.len() > 1) else { continue };
        if let Some(cut) = held.compute(move |_| Cut::by(&name, &values)).await? {
            take(held, cut.bytes())?;
            return Ok(Some(cut));
        }
    }
    Ok(None)
}

/// Whether the series are known to stay apart when a function drops their names. That is worth a
/// read of their labels: blocks are sorted by name first, so the shards of any other label would
/// each fetch pages of all metrics.
async fn differ_without_names(
    request: &SelectRequest,
    held: &impl Workspace,
) -> Result<bool, SourceError> {
    let request = SelectRequest { labels_only: true, latest_only: false, ..request.clone() };
    let dictionary = Dictionary::new();
    let part = held.part();
    match part.select(&request, &dictionary).await {
        Ok(set) if !set.warnings.is_empty() => Ok(false),
        Ok(set) => part.compute(move |_| have_distinct_rests(&set, dictionary)).await,
        Err(_) if part.lacked_memory() => {
            part.abandon().await;
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// Compares hashes, so in rare cases it denies this although it is true.
fn have_distinct_rests(set: &SeriesSet, dictionary: Dictionary) -> bool {
    let mut names = dictionary.into_interner();
    let dropped = METADATA_LABELS.map(|name| names.intern_name(name));
    let hash_of = |labels: &[PairId]| {
        let mut hasher = HashKey::default().build_hasher();
        let kept = labels.iter().filter(|pair| !dropped.contains(&names.name_of(**pair)));
        kept.for_each(|pair| hasher.write_u32(*pair));
        hasher.finish()
    };
    let mut hashes = Vec::new();
    for batch in &set.batches {
        hashes.extend((0..batch.len()).map(|index| hash_of(batch.labels(index))));
    }
    hashes.sort_unstable();
    hashes.is_sorted_by(|a, b| a < b)
}

/// The texts that a part has read, or `None` if they did not fit.
async fn unless_too_large(
    texts: Result<BTreeSet<String>, SourceError>,
    part: impl Workspace,
) -> Result<Option<BTreeSet<String>>, SourceError> {
    if texts.is_err() && part.lacked_memory() {
        part.abandon().await;
        return Ok(None);
    }
    texts.map(Some)
}
