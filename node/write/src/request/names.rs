//! Checks the labels of a series, and names it in messages.

use proto::Labels;
use proto::labels::METRIC_NAME;
use proto::remote_write::{parse_labels, raw_labels};

use super::InvalidSeries;

/// Most bytes of a name in a message about what is too long.
const SHOWN_NAME_BYTES_MAX: usize = 128;
/// Most bytes of a series in a message. The reason follows it, and Prometheus logs only 1 KiB.
const SHOWN_SERIES_BYTES_MAX: usize = 512;

/// Parses labels in any encoding.
pub(super) fn valid_labels(entries: &[u8]) -> Result<Labels, InvalidSeries> {
    let labels = parse_labels(entries)?;
    check_name(&labels)?;
    Ok(labels)
}

pub(super) fn check_name(labels: &Labels) -> Result<(), InvalidSeries> {
    if labels.is_empty() {
        return Err(InvalidSeries::NoLabels);
    }
    if labels.get(METRIC_NAME).is_none() {
        return Err(InvalidSeries::NoName(labels.clone()));
    }
    Ok(())
}

pub(super) fn name_of(entries: &[u8]) -> String {
    match parse_labels(entries) {
        Ok(labels) => shortened(labels.to_string()),
        Err(error) => why_invalid(entries, &error.into()),
    }
}

pub(super) fn why_invalid(entries: &[u8], invalid: &InvalidSeries) -> String {
    match invalid {
        InvalidSeries::NoLabels => invalid.to_string(),
        InvalidSeries::NoName(_) => format!("{}: the label __name__ is missing", name_of(entries)),
        InvalidSeries::Labels(_) => {
            format!("{}: {}", short_name_of(entries), shortened(invalid.to_string()))
        }
    }
}

fn shortened(mut text: String) -> String {
    if text.len() > SHOWN_SERIES_BYTES_MAX {
        text.truncate(text.floor_char_boundary(SHOWN_SERIES_BYTES_MAX));
        text.push_str("...");
    }
    text
}

/// The metric of a series whose labels are not fit for a message.
pub fn short_name_of(entries: &[u8]) -> String {
    let mut labels = raw_labels(entries).map_while(Result::ok);
    let name = labels.find(|(name, _)| *name == METRIC_NAME.as_bytes());
    format!("a series of the metric {}", shown(name.map_or(&[], |(_, value)| value)))
}

/// The beginning of a name of any length.
pub fn shown(name: &[u8]) -> String {
    let start = &name[..name.len().min(SHOWN_NAME_BYTES_MAX)];
    format!("{:?}", String::from_utf8_lossy(start))
}
