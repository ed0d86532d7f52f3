//! Decodes OTLP into a sink that checks what it gets.

use std::collections::BTreeSet;

use otlp::{Encoding, Format, Promotion, Settings, Sink, SinkError, Strategy};
use proto::histogram::FlatHistogram;
use proto::{Labels, LabelsError, MetricType, Times};

/// The memory that the sink grants.
const BYTES_MAX: usize = 1 << 20;

/// The bits of the first byte choose the settings. The rest is the body.
pub fn check_otlp(bytes: &[u8], encoding: Encoding) {
    let Some((bits, body)) = bytes.split_first() else { return };
    let [promotes, keeps, converts, scopes, sanitizes, preserves] =
        [2, 3, 4, 5, 6, 7].map(|bit| bits >> bit & 1 == 1);
    let names = BTreeSet::from(["k".to_owned()]);
    let settings = Settings {
        strategy: Strategy::ALL[usize::from(bits & 3)],
        promotion: if promotes { Promotion::AllBut(names) } else { Promotion::Only(names) },
        keep_identifying_resource_attributes: keeps,
        convert_histograms_to_nhcb: converts,
        promote_scope_metadata: scopes,
        label_name_underscore_sanitization: sanitizes,
        label_name_preserve_multiple_underscores: preserves,
    };
    let format = Format { encoding, is_gzip: body.starts_with(b"\x1f\x8b") };
    let _ = otlp::decode(body, format, &settings, &mut Checker { bytes: 0 });
}

struct Checker {
    bytes: usize,
}

impl Checker {
    /// Labels must be canonical. Their limits are the sink's to check.
    fn take_labels(&mut self, labels: &[u8]) -> Result<(), SinkError> {
        match Labels::from_canonical(labels.to_vec().into()) {
            Ok(_) | Err(LabelsError::TooMany(_) | LabelsError::NameTooLong(..)) => {}
            Err(error) => panic!("{error}: {:?}", String::from_utf8_lossy(labels)),
        }
        self.reserve(labels.len())
    }
}

impl Sink for Checker {
    fn reserve_body(&mut self, bytes: usize) -> Result<(), SinkError> {
        self.reserve(bytes)
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), SinkError> {
        self.bytes += bytes;
        if self.bytes > BYTES_MAX { Err("too large".into()) } else { Ok(()) }
    }

    fn accepts(&self, time_ms: i64) -> bool {
        (0..=24 * 3_600_000).contains(&time_ms)
    }

    fn samples(&mut self, series: &[u8], samples: &[(Times, f64)]) -> Result<(), SinkError> {
        self.reserve(size_of_val(samples))?;
        self.take_labels(series)
    }

    fn histogram(
        &mut self,
        series: &[u8],
        _: Times,
        histogram: &mut FlatHistogram,
    ) -> Result<(), SinkError> {
        crate::check_histogram(histogram);
        self.take_labels(series)
    }

    fn exemplar(&mut self, series: &[u8], _: i64, _: f64, labels: &[u8]) -> Result<(), SinkError> {
        self.take_labels(series)?;
        self.take_labels(labels)
    }

    fn metadata(&mut self, _: &str, _: MetricType, _: &str, _: &str) {}

    fn reject(&mut self, _: &'static str, why: &dyn Fn() -> String) {
        assert!(!why().is_empty());
    }

    fn label_limits(&self) -> otlp::LabelLimits {
        otlp::LabelLimits::default()
    }

    fn is_foreign(&mut self, _series: &[u8]) -> bool {
        false
    }

    fn relabeled_id(&mut self, _series: &[u8]) -> Option<proto::SeriesId> {
        None
    }

    fn has_kept_last(&self) -> bool {
        true
    }

    fn note_resource(
        &mut self,
        _series: &[u8],
        _start_ns: u64,
        _resource: otlp::ResourceAttributes<'_>,
    ) {
    }

    fn total_with_earlier(
        &mut self,
        _series: &[u8],
        _time_ms: i64,
        _parts: &mut dyn Iterator<Item = (u64, f64)>,
    ) -> Option<f64> {
        None
    }

    fn warn(&mut self, _what: &dyn Fn() -> String) {}
}
