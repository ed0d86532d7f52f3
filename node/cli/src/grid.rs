//! Tables for terminals.

/// A wider cell juts out of its column. Padding all others for it would multiply the output, and
/// `format!` panics on a width over 65,535.
const WIDTH_MAX: usize = 1_000;

/// Rows under headings; columns as wide as their widest cell.
pub(super) struct Grid {
    rows: Vec<Vec<String>>,
}

impl Grid {
    pub fn new(headings: &[&str]) -> Grid {
        Grid { rows: vec![headings.iter().map(|heading| (*heading).to_owned()).collect()] }
    }

    /// Adds a row, which has a cell for each heading.
    pub fn row(&mut self, cells: Vec<String>) {
        debug_assert_eq!(cells.len(), self.rows[0].len());
        self.rows.push(cells.iter().map(|cell| printable(cell)).collect());
    }

    pub fn render(&self) -> String {
        let mut widths = vec![0; self.rows[0].len()];
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = cell.chars().count().clamp(*width, WIDTH_MAX);
            }
        }
        self.rows
            .iter()
            .map(|row| {
                let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}"));
                let line = cells.collect::<Vec<_>>().join("  ");
                format!("{}\n", line.trim_end())
            })
            .collect()
    }
}

/// Replaces control characters, which could change the terminal; an empty text becomes `-`.
pub(super) fn printable(text: &str) -> String {
    match text.is_empty() {
        true => "-".to_owned(),
        false => text.chars().map(|c| if c.is_control() { '?' } else { c }).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_cell_is_printed_whole_and_pads_no_other_one() {
        let huge = "x".repeat(70_000);
        let mut grid = Grid::new(&["A", "N"]);
        grid.row(vec![huge.clone(), "1".to_owned()]);
        assert_eq!(grid.render(), format!("{:1000}  N\n{huge}  1\n", "A"));
    }

    #[test]
    fn columns_line_up() {
        let mut grid = Grid::new(&["TENANT", "N"]);
        grid.row(vec!["größe".to_owned(), "1".to_owned()]);
        grid.row(vec!["a\u{1b}[2Jlong".to_owned(), String::new()]);
        assert_eq!(grid.render(), "TENANT     N\ngröße      1\na?[2Jlong  -\n");
    }
}
