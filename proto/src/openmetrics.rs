//! Reads samples from lines of OpenMetrics, of Prometheus' text format and of `promtool tsdb dump`.
//!
//! People write such files by script and by hand. So it accepts any spelling whose meaning is
//! clear, and does not check the rules of families: order, suffixes, `# EOF`.

mod series;
mod time;

use crate::{LabelsError, Sample};

pub use series::SeriesText;
pub use time::TimeUnit;
use time::Timestamps;

/// Longest line in bytes.
pub const LINE_BYTES_MAX: usize = 1 << 20;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The NaN of Go, which Prometheus stores.
const NAN_BITS: u64 = 0x7ff8_0000_0000_0001;
const BLANKS: [char; 2] = [' ', '\t'];

/// How timestamps are read.
#[derive(Clone, Copy, Debug)]
pub struct TimeOptions {
    /// Their unit. `None`: the size of the first one tells it.
    pub unit: Option<TimeUnit>,
    /// The time of samples without one, in milliseconds since 1970.
    pub default_ms: Option<i64>,
    /// Later samples are errors.
    pub latest_ms: i64,
}

/// What is wrong with a line. A text in it is the beginning of the wrong part.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    /// Over [`LINE_BYTES_MAX`].
    #[error("the line has more than {LINE_BYTES_MAX} bytes")]
    TooLong,
    /// The file has the line breaks of old Macs.
    #[error("lines end with a carriage return alone; convert them with `tr '\\r' '\\n'`")]
    CarriageReturn,
    /// It is not UTF-8.
    #[error("byte {0} of the line is not UTF-8; convert the file, as with `iconv -t UTF-8`")]
    Utf8(usize),
    #[error("expected {0}, found {1}")]
    Expected(&'static str, String),
    /// The labels are no valid set.
    #[error(transparent)]
    Labels(#[from] LabelsError),
    /// The series has no `__name__`.
    #[error("the series has no metric name")]
    NoName,
    #[error("native histograms cannot be read from text; import Prometheus' directory instead")]
    Histogram,
    /// The sample has no timestamp, and there is no default.
    #[error("the sample has no timestamp; add one, or give --default-timestamp")]
    NoTimestamp,
    /// The timestamp is too far from now.
    #[error("read as {1}, the timestamp {0} is {2}; if the unit is another, give --timestamp-unit")]
    OutOfRange(String, TimeUnit, &'static str),
    /// The timestamp has another size than the first one.
    #[error(
        "the timestamp {0} looks like {1}, but the first one like {2}; if all have one unit, give \
         --timestamp-unit"
    )]
    MixedUnits(String, TimeUnit, TimeUnit),
    /// The last line has lost digits.
    #[error("the file seems to be cut off within the timestamp {0}; if not, end the line")]
    CutOff(String),
}

#[derive(Debug)]
pub struct SampleLine<'a> {
    /// Its series. Most lines repeat one, so it is decoded only on demand.
    pub series: SeriesText<'a>,
    pub sample: Sample,
    /// Whether an exemplar follows, which is not read.
    pub has_exemplar: bool,
}

/// Reads the lines of one file, in order.
#[derive(Debug)]
pub struct Parser {
    timestamps: Timestamps,
    /// See [`SeriesText::bound_label`].
    bound_label: Option<&'static str>,
}

impl Parser {
    /// A parser at the beginning of a file.
    pub fn new(options: TimeOptions) -> Parser {
        Parser { timestamps: Timestamps::new(options), bound_label: None }
    }

    /// The unit that the first timestamp seemed to have, if the options name none.
    pub fn guessed_unit(&self) -> Option<TimeUnit> {
        self.timestamps.guessed_unit()
    }

    /// Reads a line with its line break. Comments and empty lines give `None`. It allocates only
    /// for an error, after which the next line may be read.
    pub fn line<'a>(&mut self, line: &'a [u8]) -> Result<Option<SampleLine<'a>>, LineError> {
        if !line.ends_with(b"\n") && line.trim_ascii().contains(&b'\r') {
            return Err(LineError::CarriageReturn);
        }
        if line.len() > LINE_BYTES_MAX {
            return Err(LineError::TooLong);
        }
        // Files that were joined have the mark on later lines, too.
        let content = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line).trim_ascii();
        if let Some(comment) = content.strip_prefix(b"#") {
            self.read_comment(comment);
            return Ok(None);
        }
        if content.is_empty() {
            return Ok(None);
        }
        let text = std::str::from_utf8(content);
        let text = text.map_err(|error| LineError::Utf8(error.valid_up_to() + 1))?;
        let (series, rest) = SeriesText::take(text, self.bound_label)?;
        let (numbers, exemplar) = rest.split_at(rest.find('#').unwrap_or(rest.len()));
        let mut words = numbers.split_ascii_whitespace();
        let value = value_of(words.next().unwrap_or_default())?;
        let timestamp = words.next();
        if let Some(more) = words.next() {
            return Err(expected("the end of the line after value and timestamp", more));
        }
        let may_be_cut = exemplar.is_empty() && !line.ends_with(b"\n");
        let timestamp_ms = self.timestamps.read(timestamp, may_be_cut)?;
        let has_exemplar = exemplar.trim_start_matches(['#', ' ', '\t']).starts_with('{');
        Ok(Some(SampleLine { series, sample: Sample { timestamp_ms, value }, has_exemplar }))
    }

    /// As in Prometheus, a type holds until the next one, whatever the names of the series are.
    fn read_comment(&mut self, comment: &[u8]) {
        let mut words = comment.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        self.bound_label = match (words.next(), words.next_back()) {
            (Some(b"TYPE"), Some(b"histogram")) => Some("le"),
            (Some(b"TYPE"), Some(b"summary")) => Some("quantile"),
            (Some(b"TYPE"), _) | (Some(b"EOF"), None) => None,
            _ => self.bound_label,
        };
    }
}

fn value_of(word: &str) -> Result<f64, LineError> {
    match word.parse::<f64>() {
        Ok(value) if value.is_nan() => Ok(f64::from_bits(NAN_BITS)),
        Ok(value) if value.is_infinite() && word.ends_with(|c: char| c.is_ascii_digit()) => {
            Err(expected("a value that fits 64 bits", word))
        }
        Ok(value) => Ok(value),
        Err(_) if word.starts_with('{') => Err(LineError::Histogram),
        Err(_) => Err(expected("a value such as 1.5", word)),
    }
}

fn expected(what: &'static str, found: &str) -> LineError {
    if found.is_empty() {
        return LineError::Expected(what, "the end of the line".to_owned());
    }
    LineError::Expected(what, format!("{:?}", beginning(found)))
}

/// As much of a text as an error shows.
fn beginning(text: &str) -> String {
    text.chars().take(40).collect()
}

#[cfg(test)]
mod tests;
