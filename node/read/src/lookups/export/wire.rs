//! Protobuf encoding that the responses of all exports share. Labels are written straight from the
//! query's dictionary: generated messages would allocate two strings for each.

use proto::varint::{put_uvarint, uvarint_len};
use proto::wire::put_bytes_field;
use storage::Chunk;

/// A series with more bytes of chunks is sent in several messages, as Prometheus does.
pub const MESSAGE_BYTES: usize = 1 << 20;

/// The wire type of strings and messages.
const LENGTH_DELIMITED: u8 = 2;

/// Appends the tag and length of a nested message. The field's number must be below 16.
pub fn put_field_head(out: &mut Vec<u8>, number: u8, length: usize) {
    out.push(number << 3 | LENGTH_DELIMITED);
    put_uvarint(out, length as u64);
}

/// Appends labels as field 1, where each protocol's series has them.
pub fn put_labels<'l>(out: &mut Vec<u8>, labels: impl Iterator<Item = (&'l str, &'l str)>) {
    for (name, value) in labels {
        let lengths = [name, value].map(|text| 1 + uvarint_len(text.len() as u64) + text.len());
        put_field_head(out, 1, lengths.iter().sum());
        put_bytes_field(out, 1, name.as_bytes());
        put_bytes_field(out, 2, value.as_bytes());
    }
}

/// Groups the chunks of a series into messages of about [`MESSAGE_BYTES`].
pub fn by_message(chunks: &[Chunk]) -> impl Iterator<Item = &[Chunk]> {
    let mut bytes = 0;
    chunks.chunk_by(move |last, next| {
        bytes += last.data.len();
        let fits = bytes + next.data.len() <= MESSAGE_BYTES;
        if !fits {
            bytes = 0;
        }
        fits
    })
}
