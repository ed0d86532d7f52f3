//! Prometheus' annotations about histograms and start timestamps, in its words.

use crate::syntax::quote;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HistogramOperation {
    Addition,
    Subtraction,
    Aggregation,
}

impl HistogramOperation {
    fn name(self) -> &'static str {
        match self {
            HistogramOperation::Addition => "addition",
            HistogramOperation::Subtraction => "subtraction",
            HistogramOperation::Aggregation => "aggregation",
        }
    }
}

/// An annotation without its position and metric, which the engine adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Note {
    /// A range holds floats and histograms, so it has no value.
    MixedKinds,
    /// A group holds floats and histograms, so it has no value.
    MixedKindsInGroup,
    /// A gauge is treated as a counter.
    NotCounter,
    /// A counter is treated as a gauge.
    NotGauge,
    /// Some histograms have exponential buckets, others custom ones.
    MixedSchemas,
    /// A classic and a native histogram have the same labels.
    MixedClassicNative,
    ResetsConflict(HistogramOperation),
    BoundsReconciled(HistogramOperation),
    /// A function of floats ignored histograms.
    IgnoredInRange,
    /// An aggregation of floats ignored histograms.
    IgnoredInAggregation(&'static str),
    IncompatibleTypes {
        lhs: &'static str,
        op: &'static str,
        rhs: &'static str,
    },
    IncompatibleBuckets {
        op: &'static str,
    },
    QuantileOfNan,
    QuantileSkewedByNan,
    FractionWithoutNan,
}

impl Note {
    /// Whether it is a warning: the result may be wrong. Otherwise it is an info.
    pub(crate) fn is_warning(self) -> bool {
        use Note::*;
        matches!(
            self,
            MixedKinds
                | MixedKindsInGroup
                | NotCounter
                | NotGauge
                | MixedSchemas
                | MixedClassicNative
                | ResetsConflict(_)
                | IncompatibleBuckets { .. }
        )
    }

    /// The text without position.
    pub(crate) fn text(self, metric: &str) -> String {
        let name = quote(metric.as_bytes());
        match self {
            Note::MixedKinds => {
                format!("encountered a mix of histograms and floats for metric name {name}")
            }
            Note::MixedKindsInGroup => {
                "encountered a mix of histograms and floats for aggregation".to_owned()
            }
            Note::NotCounter => {
                format!("this native histogram metric is not a counter: {name}")
            }
            Note::NotGauge => format!("this native histogram metric is not a gauge: {name}"),
            Note::MixedSchemas => format!(
                "vector contains a mix of histograms with exponential and custom buckets schemas \
                 for metric name {name}"
            ),
            Note::MixedClassicNative => {
                with_name("vector contains a mix of classic and native histograms", metric)
            }
            Note::ResetsConflict(operation) => {
                format!("conflicting counter resets during histogram {}", operation.name())
            }
            Note::BoundsReconciled(operation) => {
                format!("mismatched custom buckets were reconciled during {}", operation.name())
            }
            Note::IgnoredInRange => format!(
                "ignored histograms in a range containing both floats and histograms for metric \
                 name {name}"
            ),
            Note::IgnoredInAggregation(name) => format!("ignored histogram in {name} aggregation"),
            Note::IncompatibleTypes { lhs, op, rhs } => format!(
                "incompatible sample types encountered for binary operator {op:?}: {lhs} {op} {rhs}"
            ),
            Note::IncompatibleBuckets { op } => {
                format!("incompatible bucket layout encountered for binary operator {op}")
            }
            Note::QuantileOfNan => {
                with_name("input to histogram_quantile has NaN observations, result is NaN", metric)
            }
            Note::QuantileSkewedByNan => with_name(
                "input to histogram_quantile has NaN observations, result is skewed higher",
                metric,
            ),
            Note::FractionWithoutNan => with_name(
                "input to histogram_fraction has NaN observations, which are excluded from all \
                 fractions",
                metric,
            ),
        }
    }
}

/// Adds the metric's name, if there is one.
fn with_name(text: &str, metric: &str) -> String {
    match metric {
        "" => text.to_owned(),
        _ => format!("{text} for metric name {}", quote(metric.as_bytes())),
    }
}

/// The notes of one computation, each once.
#[derive(Debug, Default)]
pub(crate) struct NoteSet {
    pub notes: Vec<Note>,
    /// How many samples have a start timestamp before the previous sample.
    pub start_overlaps: usize,
}

impl NoteSet {
    pub(crate) fn is_empty(&self) -> bool {
        self.notes.is_empty() && self.start_overlaps == 0
    }

    pub(crate) fn add(&mut self, note: Note) {
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Adds the notes about a sum or difference of histograms.
    pub(crate) fn add_merged(
        &mut self,
        merged: proto::histogram::Merged,
        operation: HistogramOperation,
    ) {
        if merged.bounds_reconciled {
            self.add(Note::BoundsReconciled(operation));
        }
    }
}
