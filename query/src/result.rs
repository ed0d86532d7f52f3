//! Results in columns, with label ids and the dictionary that resolves these.

use std::sync::Arc;

use proto::{FloatHistogram, Labels, LabelsError};
use serde::{Deserialize, Serialize};

use crate::annotations::Annotations;
use crate::dictionary::{Interner, PairId};
use crate::in_order::Workers;
use crate::matrix::Matrix;
use crate::plan::Grid;
use crate::queryable::Columns;
use crate::row::present;

#[derive(Debug)]
pub struct QueryResult {
    pub(crate) value: ResultValue,
    pub(crate) names: Interner,
    /// What the engine has put into `warnings` and `infos`.
    pub(crate) notes: Annotations,
    /// Reasons why the result may be wrong or incomplete.
    pub warnings: Vec<String>,
    /// Reasons why the query may not do what its author meant.
    pub infos: Vec<String>,
    /// Number of samples that the evaluation used.
    pub samples: SampleCounts,
    /// How long the query took. If set, [`crate::json`] writes the statistics of the query.
    pub timings: Option<Timings>,
    /// Threads that may write the result as JSON.
    pub(crate) workers: Workers,
    pub(crate) pieces: usize,
    pub(crate) more_stats: serde_json::Map<String, serde_json::Value>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SampleCounts {
    /// Samples that selectors saw, summed over all steps; 0 unless
    /// [`EngineOptions::count_samples`](crate::EngineOptions::count_samples) is set.
    pub total: usize,
    /// Samples that were read from the sources.
    pub read: usize,
    /// Most samples held at one time.
    pub peak: usize,
}

/// Seconds that the phases of a query took.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Timings {
    /// Waiting for a permit.
    pub queue: f64,
    /// Parsing the query and selecting series.
    pub preparation: f64,
    /// Evaluation, including sorting.
    pub evaluation: f64,
}

#[derive(Debug)]
pub(crate) enum ResultValue {
    Scalar {
        time_ms: i64,
        value: f64,
    },
    String {
        time_ms: i64,
        value: String,
    },
    Vector {
        time_ms: i64,
        matrix: Matrix,
    },
    Matrix {
        grid: Grid,
        matrix: Matrix,
    },
    /// The result of an instant query for a range vector.
    Ranges {
        series: Vec<RangeSeries>,
    },
}

#[derive(Debug)]
pub(crate) struct RangeSeries {
    pub labels: Vec<PairId>,
    pub columns: Columns,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultType {
    Scalar,
    String,
    /// One value for each series.
    Vector,
    /// Several samples for each series.
    Matrix,
}

impl ResultType {
    pub fn name(self) -> &'static str {
        match self {
            ResultType::Scalar => "scalar",
            ResultType::String => "string",
            ResultType::Vector => "vector",
            ResultType::Matrix => "matrix",
        }
    }
}

#[derive(Clone, Debug)]
pub struct ResultSeries {
    /// Labels in order of their names.
    pub labels: Vec<(String, String)>,
    /// Float samples: milliseconds since the Unix epoch, and value.
    pub samples: Vec<(i64, f64)>,
    /// Native histograms: milliseconds since the Unix epoch, and value.
    pub histograms: Vec<(i64, Arc<FloatHistogram>)>,
}

impl QueryResult {
    /// About how many bytes the labels of all selected series take, which the result keeps.
    pub fn label_bytes(&self) -> usize {
        self.names.bytes()
    }

    /// Adds a key to the statistics that [`crate::json`] writes.
    pub fn add_stat(&mut self, key: &str, value: serde_json::Value) {
        self.more_stats.insert(key.to_owned(), value);
    }

    /// The number of pieces in which the query was evaluated; 1 unless it was split.
    pub fn pieces(&self) -> usize {
        self.pieces
    }

    pub fn result_type(&self) -> ResultType {
        match &self.value {
            ResultValue::Scalar { .. } => ResultType::Scalar,
            ResultValue::String { .. } => ResultType::String,
            ResultValue::Vector { .. } => ResultType::Vector,
            ResultValue::Matrix { .. } | ResultValue::Ranges { .. } => ResultType::Matrix,
        }
    }

    /// Removes all series after the first `limit`. Returns whether there were any.
    pub fn truncate(&mut self, limit: usize) -> bool {
        if self.series_len() <= limit {
            return false;
        }
        match &mut self.value {
            ResultValue::Vector { matrix, .. } | ResultValue::Matrix { matrix, .. } => {
                let kept: Vec<usize> = (0..limit).collect();
                *matrix = std::mem::replace(matrix, Matrix::new(1)).reordered(&kept);
            }
            ResultValue::Ranges { series } => series.truncate(limit),
            ResultValue::Scalar { .. } | ResultValue::String { .. } => {}
        }
        true
    }

    pub fn scalar(&self) -> Option<(i64, f64)> {
        match &self.value {
            ResultValue::Scalar { time_ms, value } => Some((*time_ms, *value)),
            _ => None,
        }
    }

    pub fn string(&self) -> Option<(i64, &str)> {
        match &self.value {
            ResultValue::String { time_ms, value } => Some((*time_ms, value)),
            _ => None,
        }
    }

    /// Number of series of a vector or matrix.
    pub fn series_len(&self) -> usize {
        match &self.value {
            ResultValue::Scalar { .. } | ResultValue::String { .. } => 0,
            ResultValue::Vector { matrix, .. } | ResultValue::Matrix { matrix, .. } => matrix.len(),
            ResultValue::Ranges { series } => series.len(),
        }
    }

    /// The series in order, with their labels as text.
    pub fn series(&self) -> impl Iterator<Item = ResultSeries> + '_ {
        (0..self.series_len()).map(|index| {
            let labels = self.label_pairs(index);
            let labels = labels.map(|(n, v)| (n.to_owned(), v.to_owned())).collect();
            let mut samples = Vec::new();
            let mut histograms = Vec::new();
            self.visit_samples(index, |t, v| samples.push((t, v)));
            self.visit_histograms(index, |t, h| histograms.push((t, Arc::clone(h))));
            ResultSeries { labels, samples, histograms }
        })
    }

    /// The value of each series of a vector: labels, float, and histogram.
    pub fn instant_values(
        &self,
    ) -> impl Iterator<Item = (Result<Labels, LabelsError>, f64, Option<&Arc<FloatHistogram>>)>
    {
        let vector = match &self.value {
            ResultValue::Vector { matrix, .. } => Some(matrix),
            _ => None,
        };
        vector.into_iter().flat_map(|matrix| {
            (0..matrix.len()).map(|index| {
                let labels = self.names.labels(matrix.labels(index));
                (labels, matrix.at(index, 0), matrix.histograms(index).get(0))
            })
        })
    }

    pub(crate) fn label_pairs(&self, index: usize) -> impl Iterator<Item = (&str, &str)> {
        let labels: &[PairId] = match &self.value {
            ResultValue::Vector { matrix, .. } | ResultValue::Matrix { matrix, .. } => {
                matrix.labels(index)
            }
            ResultValue::Ranges { series } => &series[index].labels,
            _ => &[],
        };
        labels.iter().map(|pair| self.names.pair(*pair))
    }

    /// Greatest possible number of points of series `index`, and the bytes of its histograms.
    /// Repeated histograms count each time.
    pub(crate) fn points_of(&self, index: usize) -> (usize, usize) {
        match &self.value {
            ResultValue::Vector { matrix, .. } | ResultValue::Matrix { matrix, .. } => {
                (matrix.steps(), matrix.histograms(index).bytes())
            }
            ResultValue::Ranges { series } => {
                let columns = &series[index].columns;
                (columns.len(), columns.histograms.bytes())
            }
            ResultValue::Scalar { .. } | ResultValue::String { .. } => (0, 0),
        }
    }

    /// The times of the steps; none if the result has no steps.
    pub(crate) fn step_times(&self) -> impl Iterator<Item = i64> {
        let grid = match &self.value {
            ResultValue::Matrix { grid, .. } => Some(*grid),
            _ => None,
        };
        grid.into_iter().flat_map(|grid| (0..grid.count).map(move |step| grid.at(step)))
    }

    /// The value of a series at each step; `None` if there are no steps or any histograms.
    pub(crate) fn float_row(&self, index: usize) -> Option<&[f64]> {
        match &self.value {
            ResultValue::Matrix { matrix, .. } if matrix.histograms(index).is_empty() => {
                Some(matrix.values(index))
            }
            _ => None,
        }
    }

    /// Calls `visit` with time and value of each float sample of series `index`.
    pub(crate) fn visit_samples(&self, index: usize, mut visit: impl FnMut(i64, f64)) {
        self.visit(index, |time, value, histogram| {
            if histogram.is_none() {
                visit(time, value);
            }
        });
    }

    /// Calls `visit` with time and value of each native histogram of series `index`.
    pub(crate) fn visit_histograms(
        &self,
        index: usize,
        mut visit: impl FnMut(i64, &Arc<FloatHistogram>),
    ) {
        self.visit(index, |time, _, histogram| {
            if let Some(histogram) = histogram {
                visit(time, histogram);
            }
        });
    }

    /// Calls `visit` with time, float and histogram of each sample of series `index`.
    #[inline]
    fn visit(&self, index: usize, mut visit: impl FnMut(i64, f64, Option<&Arc<FloatHistogram>>)) {
        match &self.value {
            ResultValue::Vector { time_ms, matrix } => {
                visit(*time_ms, matrix.at(index, 0), matrix.histograms(index).get(0));
            }
            ResultValue::Matrix { grid, matrix } => {
                let histograms = matrix.histograms(index);
                present(matrix.values(index))
                    .for_each(|(step, value)| visit(grid.at(step), value, histograms.get(step)));
            }
            ResultValue::Ranges { series } => {
                let columns = &series[index].columns;
                let samples = columns.timestamps.iter().zip(&columns.values).enumerate();
                for (index, (time, value)) in samples {
                    visit(*time, *value, columns.histograms.get(index));
                }
            }
            _ => {}
        }
    }
}
