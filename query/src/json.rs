//! Writes results as the `data` object of Prometheus' HTTP API, directly from the columns.

mod histograms;
mod stats;

use std::borrow::Borrow;
use std::ops::Range;

use histograms::write_histogram;

use crate::in_order::in_order;
use crate::numbers::{write_integer, write_plain, write_sample};
use crate::result::{QueryResult, ResultType};
use crate::row::is_present;

/// Approximate size of a piece in bytes, unless it has only one series.
pub const PIECE_BYTES: usize = 256 << 10;
/// Expected bytes of a result without its series.
const RESULT_EXPECTED: usize = 256;
/// Expected bytes of a series without its labels and points.
const SERIES_EXPECTED: usize = 64;
/// Expected bytes of a label without its name and value.
const LABEL_EXPECTED: usize = 8;
const POINT_EXPECTED: usize = 28;
/// Bytes of text for each byte of a histogram: a bucket has 8 bytes, its text two bounds and a
/// count.
const HISTOGRAM_FACTOR: usize = 7;

/// The `data` object of a result, `{"resultType":…,"result":…}`, with `stats` if the result has
/// timings. It is split into pieces, which can be written in any order.
pub struct Pieces<R> {
    result: R,
    stamps: Stamps,
    /// At least one.
    pieces: Vec<Piece>,
}

struct Piece {
    series: Range<usize>,
    bytes_expected: usize,
}

impl<R: Borrow<QueryResult> + Sync> Pieces<R> {
    pub fn of(result: R) -> Pieces<R> {
        let answer = result.borrow();
        let stamps = Stamps::of(answer);
        let mut pieces = Vec::new();
        let mut piece = Piece { series: 0..0, bytes_expected: RESULT_EXPECTED };
        for index in 0..answer.series_len() {
            let more = bytes_expected_of(answer, index);
            if !piece.series.is_empty() && piece.bytes_expected + more > PIECE_BYTES {
                pieces.push(piece);
                piece = Piece { series: index..index, bytes_expected: 0 };
            }
            piece.series.end = index + 1;
            piece.bytes_expected += more;
        }
        pieces.push(piece);
        Pieces { result, stamps, pieces }
    }

    pub fn count(&self) -> usize {
        self.pieces.len()
    }

    /// Approximate size of all pieces in bytes.
    pub fn bytes_expected(&self) -> usize {
        self.pieces.iter().map(|piece| piece.bytes_expected).sum()
    }

    /// Writes piece `index`, which must be less than the number of pieces.
    pub fn piece(&self, index: usize) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.pieces[index].bytes_expected);
        self.write(index, &mut out);
        out
    }

    /// Appends all pieces, which several threads may write.
    pub fn append(&self, out: &mut Vec<u8>) {
        out.reserve(self.bytes_expected());
        if let [_] = self.pieces.as_slice() {
            return self.write(0, out);
        }
        let workers = self.result.borrow().workers.sized(self.bytes_expected(), 512 << 10);
        let Ok(()) =
            in_order(workers, self.count(), &|index| self.piece(index), &mut |bytes: Vec<u8>| {
                out.extend_from_slice(&bytes);
                Ok::<(), std::convert::Infallible>(())
            });
    }

    fn write(&self, index: usize, out: &mut Vec<u8>) {
        let result = self.result.borrow();
        if index == 0 {
            out.extend_from_slice(b"{\"resultType\":\"");
            out.extend_from_slice(result.result_type().name().as_bytes());
            out.extend_from_slice(b"\",\"result\":[");
        }
        if let ResultType::Scalar | ResultType::String = result.result_type() {
            write_pair(result, out);
        }
        for series in self.pieces[index].series.clone() {
            proto::throttle::point();
            if series > 0 {
                out.push(b',');
            }
            write_one(result, series, &self.stamps, out);
        }
        if index + 1 == self.count() {
            out.push(b']');
            if let Some(timings) = &result.timings {
                stats::write_stats(timings, result, out);
            }
            out.push(b'}');
        }
    }
}

fn bytes_expected_of(answer: &QueryResult, index: usize) -> usize {
    let labels = answer.label_pairs(index).map(|(n, v)| n.len() + v.len() + LABEL_EXPECTED);
    let (points, histograms) = answer.points_of(index);
    SERIES_EXPECTED
        + labels.sum::<usize>()
        + points * POINT_EXPECTED
        + histograms.saturating_mul(HISTOGRAM_FACTOR)
}

pub fn data(result: &QueryResult) -> Vec<u8> {
    let mut out = Vec::new();
    Pieces::of(result).append(&mut out);
    out
}

/// Writes a JSON array of texts, such as warnings.
pub fn write_texts(texts: &[String], out: &mut Vec<u8>) {
    out.push(b'[');
    for (index, text) in texts.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write_text(text, out);
    }
    out.push(b']');
}

/// A value as the API writes it, without quotes.
pub fn sample_text(value: f64) -> String {
    let mut text = Vec::new();
    crate::numbers::write_sample(&mut text, value);
    String::from_utf8_lossy(&text).into_owned()
}

/// Writes time and value of a scalar or string.
fn write_pair(result: &QueryResult, out: &mut Vec<u8>) {
    if let Some((time, value)) = result.scalar() {
        write_plain(out, time as f64 / 1000.0);
        out.extend_from_slice(b",\"");
        write_plain(out, value);
        out.push(b'"');
    } else if let Some((time, value)) = result.string() {
        write_plain(out, time as f64 / 1000.0);
        out.push(b',');
        write_text(value, out);
    }
}

fn write_one(result: &QueryResult, index: usize, stamps: &Stamps, out: &mut Vec<u8>) {
    write_labels(result, index, out);
    if result.result_type() == ResultType::Vector {
        result.visit_samples(index, |time, value| {
            out.extend_from_slice(b",\"value\":");
            write_point(time, value, out);
        });
        result.visit_histograms(index, |time, histogram| {
            out.extend_from_slice(b",\"histogram\":");
            write_histogram(time, histogram, out);
        });
    } else if let Some(values) = result.float_row(index) {
        write_row(values, stamps, out);
    } else {
        write_points(result, index, out);
    }
    out.push(b'}');
}

/// The start of the point of each step, `[1.5,"`, so that each time is formatted only once for all
/// series.
#[derive(Default)]
struct Stamps {
    text: Vec<u8>,
    /// Where each one ends in `text`.
    ends: Vec<usize>,
}

impl Stamps {
    fn of(result: &QueryResult) -> Stamps {
        let mut stamps = Stamps::default();
        for time_ms in result.step_times() {
            write_stamp(time_ms, &mut stamps.text);
            stamps.ends.push(stamps.text.len());
        }
        stamps
    }
}

/// Writes the points of a series without histograms.
fn write_row(values: &[f64], stamps: &Stamps, out: &mut Vec<u8>) {
    let mut before = 0;
    let mut first = true;
    for (value, end) in values.iter().zip(&stamps.ends) {
        let stamp = &stamps.text[before..*end];
        before = *end;
        if !is_present(*value) {
            continue;
        }
        out.extend_from_slice(if first { b",\"values\":[" } else { b"," });
        first = false;
        out.extend_from_slice(stamp);
        write_sample(out, *value);
        out.extend_from_slice(b"\"]");
    }
    if !first {
        out.push(b']');
    }
}

fn write_labels(result: &QueryResult, index: usize, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"metric\":{");
    for (position, (name, value)) in result.label_pairs(index).enumerate() {
        if position > 0 {
            out.push(b',');
        }
        write_text(name, out);
        out.push(b':');
        write_text(value, out);
    }
    out.push(b'}');
}

fn write_points(result: &QueryResult, index: usize, out: &mut Vec<u8>) {
    let mut first = true;
    result.visit_samples(index, |time, value| {
        let start: &[u8] = if first { b",\"values\":[" } else { b"," };
        out.extend_from_slice(start);
        first = false;
        write_point(time, value, out);
    });
    if !first {
        out.push(b']');
    }
    first = true;
    result.visit_histograms(index, |time, histogram| {
        let start: &[u8] = if first { b",\"histograms\":[" } else { b"," };
        out.extend_from_slice(start);
        first = false;
        write_histogram(time, histogram, out);
    });
    if !first {
        out.push(b']');
    }
}

fn write_point(time_ms: i64, value: f64, out: &mut Vec<u8>) {
    write_stamp(time_ms, out);
    write_sample(out, value);
    out.extend_from_slice(b"\"]");
}

fn write_stamp(time_ms: i64, out: &mut Vec<u8>) {
    out.push(b'[');
    write_time(time_ms, out);
    out.extend_from_slice(b",\"");
}

/// Writes seconds, with three decimals unless all are zero.
fn write_time(time_ms: i64, out: &mut Vec<u8>) {
    if time_ms < 0 {
        out.push(b'-');
    }
    let ms = time_ms.unsigned_abs();
    write_integer(out, ms / 1000);
    let rest = ms % 1000;
    if rest > 0 {
        out.push(b'.');
        out.extend([rest / 100, rest / 10 % 10, rest % 10].map(|digit| b'0' + digit as u8));
    }
}

fn write_text(text: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    for byte in text.bytes() {
        match byte {
            b'"' => out.extend_from_slice(b"\\\""),
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            0..0x20 => {
                const HEX: &[u8; 16] = b"0123456789abcdef";
                out.extend_from_slice(b"\\u00");
                out.extend([HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]);
            }
            _ => out.push(byte),
        }
    }
    out.push(b'"');
}

#[cfg(test)]
mod tests;
