//! The value of an attribute as the text of a label. Arrays and maps become JSON, spelled as the
//! Collector spells it, because the text is part of a series' identity.

use std::borrow::Cow;
use std::fmt::Arguments;
use std::io::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::defect::{Defect, NESTING_MAX, TEXT_BYTES_MAX};
use crate::messages::{attributes, bytes, double, each_field, repeated, varint};

enum Value<'a> {
    Empty,
    Text(&'a [u8]),
    Bool(bool),
    Int(i64),
    Double(f64),
    Array(&'a [u8]),
    Map(&'a [u8]),
    Bytes(&'a [u8]),
}

impl Value<'_> {
    #[inline]
    fn read(message: &[u8]) -> Result<Value<'_>, Defect> {
        let mut value = Value::Empty;
        each_field(message, "AnyValue", |number, field| {
            value = match number {
                1 => Value::Text(bytes(field)?),
                2 => Value::Bool(varint(field)? != 0),
                3 => Value::Int(varint(field)? as i64),
                4 => Value::Double(double(field)?),
                5 => Value::Array(bytes(field)?),
                6 => Value::Map(bytes(field)?),
                7 => Value::Bytes(bytes(field)?),
                _ => return Some(()),
            };
            Some(())
        })?;
        Ok(value)
    }
}

/// Appends the text of an `AnyValue` to a buffer that may hold [`TEXT_BYTES_MAX`] bytes.
#[inline]
pub(crate) fn put_value(out: &mut Vec<u8>, message: &[u8]) -> Result<(), Defect> {
    // Before and after: the text can be several times as long as the message.
    check_length(message.len())?;
    match Value::read(message)? {
        Value::Empty => {}
        Value::Text(bytes) => put_text(out, bytes),
        Value::Double(number) => put_double(out, number),
        Value::Bytes(bytes) => put_base64(out, bytes),
        value @ (Value::Bool(_) | Value::Int(_) | Value::Array(_) | Value::Map(_)) => {
            put_json(out, value, 0)?;
        }
    }
    check_length(out.len())
}

#[inline]
pub(crate) fn check_length(bytes: usize) -> Result<(), Defect> {
    if bytes > TEXT_BYTES_MAX { Err(Defect::TooLong) } else { Ok(()) }
}

/// Bytes that are not UTF-8 become U+FFFD: a string that an SDK has cut off must not cost a point.
#[inline]
pub(crate) fn text(bytes: &[u8]) -> Cow<'_, str> {
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

#[inline]
pub(crate) fn put_text(out: &mut Vec<u8>, bytes: &[u8]) {
    if bytes.is_ascii() {
        out.extend_from_slice(bytes);
    } else {
        out.extend_from_slice(text(bytes).as_bytes());
    }
}

pub(crate) fn put_formatted(out: &mut Vec<u8>, text: Arguments<'_>) {
    out.write_fmt(text).expect("a vector takes all bytes");
}

/// As JavaScript prints a number.
fn put_double(out: &mut Vec<u8>, number: f64) {
    if number.is_infinite() {
        out.extend_from_slice(if number < 0.0 { b"-Infinity" } else { b"Infinity" });
    } else if number.abs() >= 1e21 {
        out.extend_from_slice(format!("{number:e}").replace('e', "e+").as_bytes());
    } else if number != 0.0 && number.abs() < 1e-6 {
        put_formatted(out, format_args!("{number:e}"));
    } else {
        put_formatted(out, format_args!("{number}"));
    }
}

fn put_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(STANDARD.encode(bytes).as_bytes());
}

fn put_json(out: &mut Vec<u8>, value: Value<'_>, depth: usize) -> Result<(), Defect> {
    match value {
        Value::Empty => out.extend_from_slice(b"null"),
        Value::Text(bytes) => put_json_string(out, &text(bytes)),
        Value::Bool(is_true) => put_formatted(out, format_args!("{is_true}")),
        Value::Int(number) => put_formatted(out, format_args!("{number}")),
        Value::Double(number) => put_double(out, number),
        Value::Bytes(bytes) => put_json_string(out, &STANDARD.encode(bytes)),
        Value::Array(_) | Value::Map(_) if depth == NESTING_MAX => return Err(Defect::TooDeep),
        Value::Array(array) => put_array(out, array, depth + 1)?,
        Value::Map(map) => put_map(out, map, depth + 1)?,
    }
    Ok(())
}

fn put_array(out: &mut Vec<u8>, array: &[u8], depth: usize) -> Result<(), Defect> {
    out.push(b'[');
    for (index, item) in repeated(array, "ArrayValue", 1).enumerate() {
        if index > 0 {
            out.push(b',');
        }
        put_json(out, Value::read(item?)?, depth)?;
    }
    out.push(b']');
    Ok(())
}

/// Keys are sorted, and the last of equal ones counts.
fn put_map(out: &mut Vec<u8>, map: &[u8], depth: usize) -> Result<(), Defect> {
    let mut entries = attributes(map, "KeyValueList", 1).collect::<Result<Vec<_>, _>>()?;
    entries.reverse();
    entries.sort_by_key(|entry| entry.key);
    entries.dedup_by_key(|entry| entry.key);
    out.push(b'{');
    for (index, entry) in entries.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        put_json_string(out, &text(entry.key));
        out.push(b':');
        put_json(out, Value::read(entry.value)?, depth)?;
    }
    out.push(b'}');
    Ok(())
}

pub(crate) fn put_json_string(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend_from_slice(&[b'\\', c as u8]),
            '\u{8}' => out.extend_from_slice(br"\b"),
            '\u{c}' => out.extend_from_slice(br"\f"),
            '\n' => out.extend_from_slice(br"\n"),
            '\r' => out.extend_from_slice(br"\r"),
            '\t' => out.extend_from_slice(br"\t"),
            ..' ' | '\u{2028}' | '\u{2029}' => {
                put_formatted(out, format_args!("\\u{:04x}", c as u32));
            }
            _ => out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    out.push(b'"');
}
