//! Converts packed series directly to and from the message `SeriesChunks` of node.proto. Generated
//! code would allocate several times for each series, and check all its labels.

use bytes::Bytes;
use proto::varint::{put_uvarint, uvarint_len};
use proto::wire::{Field, put_bytes_field, put_varint_field, signed, take_field};
use proto::{SeriesId, TenantName};
use storage::PackedSeries;
use storage::chunk::CHUNK_BYTES_MAX;
use storage::packed::{PackedGroup, PackedPairs, SeriesPacker};
use storage::series::ChunkView;

use crate::context::ReadError;

/// Appends all fields of a series except its chunks.
pub(crate) fn put_series(out: &mut Vec<u8>, pairs: &PackedPairs, group: &PackedGroup, at: usize) {
    put_bytes_field(out, 1, group.tenant().as_str().as_bytes());
    put_bytes_field(out, 2, &group.id(at).to_bytes());
    let labels = group.numbers(at).iter().map(|number| pairs.bytes_of(*number));
    out.push(3 << 3 | 2);
    put_uvarint(out, labels.clone().map(<[u8]>::len).sum::<usize>() as u64);
    labels.for_each(|pair| out.extend_from_slice(pair));
}

/// Appends a chunk of the last series.
pub(crate) fn put_chunk(out: &mut Vec<u8>, chunk: ChunkView<'_>) {
    let ChunkView { min_ms, max_ms, encoding, data } = chunk;
    let [min, max] = [min_ms, max_ms].map(|ms| (ms << 1 ^ ms >> 63) as u64);
    let numbers = [min, max, encoding.into(), data.len() as u64];
    out.push(4 << 3 | 2);
    put_uvarint(out, (4 + numbers.map(uvarint_len).iter().sum::<usize>() + data.len()) as u64);
    put_varint_field(out, 1, min);
    put_varint_field(out, 2, max);
    put_varint_field(out, 3, encoding.into());
    put_bytes_field(out, 4, data);
}

/// Checks and packs the series of a peer.
pub fn pack(encoded: &[Bytes]) -> Result<PackedSeries, ReadError> {
    let mut packer = SeriesPacker::default();
    let mut tenant: Option<TenantName> = None;
    let mut chunks = Vec::new();
    for (at, message) in encoded.iter().enumerate() {
        proto::throttle::point();
        chunks.clear();
        let [name, id, labels] = read_series(message, &mut chunks).ok_or_else(malformed)?;
        tenant.take_if(|last| last.as_str().as_bytes() != name);
        let known = match &tenant {
            Some(known) => known,
            None => {
                tenant.insert(TenantName::new(&String::from_utf8_lossy(name)).map_err(damaged)?)
            }
        };
        let id = SeriesId::from_bytes(id.try_into().map_err(|_| malformed())?);
        packer.add(known, id, labels, chunks.iter().copied()).map_err(damaged)?;
        if at == 0 && !chunks.is_empty() {
            let bytes = encoded.iter().map(|other| other.len().saturating_sub(labels.len()));
            packer.reserve(bytes.sum());
        }
    }
    Ok(packer.finish())
}

/// Returns the tenant, id and labels, and appends the chunks to `chunks`.
fn read_series<'a>(mut rest: &'a [u8], chunks: &mut Vec<ChunkView<'a>>) -> Option<[&'a [u8]; 3]> {
    let mut fields: [&[u8]; 3] = [&[]; 3];
    while !rest.is_empty() {
        match take_field(&mut rest)? {
            (number @ 1..=3, Field::Bytes(bytes)) => fields[number as usize - 1] = bytes,
            (4, Field::Bytes(chunk)) => chunks.push(read_chunk(chunk)?),
            (1..=4, _) => return None,
            _ => {}
        }
    }
    Some(fields)
}

fn read_chunk(mut rest: &[u8]) -> Option<ChunkView<'_>> {
    let mut chunk = ChunkView { min_ms: 0, max_ms: 0, encoding: 0, data: &[] };
    while !rest.is_empty() {
        match take_field(&mut rest)? {
            (1, Field::Varint(raw)) => chunk.min_ms = signed(raw),
            (2, Field::Varint(raw)) => chunk.max_ms = signed(raw),
            (3, Field::Varint(raw)) => chunk.encoding = u8::try_from(raw).ok()?,
            (4, Field::Bytes(data)) if data.len() <= CHUNK_BYTES_MAX => chunk.data = data,
            (1..=4, _) => return None,
            _ => {}
        }
    }
    Some(chunk)
}

fn malformed() -> ReadError {
    ReadError::Damaged("a series in the peer's answer is invalid".to_owned())
}

fn damaged(error: impl ToString) -> ReadError {
    ReadError::Damaged(error.to_string())
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use prost::Message;
    use proto::{Labels, rpc};

    use super::*;

    fn series() -> impl Strategy<Value = rpc::SeriesChunks> {
        let time = || prop_oneof![Just(0), any::<i64>()];
        let chunk = (time(), time(), 0..256u32, vec(any::<u8>(), 0..200)).prop_map(
            |(min_ms, max_ms, encoding, data)| rpc::Chunk {
                min_ms,
                max_ms,
                encoding,
                data: data.into(),
            },
        );
        let labels = btree_map("[a-c]", "[xé]{1,90}", 0..4);
        ("[ab]", any::<[u8; 16]>(), labels, vec(chunk, 0..4)).prop_map(
            |(tenant, id, labels, mut chunks)| {
                chunks.sort_by_key(|chunk| (chunk.min_ms, chunk.max_ms));
                let labels = Labels::from_pairs(labels).unwrap().to_bytes();
                rpc::SeriesChunks { tenant, id: id.to_vec().into(), labels, chunks }
            },
        )
    }

    fn written(packed: &PackedSeries) -> Vec<rpc::SeriesChunks> {
        let mut all = Vec::new();
        for group in packed.groups() {
            for at in 0..group.len() {
                let mut out = Vec::new();
                put_series(&mut out, packed.pairs(), group, at);
                group.chunks(at).for_each(|chunk| put_chunk(&mut out, chunk));
                all.push(rpc::SeriesChunks::decode(out.as_slice()).unwrap());
            }
        }
        all
    }

    proptest! {
        /// The generated code defines the format.
        #[test]
        fn both_directions_agree_with_the_generated_code(sent in vec(series(), 0..5)) {
            let encoded: Vec<Bytes> = sent.iter().map(|one| one.encode_to_vec().into()).collect();
            prop_assert_eq!(written(&pack(&encoded).unwrap()), sent);
        }

        #[test]
        fn a_damaged_series_is_refused_or_whole(
            sent in series(), at: prop::sample::Index, flip in 1u8..
        ) {
            let mut encoded = sent.encode_to_vec();
            *at.get_mut(&mut encoded) ^= flip;
            if let Ok(packed) = pack(&[encoded.into()]) {
                prop_assert_eq!(packed.into_series().count(), 1);
            }
        }
    }
}
