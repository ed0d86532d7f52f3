//! Rewrites OTLP's JSON to protobuf, in one pass and by a table of fields.
//!
//! It takes all that protobuf's JSON mapping allows: names in camel case or with underscores,
//! numbers with or without quotes, enums by number or name, and `null` for any field. Unknown
//! fields are skipped, as OTLP demands. A measured value that is `null` becomes NaN instead of 0.

mod scanner;
mod schema;

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use proto::varint::put_uvarint;

use self::scanner::{Expected, Scanner, hex, put_unescaped};
use self::schema::{AS_DOUBLE, REQUEST, Schema, Type};
use crate::{Error, Sink, SinkError};

/// The output is charged in steps of at least so many bytes.
const STEP_BYTES: usize = 16 << 10;
/// Most bytes of a field beside its content: the tag, and a length or a number.
const FIELD_BYTES_MAX: usize = 11;
/// A length is written before its content is known, so it always takes this many bytes.
const LENGTH_BYTES: usize = 5;
/// Longest name of a field, with each character escaped.
const KEY_BYTES_MAX: usize = 256;

const VARINT: u8 = 0;
const FIXED64: u8 = 1;
const BYTES: u8 = 2;

enum Failure {
    Syntax(Expected),
    Sink(SinkError),
}

impl From<Expected> for Failure {
    fn from(expected: Expected) -> Failure {
        Failure::Syntax(expected)
    }
}

pub(crate) fn to_protobuf(text: &[u8], sink: &mut dyn Sink) -> Result<Vec<u8>, Error> {
    let scanner = Scanner::new(text);
    let mut rewriter = Rewriter { scanner, out: Vec::new(), reserved: 0, field: "", sink };
    let rewritten = rewriter.message(&REQUEST);
    let expected = match rewritten {
        Ok(()) if rewriter.scanner.peek().is_none() => return Ok(rewriter.out),
        Ok(()) => "the end of the body",
        Err(Failure::Syntax(expected)) => expected,
        Err(Failure::Sink(error)) => return Err(Error::Sink(error)),
    };
    let at = rewriter.scanner.at;
    let place = match rewriter.field {
        "" => String::new(),
        field => format!(", in or after the field {field}"),
    };
    Err(Error::Invalid(format!(
        "the body is not OTLP in JSON: expected {expected} near byte {at}{place}"
    )))
}

struct Rewriter<'a, 's> {
    scanner: Scanner<'a>,
    out: Vec<u8>,
    /// Bytes of `out` that the sink has granted.
    reserved: usize,
    /// The last known field, for messages.
    field: &'static str,
    sink: &'s mut dyn Sink,
}

impl<'a> Rewriter<'a, '_> {
    fn message(&mut self, schema: &Schema) -> Result<(), Failure> {
        let mut next = self.scanner.first_key()?;
        let mut null_value = None;
        let mut has_value = false;
        while let Some(key) = next {
            match field_of(schema, key) {
                Some((_, number, of_type)) if self.scanner.take("null") => match of_type {
                    Type::Measured => null_value = Some(*number),
                    Type::MeasuredInt => null_value = Some(AS_DOUBLE),
                    _ => {}
                },
                Some((name, number, of_type)) => {
                    self.field = name;
                    has_value |= matches!(of_type, Type::Measured | Type::MeasuredInt);
                    self.value(*number, *of_type)?;
                }
                None => self.scanner.skip()?,
            }
            next = self.scanner.next_key()?;
        }
        if let Some(number) = null_value
            && !has_value
        {
            self.reserve(FIELD_BYTES_MAX)?;
            self.put_word(number, Type::Double, f64::NAN.to_bits());
        }
        Ok(())
    }

    fn value(&mut self, number: u8, of_type: Type) -> Result<(), Failure> {
        self.reserve(FIELD_BYTES_MAX)?;
        match of_type {
            // Numbers are not packed: protobuf allows both forms.
            Type::List(item) => {
                let mut has_item = self.scanner.first_item()?;
                while has_item {
                    self.value(number, *item)?;
                    has_item = self.scanner.next_item()?;
                }
            }
            Type::Message(schema) => {
                let start = self.begin_bytes(number);
                self.message(schema)?;
                self.end_bytes(start);
            }
            Type::Text => self.string(number, "a valid escape", put_unescaped)?,
            Type::Hex => self.string(number, "an id in hex", put_hex)?,
            Type::Base64 => self.string(number, "base64", put_base64)?,
            Type::Bool => {
                let is_true = self.scanner.take("true");
                if !is_true && !self.scanner.take("false") {
                    return Err("true or false".into());
                }
                self.put_varint(number, u64::from(is_true));
            }
            Type::Temporality => {
                let temporality = temporality(self.scanner.number()?);
                self.put_varint(number, temporality.ok_or("a temporality: 1 or 2")?);
            }
            Type::Uint32 => {
                let value: u32 = self.integer("an integer of 32 bits, not negative")?;
                self.put_varint(number, u64::from(value));
            }
            Type::Sint32 => {
                let value: i32 = self.integer("an integer of 32 bits")?;
                self.put_varint(number, u64::from((value << 1 ^ value >> 31) as u32));
            }
            Type::Int64 | Type::Sfixed64 | Type::MeasuredInt => {
                let value: i64 = self.integer("an integer of 64 bits")?;
                self.put_word(number, of_type, value as u64);
            }
            Type::Uint64 | Type::Fixed64 => {
                let value = self.integer("an integer of 64 bits, not negative")?;
                self.put_word(number, of_type, value);
            }
            // An infinite bound in JavaScript's JSON. It rejects its point, not the whole request.
            Type::Double if self.scanner.take("null") => {
                self.put_word(number, of_type, f64::NAN.to_bits());
            }
            Type::Double | Type::Measured => {
                let value: f64 = self.scanner.number()?.parse().map_err(|_| "a number")?;
                self.put_word(number, of_type, value.to_bits());
            }
        }
        Ok(())
    }

    fn integer<T: TryFrom<i128>>(&mut self, expected: Expected) -> Result<T, Expected> {
        integer(self.scanner.number()?).and_then(|value| T::try_from(value).ok()).ok_or(expected)
    }

    /// `put` appends the bytes that a string stands for, which are never more.
    fn string(
        &mut self,
        number: u8,
        expected: Expected,
        put: fn(&mut Vec<u8>, &[u8]) -> Option<()>,
    ) -> Result<(), Failure> {
        let string = self.scanner.string()?;
        self.reserve(FIELD_BYTES_MAX + string.len())?;
        let start = self.begin_bytes(number);
        put(&mut self.out, string).ok_or(expected)?;
        self.end_bytes(start);
        Ok(())
    }

    #[inline]
    fn reserve(&mut self, bytes: usize) -> Result<(), Failure> {
        if self.out.len() + bytes > self.reserved {
            let step = bytes.max(STEP_BYTES);
            self.sink.reserve(step).map_err(Failure::Sink)?;
            self.reserved += step;
        }
        Ok(())
    }

    fn put_varint(&mut self, number: u8, value: u64) {
        self.out.push(number << 3 | VARINT);
        put_uvarint(&mut self.out, value);
    }

    fn put_word(&mut self, number: u8, of_type: Type, word: u64) {
        if matches!(of_type, Type::Int64 | Type::Uint64) {
            return self.put_varint(number, word);
        }
        self.out.push(number << 3 | FIXED64);
        self.out.extend_from_slice(&word.to_le_bytes());
    }

    /// Returns where the content begins.
    fn begin_bytes(&mut self, number: u8) -> usize {
        self.out.push(number << 3 | BYTES);
        self.out.extend_from_slice(&[0; LENGTH_BYTES]);
        self.out.len()
    }

    fn end_bytes(&mut self, start: usize) {
        let length = self.out.len() - start;
        for (index, byte) in self.out[start - LENGTH_BYTES..start].iter_mut().enumerate() {
            let goes_on = if index + 1 < LENGTH_BYTES { 0x80 } else { 0 };
            *byte = (length >> (7 * index)) as u8 & 0x7f | goes_on;
        }
    }
}

fn field_of<'s>(schema: &'s Schema, key: &[u8]) -> Option<&'s (&'static str, u8, Type)> {
    let exact = schema.iter().find(|(name, ..)| name.as_bytes() == key);
    if exact.is_some() || key.len() > KEY_BYTES_MAX {
        return exact;
    }
    let key = unescaped(key)?;
    schema.iter().find(|(name, ..)| name.as_bytes() == &*key || is_in_snake_case(name, &key))
}

fn unescaped(string: &[u8]) -> Option<Cow<'_, [u8]>> {
    if !string.contains(&b'\\') {
        return Some(Cow::Borrowed(string));
    }
    let mut plain = Vec::new();
    put_unescaped(&mut plain, string)?;
    Some(Cow::Owned(plain))
}

/// Whether `key` is `name` as the `.proto` file spells it.
fn is_in_snake_case(name: &str, key: &[u8]) -> bool {
    let spelled = name.bytes().flat_map(|byte| {
        byte.is_ascii_uppercase().then_some(b'_').into_iter().chain([byte.to_ascii_lowercase()])
    });
    spelled.eq(key.iter().copied())
}

/// A whole number may also be written as `1.0` or `1.7e18`.
fn integer(text: &str) -> Option<i128> {
    text.parse().ok().or_else(|| {
        let number: f64 = text.parse().ok()?;
        (number.fract() == 0.0).then_some(number as i128)
    })
}

fn temporality(text: &str) -> Option<u64> {
    match text.strip_prefix("AGGREGATION_TEMPORALITY_") {
        Some("UNSPECIFIED") => Some(0),
        Some("DELTA") => Some(1),
        Some("CUMULATIVE") => Some(2),
        _ => integer(text)?.try_into().ok(),
    }
}

fn put_hex(out: &mut Vec<u8>, digits: &[u8]) -> Option<()> {
    // A general protobuf library writes ids in base64, which for their lengths ends with padding.
    if digits.ends_with(b"=") {
        return put_base64(out, digits);
    }
    let (pairs, rest) = digits.as_chunks::<2>();
    for pair in pairs {
        out.push(hex(pair)? as u8);
    }
    rest.is_empty().then_some(())
}

/// Takes both alphabets, with or without padding.
fn put_base64(out: &mut Vec<u8>, string: &[u8]) -> Option<()> {
    let text = unescaped(string)?;
    let padding = text.iter().rev().take_while(|byte| **byte == b'=').count();
    let is_for_urls = text.iter().any(|byte| matches!(byte, b'-' | b'_'));
    let engine = if is_for_urls { &URL_SAFE_NO_PAD } else { &STANDARD_NO_PAD };
    engine.decode_vec(&text[..text.len() - padding], out).ok()
}
