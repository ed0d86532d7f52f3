//! Sends samples with 6 bytes of each series id in place of 16; see ADR 0058.
//!
//! The receiver looks the series up in its head, and stores nothing unless their whole ids have the
//! sender's digest.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use proto::record::{RecordError, ShortRecord};
use proto::{SampleBatch, SeriesId, TenantName};
use storage::head::ShortId;

use super::writes::encode_ids;
use proto::rpc::{ShortIds, Unresolved, WholeId};

/// A full record has at least this much for each series. A longer short one might be no gain, as it
/// is not compressed.
const SERIES_BYTES_MAX: usize = size_of::<SeriesId>();
/// Limits of [`Unfinished`]. A record waits there for one round trip.
const UNFINISHED_MAX: usize = 256;
const UNFINISHED_BYTES_MAX: usize = 4 << 20;

/// The short form of a batch, if that is worth it.
pub(super) fn shorten(batch: &SampleBatch) -> Option<(Bytes, ShortIds)> {
    let bytes_max = SERIES_BYTES_MAX * batch.series();
    if !batch.labels.is_empty() || 4 * batch.samples() + batch.histograms.bytes() > bytes_max {
        return None;
    }
    let mut record = Vec::new();
    ShortRecord::encode(batch, &mut record);
    if record.len() > bytes_max + batch.tenant.as_str().len() {
        return None;
    }
    let low_bits = Vec::from_iter(batch.ids.iter().flat_map(|id| (id.0 as u16).to_le_bytes()));
    let digest = Bytes::copy_from_slice(&digest_of(&batch.ids));
    Some((record.into(), ShortIds { low_bits: low_bits.into(), digest, ..ShortIds::default() }))
}

/// The ids for another attempt; `None` if that should have the full record.
pub(super) fn amended(
    sent: ShortIds,
    unresolved: &Unresolved,
    ids: &[SeriesId],
) -> Option<ShortIds> {
    if unresolved.ticket.is_empty() || !sent.ticket.is_empty() {
        return None;
    }
    let whole = unresolved.series.iter().map(|&series| {
        let id = ids.get(series as usize)?.0;
        Some(WholeId { series, low: id as u64, high: (id >> 64) as u64 })
    });
    let whole = whole.collect::<Option<_>>()?;
    let ticket = unresolved.ticket.clone();
    Some(ShortIds { low_bits: Bytes::new(), digest: sent.digest, whole, ticket })
}

/// About the size of the full record, which the receiver's budget counts.
pub(super) fn full_bytes(record: &[u8], ids: &ShortIds) -> usize {
    record.len() + ids.low_bits.len() / 2 * size_of::<SeriesId>()
}

/// The latest records that had unknown series, so that their senders only have to add those ids.
#[derive(Default)]
pub(super) struct Unfinished(Mutex<VecDeque<Kept>>);

struct Kept {
    /// A hash of the record, so that it never names other samples, also after a restart.
    ticket: Bytes,
    record: Bytes,
    low_bits: Bytes,
}

impl Unfinished {
    /// Adds a ticket if this was a first attempt, and the missing ids are less than a full record.
    pub(super) fn keep(&self, record: &[u8], ids: &ShortIds, lack: Unresolved) -> Unresolved {
        let series = ids.low_bits.len() / 2;
        if !ids.ticket.is_empty() || !(1..=series / 2).contains(&lack.series.len()) {
            return lack;
        }
        let hash = SeriesId::of(record, 0).to_bytes();
        // Copies, as the originals may be parts of a much larger buffer.
        let [ticket, record, low_bits] =
            [&hash[..], record, &ids.low_bits[..]].map(Bytes::copy_from_slice);
        let mut all = self.0.lock();
        all.push_front(Kept { ticket: ticket.clone(), record, low_bits });
        let mut bytes = 0;
        let fitting = all.iter().take(UNFINISHED_MAX).take_while(|kept| {
            bytes += kept.record.len() + kept.low_bits.len();
            bytes <= UNFINISHED_BYTES_MAX
        });
        let fitting = fitting.count();
        all.truncate(fitting);
        Unresolved { ticket, ..lack }
    }

    /// Adds what a second attempt leaves out; `None` if that is gone.
    pub(super) fn complete(&self, record: Bytes, ids: ShortIds) -> Option<(Bytes, ShortIds)> {
        if ids.ticket.is_empty() {
            return Some((record, ids));
        }
        let mut all = self.0.lock();
        let at = all.iter().position(|kept| kept.ticket == ids.ticket)?;
        all.remove(at).map(|kept| (kept.record, ShortIds { low_bits: kept.low_bits, ..ids }))
    }
}

/// The sender's batch, or what this node lacks for it. `guess` is `Head::guess_ids`.
pub(super) fn restore(
    record: &[u8],
    sent: &ShortIds,
    guess: impl FnOnce(&TenantName, &[ShortId]) -> Option<Vec<Option<SeriesId>>>,
) -> Result<Result<SampleBatch, Unresolved>, RecordError> {
    let ShortRecord { ids: shorts, mut batch } = ShortRecord::decode(record)?;
    if sent.low_bits.len() != 2 * shorts.len() {
        return Err(RecordError::Malformed("low bits"));
    }
    let low_bits = sent.low_bits.as_chunks().0.iter().map(|low| u16::from_le_bytes(*low));
    let shorts = Vec::from_iter(shorts.into_iter().zip(low_bits));
    let Some(mut ids) = guess(&batch.tenant, &shorts) else {
        return Ok(Err(Unresolved::default()));
    };
    for WholeId { series, low, high } in &sent.whole {
        let id = ids.get_mut(*series as usize).ok_or(RecordError::Malformed("whole id"))?;
        *id = Some(SeriesId(u128::from(*high) << 64 | u128::from(*low)));
    }
    batch.ids.extend(ids.iter().flatten());
    if journal::planted!("short-ids-unverified")
        && let Some(&other) = batch.ids.first()
    {
        batch.ids = ids.iter().map(|id| id.unwrap_or(other)).collect();
        return Ok(Ok(batch));
    }
    if batch.ids.len() == ids.len() && sent.digest == digest_of(&batch.ids)[..] {
        return Ok(Ok(batch));
    }
    let unknown = (0..).zip(ids).filter(|(_, id)| id.is_none());
    Ok(Err(Unresolved {
        series: unknown.map(|(series, _)| series).collect(),
        ticket: Bytes::new(),
    }))
}

/// As strong as an id itself, which is the same hash of the labels.
fn digest_of(ids: &[SeriesId]) -> [u8; 16] {
    SeriesId::of(&encode_ids(ids), 0).to_bytes()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use prost::Message;
    use proto::Epoch;

    use super::*;

    fn batch_of(ids: &[SeriesId]) -> SampleBatch {
        let mut batch = SampleBatch::new(TenantName::default(), Epoch(3));
        (0..).zip(ids).for_each(|(n, id)| batch.push_columns(*id, &[5], &[f64::from(n)]));
        batch
    }

    /// What a node with the `known` series stores, and after how many attempts.
    fn deliver(batch: &SampleBatch, known: &[SeriesId]) -> (Option<SampleBatch>, usize) {
        let find =
            |short: &ShortId| known.iter().copied().find(|id| (id.short(), id.0 as u16) == *short);
        let (mut sent, ids) = shorten(batch).unwrap();
        let unfinished = Unfinished::default();
        let mut next = Some(ids);
        let mut attempts = 0;
        while let Some(ids) = next {
            attempts += 1;
            let (record, ids) = unfinished.complete(std::mem::take(&mut sent), ids).unwrap();
            match restore(&record, &ids, |_, all| Some(all.iter().map(find).collect())).unwrap() {
                Ok(restored) => return (Some(restored), attempts),
                Err(lack) => {
                    let lack = unfinished.keep(&record, &ids, lack);
                    next = amended(ids, &lack, &batch.ids);
                }
            }
        }
        (None, attempts)
    }

    #[test]
    fn a_new_series_costs_a_second_attempt_and_a_namesake_the_full_record() {
        let ids = [1, 2, 3].map(SeriesId);
        let batch = batch_of(&ids);
        assert_eq!(deliver(&batch, &ids), (Some(batch.clone()), 1));
        assert_eq!(deliver(&batch, &ids[..2]), (Some(batch.clone()), 2));
        assert_eq!(deliver(&batch, &[]), (None, 1));
        assert_eq!(deliver(&batch, &[1, 2, 3 | 1 << 100].map(SeriesId)), (None, 1));
    }

    #[test]
    fn a_sample_of_a_small_counter_takes_ten_bytes() {
        let (record, ids) = shorten(&batch_of(&Vec::from_iter((0..2_000).map(SeriesId)))).unwrap();
        assert!(record.len() + ids.encoded_len() <= 10 * 2_000);
    }

    #[test]
    fn samples_that_compress_better_stay_in_the_full_record() {
        let mut batch = batch_of(&[]);
        (0..99).for_each(|id| batch.push_columns(SeriesId(id), &[0, 15_000], &[0.1; 2]));
        assert_eq!(shorten(&batch), None);
    }

    #[test]
    fn a_ticket_gives_its_own_record_once_unless_later_ones_have_pushed_it_out() {
        let unfinished = Unfinished::default();
        let tickets = [0, 1, 2].map(|byte| {
            let record = vec![byte; UNFINISHED_BYTES_MAX / 2 - 4];
            let ids = ShortIds { low_bits: vec![0; 4].into(), ..ShortIds::default() };
            let lack = Unresolved { series: vec![1], ..Unresolved::default() };
            unfinished.keep(&record, &ids, lack).ticket
        });
        let found = [0, 1, 1, 2].map(|at| {
            let ids = ShortIds { ticket: tickets[at].clone(), ..ShortIds::default() };
            unfinished.complete(Bytes::new(), ids).map(|(record, _)| record[0])
        });
        assert_eq!(found, [None, Some(1), None, Some(2)]);
    }

    /// Many of them differ only in bits that are not sent.
    fn ids() -> impl Strategy<Value = SeriesId> {
        (0..6u128, 0..2u128).prop_map(|(sent, hidden)| SeriesId(sent | hidden << 90))
    }

    proptest! {
        #[test]
        fn no_sample_reaches_another_series(sent in vec(ids(), 1..5), known in vec(ids(), 0..9)) {
            let batch = batch_of(&sent);
            let (stored, attempts) = deliver(&batch, &known);
            prop_assert!(attempts <= 2 && stored.is_none_or(|stored| stored == batch));
        }

        #[test]
        fn damaged_ids_give_the_same_batch_or_none(
            sent in vec(ids(), 1..5), at: prop::sample::Index, byte: u8, series in 0..6u32,
        ) {
            let batch = batch_of(&sent);
            let (record, mut ids) = shorten(&batch).unwrap();
            ids.whole.push(WholeId { series, low: 1, high: 0 });
            let mut bytes = ids.encode_to_vec();
            *at.get_mut(&mut bytes) = byte;
            let ids = ShortIds::decode(&*bytes).unwrap_or_default();
            let guess = |_: &_, _: &_| Some(sent.iter().copied().map(Some).collect());
            if let Ok(Ok(restored)) = restore(&record, &ids, guess) {
                prop_assert_eq!(restored, batch);
            }
        }
    }
}
