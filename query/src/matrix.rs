//! A matrix of values: `[series][step]`. Each series has its own allocation, so that growing and
//! sorting copy no values.

use std::sync::Arc;

use proto::KeyedMap;
use serde::{Deserialize, Serialize};

use crate::dictionary::{Interner, PairId};
use crate::histogram_column::HistogramColumn;
use crate::row::{ABSENT, Row, Values, is_present, present};

/// Memory of a row in a matrix or among groups, beside its values and labels.
const ROW_BYTES: usize = 128;

/// Memory of rows that have so many labels together, without their values. Labels count twice: as
/// the key of a group or join they are copied.
pub(crate) fn row_bytes(rows: usize, labels: usize) -> usize {
    rows * ROW_BYTES + 2 * labels * size_of::<PairId>()
}

/// Label sets of many series in one allocation.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LabelTable {
    pairs: Vec<PairId>,
    ends: Vec<usize>,
}

impl LabelTable {
    pub(crate) fn push(&mut self, labels: &[PairId]) {
        self.pairs.extend_from_slice(labels);
        self.ends.push(self.pairs.len());
    }

    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Memory of rows with these labels, without their values.
    pub(crate) fn row_bytes(&self) -> usize {
        row_bytes(self.len(), self.pairs.len())
    }

    pub(crate) fn get(&self, index: usize) -> &[PairId] {
        let start = if index == 0 { 0 } else { self.ends[index - 1] };
        &self.pairs[start..self.ends[index]]
    }
}

/// Some series over the steps of a grid.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Matrix {
    steps: usize,
    labels: LabelTable,
    drop_name: Vec<bool>,
    values: Vec<Box<[f64]>>,
    histograms: Vec<HistogramColumn>,
    /// Weight of all histograms that were pushed, in float samples.
    histogram_samples: usize,
}

/// Two series with equal labels have a value at the same step.
#[derive(Debug)]
pub(crate) struct Overlap;

impl Matrix {
    pub(crate) fn new(steps: usize) -> Matrix {
        Matrix {
            steps,
            labels: LabelTable::default(),
            drop_name: Vec::new(),
            values: Vec::new(),
            histograms: Vec::new(),
            histogram_samples: 0,
        }
    }

    pub(crate) fn push(&mut self, row: Row<'_>) {
        debug_assert_eq!(row.values.len(), self.steps);
        self.labels.push(row.labels);
        self.drop_name.push(row.drop_name);
        self.values.push(row.values.into_boxed());
        self.histogram_samples += row.histograms.samples();
        self.histograms.push(row.histograms);
    }

    /// Adds a series without values.
    pub(crate) fn push_empty(&mut self, labels: &[PairId], drop_name: bool) {
        self.labels.push(labels);
        self.drop_name.push(drop_name);
        self.values.push(vec![ABSENT; self.steps].into_boxed_slice());
        self.histograms.push(HistogramColumn::default());
    }

    pub(crate) fn len(&self) -> usize {
        self.labels.len()
    }

    pub(crate) fn steps(&self) -> usize {
        self.steps
    }

    /// Number of values, present or not, and the weight of the histograms.
    pub(crate) fn samples(&self) -> usize {
        self.values.len() * self.steps + self.histogram_samples
    }

    /// Memory of the rows without their values.
    pub(crate) fn row_bytes(&self) -> usize {
        self.labels.row_bytes()
    }

    pub(crate) fn labels(&self, index: usize) -> &[PairId] {
        self.labels.get(index)
    }

    pub(crate) fn drop_name(&self, index: usize) -> bool {
        self.drop_name[index]
    }

    pub(crate) fn values(&self, index: usize) -> &[f64] {
        &self.values[index]
    }

    pub(crate) fn values_mut(&mut self, index: usize) -> &mut [f64] {
        &mut self.values[index]
    }

    #[inline]
    pub(crate) fn at(&self, index: usize, step: usize) -> f64 {
        self.values[index][step]
    }

    pub(crate) fn histograms(&self, index: usize) -> &HistogramColumn {
        &self.histograms[index]
    }

    pub(crate) fn histograms_mut(&mut self, index: usize) -> &mut HistogramColumn {
        &mut self.histograms[index]
    }

    /// Takes the values of a series out of the matrix.
    pub(crate) fn take_row(&mut self, index: usize) -> Row<'_> {
        Row {
            labels: self.labels.get(index),
            drop_name: self.drop_name[index],
            values: Values::Owned(std::mem::take(&mut self.values[index])),
            histograms: std::mem::take(&mut self.histograms[index]),
        }
    }

    /// The series `order` in that order. No index may occur twice.
    pub(crate) fn reordered(mut self, order: &[usize]) -> Matrix {
        let mut out = Matrix::new(self.steps);
        out.histogram_samples = self.histogram_samples;
        for index in order {
            out.labels.push(self.labels(*index));
            out.drop_name.push(self.drop_name[*index]);
            out.values.push(std::mem::take(&mut self.values[*index]));
            out.histograms.push(std::mem::take(&mut self.histograms[*index]));
        }
        out
    }

    /// Indices of the series in Prometheus' order of labels.
    pub(crate) fn order_by_labels(&self, names: &Interner) -> Vec<usize> {
        let ranks = names.ranks();
        let mut order: Vec<usize> = (0..self.len()).collect();
        order.sort_by(|a, b| {
            let a = self.labels(*a).iter().map(|pair| ranks[*pair as usize]);
            let b = self.labels(*b).iter().map(|pair| ranks[*pair as usize]);
            a.cmp(b)
        });
        order
    }

    pub(crate) fn sorted_by_labels(self, names: &Interner) -> Matrix {
        let order = self.order_by_labels(names);
        self.reordered(&order)
    }

    /// Merges the series that have equal labels.
    pub(crate) fn merge_equal_labels(self) -> Result<Matrix, Overlap> {
        self.join_equal_labels(false)
    }

    /// The same, and adds their values at one step if both are of one kind.
    pub(crate) fn add_equal_labels(self) -> Result<Matrix, Overlap> {
        self.join_equal_labels(true)
    }

    fn join_equal_labels(self, adds: bool) -> Result<Matrix, Overlap> {
        let mut first_of: KeyedMap<&[PairId], usize> = KeyedMap::default();
        let mut target = Vec::with_capacity(self.len());
        let mut doubles = false;
        for index in 0..self.len() {
            let first = *first_of.entry(self.labels(index)).or_insert(index);
            doubles |= first != index;
            target.push(first);
        }
        drop(first_of);
        if !doubles {
            return Ok(self);
        }
        self.merge_into(&target, adds)
    }

    /// Moves the values of each series into the series `target[index]`.
    fn merge_into(mut self, target: &[usize], adds: bool) -> Result<Matrix, Overlap> {
        for (index, first) in target.iter().enumerate().filter(|(i, first)| i != *first) {
            let moved = std::mem::take(&mut self.values[index]);
            for (step, value) in present(&moved) {
                let slot = &mut self.values[*first][step];
                let mut histogram = self.histograms[index].take(step);
                if !is_present(*slot) {
                    *slot = value;
                } else if !adds {
                    return Err(Overlap);
                } else {
                    *slot += value;
                    match (&mut histogram, self.histograms[*first].get(step)) {
                        (Some(one), Some(other)) => {
                            Arc::make_mut(one).add(other).map_err(|_| Overlap)?;
                        }
                        (None, None) => {}
                        (Some(_), None) | (None, Some(_)) => return Err(Overlap),
                    }
                }
                if let Some(histogram) = histogram {
                    self.histograms[*first].set(step, histogram);
                }
            }
            self.drop_name[*first] |= self.drop_name[index];
        }
        let kept: Vec<usize> = (0..self.len()).filter(|i| target[*i] == *i).collect();
        Ok(self.reordered(&kept))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matrix(rows: &[(&[PairId], [f64; 2])]) -> Matrix {
        let mut matrix = Matrix::new(2);
        for (labels, mut values) in rows.iter().copied() {
            matrix.push(Row::floats(labels, false, &mut values));
        }
        matrix
    }

    #[test]
    fn equal_labels_merge_when_they_do_not_overlap() {
        let apart = matrix(&[(&[1], [1.0, ABSENT]), (&[2], [5.0, 5.0]), (&[1], [ABSENT, 2.0])]);
        let merged = apart.merge_equal_labels().unwrap();
        assert_eq!(merged.len(), 2);
        assert_eq!(merged.values(0), [1.0, 2.0]);
        let clash = matrix(&[(&[1], [1.0, ABSENT]), (&[1], [2.0, 2.0])]);
        assert!(clash.merge_equal_labels().is_err());
    }
}
