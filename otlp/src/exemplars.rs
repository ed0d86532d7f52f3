//! The exemplars of a point.

use std::ops::Range;

use proto::labels::put_label;

use crate::Sink;
use crate::defect::{Defect, Stop};
use crate::messages::{attributes, bytes, double, each_field, fixed64};
use crate::point::{Point, milliseconds};
use crate::value::{check_length, put_text, put_value, text};

/// Most characters in the names and values of an exemplar's labels, as in OpenMetrics.
const LABEL_CHARS_MAX: usize = 128;

#[derive(Default)]
struct Exemplar<'a> {
    time_ms: i64,
    value: f64,
    trace_id: &'a [u8],
    span_id: &'a [u8],
    message: &'a [u8],
}

impl<'a> Exemplar<'a> {
    /// `None` if it has no value.
    fn read(message: &'a [u8], point_ms: i64) -> Result<Option<Exemplar<'a>>, Defect> {
        let mut exemplar = Exemplar { message, ..Exemplar::default() };
        let mut value = None;
        each_field(message, "Exemplar", |number, field| {
            match number {
                2 => exemplar.time_ms = milliseconds(fixed64(field)?),
                3 => value = Some(double(field)?),
                4 => exemplar.span_id = bytes(field)?,
                5 => exemplar.trace_id = bytes(field)?,
                6 => value = Some(fixed64(field)? as i64 as f64),
                _ => {}
            }
            Some(())
        })?;
        if exemplar.time_ms == 0 {
            exemplar.time_ms = point_ms;
        }
        Ok(value.map(|value| Exemplar { value, ..exemplar }))
    }
}

/// The exemplars of the current point that the sink has not got yet.
#[derive(Default)]
pub(crate) struct Exemplars<'a> {
    /// By descending value.
    waiting: Vec<Exemplar<'a>>,
    text: Vec<u8>,
    /// Names and values in `text`.
    pairs: Vec<(Range<usize>, Range<usize>)>,
    labels: Vec<u8>,
    /// Those of the whole request that the sink does not get.
    pub left_out: u64,
}

impl<'a> Exemplars<'a> {
    pub(crate) fn set(&mut self, point: &Point<'a>) -> Result<(), Defect> {
        self.waiting.clear();
        // Only time and labels of such a point mean anything.
        if point.is_stale() {
            return Ok(());
        }
        self.left_out += point.scalars.further_exemplars;
        for message in &point.exemplars {
            match Exemplar::read(message, point.time_ms())? {
                Some(exemplar) if !exemplar.value.is_nan() => self.waiting.push(exemplar),
                Some(_) | None => self.left_out += 1,
            }
        }
        self.waiting.sort_unstable_by(|a, b| b.value.total_cmp(&a.value));
        Ok(())
    }

    /// Gives a series the waiting exemplars with values up to `bound`.
    #[inline]
    pub(crate) fn write(
        &mut self,
        series: &[u8],
        bound: f64,
        sink: &mut dyn Sink,
    ) -> Result<(), Stop> {
        while let Some(exemplar) = self.waiting.pop_if(|exemplar| exemplar.value <= bound) {
            self.set_labels(&exemplar)?;
            sink.exemplar(series, exemplar.time_ms, exemplar.value, &self.labels)?;
        }
        Ok(())
    }

    /// The ids of trace and span, and the attributes if all of them fit.
    fn set_labels(&mut self, exemplar: &Exemplar<'_>) -> Result<(), Defect> {
        self.text.clear();
        self.pairs.clear();
        self.push_id("trace_id", exemplar.trace_id, 16);
        self.push_id("span_id", exemplar.span_id, 8);
        let ids = self.pairs.len();
        match self.push_attributes(exemplar.message) {
            Ok(()) => {}
            Err(broken @ Defect::Broken(_)) => return Err(broken),
            Err(_) => self.pairs.truncate(ids),
        }
        let text = &self.text;
        self.pairs.sort_by_key(|(name, _)| &text[name.clone()]);
        self.pairs.dedup_by_key(|(name, _)| &text[name.clone()]);
        self.labels.clear();
        for (name, value) in &self.pairs {
            put_label(&mut self.labels, &text[name.clone()], &text[value.clone()]);
        }
        Ok(())
    }

    /// An id of another length, or of zeros, is not valid.
    fn push_id(&mut self, name: &str, id: &[u8], id_bytes: usize) {
        if id.len() != id_bytes || id.iter().all(|byte| *byte == 0) {
            return;
        }
        let start = self.text.len();
        self.text.extend_from_slice(name.as_bytes());
        let middle = self.text.len();
        let digits = id.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        self.text.extend(digits.map(|digit| b"0123456789abcdef"[usize::from(digit)]));
        self.pairs.push((start..middle, middle..self.text.len()));
    }

    fn push_attributes(&mut self, message: &[u8]) -> Result<(), Defect> {
        let mut chars = self.text.len();
        for attribute in attributes(message, "Exemplar", 7) {
            let attribute = attribute?;
            check_length(attribute.key.len())?;
            let start = self.text.len();
            put_text(&mut self.text, attribute.key);
            let middle = self.text.len();
            put_value(&mut self.text, attribute.value)?;
            chars += text(&self.text[start..]).chars().count();
            if chars > LABEL_CHARS_MAX {
                return Err(Defect::TooLong);
            }
            if start < middle && middle < self.text.len() {
                self.pairs.push((start..middle, middle..self.text.len()));
            }
        }
        Ok(())
    }
}
