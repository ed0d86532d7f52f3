//! Reads and writes fields of protobuf without copies. The protocols of senders are built on it.

use crate::varint::{put_uvarint, take_bytes, take_uvarint};

/// A protobuf field of any wire type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field<'a> {
    /// An integer or an enum.
    Varint(u64),
    /// The bits of a double or of a fixed integer.
    Fixed64(u64),
    /// A text, a message or a packed list.
    Bytes(&'a [u8]),
    /// The bits of a float or of a fixed integer.
    Fixed32(u32),
}

/// Takes one field off the front: its number and content. `None` if it is malformed.
#[inline(always)]
pub fn take_field<'a>(input: &mut &'a [u8]) -> Option<(u64, Field<'a>)> {
    let key = take_uvarint(input)?;
    let field = match key & 7 {
        0 => Field::Varint(take_uvarint(input)?),
        1 => Field::Fixed64(take_fixed64(input)?),
        2 => Field::Bytes(take_bytes(input)?),
        5 => {
            let (bits, rest) = input.split_first_chunk::<4>()?;
            *input = rest;
            Field::Fixed32(u32::from_le_bytes(*bits))
        }
        _ => return None,
    };
    (key >> 3 != 0).then_some((key >> 3, field))
}

/// Takes the text or message at the front if its key is this byte. Where senders keep an order of
/// fields, that is several times as fast as [`take_field`].
#[inline(always)]
pub(crate) fn take_expected<'a>(input: &mut &'a [u8], key: u8) -> Option<&'a [u8]> {
    let mut rest = input.strip_prefix(&[key])?;
    let bytes = take_bytes(&mut rest)?;
    *input = rest;
    Some(bytes)
}

/// Takes eight little-endian bytes off the front.
#[inline]
pub(crate) fn take_fixed64(input: &mut &[u8]) -> Option<u64> {
    let (bits, rest) = input.split_first_chunk::<8>()?;
    *input = rest;
    Some(u64::from_le_bytes(*bits))
}

/// The value of a `sint32` or `sint64`.
#[inline]
pub fn signed(raw: u64) -> i64 {
    (raw >> 1) as i64 ^ -((raw & 1) as i64)
}

/// Appends a text, a message or a packed list.
pub fn put_bytes_field(out: &mut Vec<u8>, number: u64, bytes: &[u8]) {
    put_uvarint(out, number << 3 | 2);
    put_uvarint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

pub fn put_varint_field(out: &mut Vec<u8>, number: u64, value: u64) {
    put_uvarint(out, number << 3);
    put_uvarint(out, value);
}

pub fn put_double_field(out: &mut Vec<u8>, number: u64, value: f64) {
    put_uvarint(out, number << 3 | 1);
    out.extend_from_slice(&value.to_le_bytes());
}
