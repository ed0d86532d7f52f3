//! What Prometheus 2.42 lacks: native histograms, and newer operators and functions.

use super::{Generator, Part};

const HISTOGRAMS: &[&str] = &["took", "took", "size", "waited"];
const STATISTICS: &[&str] = &["histogram_count", "histogram_sum"];
const ESTIMATES: &[&str] = &["histogram_avg", "histogram_stddev", "histogram_stdvar"];
const EXACT_WINDOWS: &[&str] = &["last_over_time", "first_over_time", "sum_over_time", "idelta"];
const INEXACT_WINDOWS: &[&str] = &["rate", "rate", "increase", "delta", "irate", "avg_over_time"];
const FILLS: &[&str] = &["fill(1)", "fill_left(5)", "fill_right(3)", "fill_left(2) fill_right(7)"];
const MATCHINGS: &[&str] = &[
    "",
    "ignoring (service.name)",
    "on (job, instance) group_left ()",
    "on (job, instance) group_right ()",
];

impl Generator {
    /// An instant vector of floats, of exact values if `exact`.
    pub(super) fn latest_vector(&mut self, depth: usize, exact: bool) -> Part {
        if self.random.one_in(2) {
            return self.of_histograms(depth, exact);
        }
        let a = self.vector(depth, true).text;
        let text = match self.random.below(6) {
            0 => {
                let op = self.random.pick(&["bitand", "bitor", "bitxor"]);
                let b = if self.random.one_in(2) {
                    self.number().into()
                } else {
                    self.selector(true).text
                };
                format!("({a}) {op} {b}")
            }
            1 => {
                let b = self.vector(depth, true).text;
                format!("({a}) - {} {} ({b})", self.random.pick(MATCHINGS), self.random.pick(FILLS))
            }
            2 => format!("sum {} (service.name) ({a})", self.random.pick(&["by", "without"])),
            3 => format!("info({a})"),
            4 if !exact => {
                let strategy = self.random.pick(&["", ", 0", ", 1", ", 2", ", 7"]);
                let range = self.matrix(depth, true).text;
                return Part::new(format!("integral({range}{strategy})"), false);
            }
            _ => {
                let function = self.random.pick(&["min_of", "max_of"]);
                format!("({a}) + {function}({}, {})", self.number(), self.number())
            }
        };
        Part::new(text, true)
    }

    fn of_histograms(&mut self, depth: usize, exact: bool) -> Part {
        if exact || self.random.one_in(2) {
            let inner = self.histograms(depth, exact);
            let function = self.random.pick(STATISTICS);
            return Part::new(format!("{function}({})", inner.text), inner.exact);
        }
        let inner = self.histograms(depth, true).text;
        let text = match self.random.below(4) {
            0 => format!("histogram_quantile({}, {inner})", self.quantile()),
            1 => format!("histogram_fraction({}, {}, {inner})", self.number(), self.number()),
            _ => format!("{}({inner})", self.random.pick(ESTIMATES)),
        };
        Part::new(text, false)
    }

    /// An instant vector of native histograms.
    fn histograms(&mut self, depth: usize, exact: bool) -> Part {
        let metric = self.random.pick(HISTOGRAMS);
        let selector = self.matched(metric);
        if depth == 0 || self.random.one_in(4) {
            return match self.random.one_in(2) {
                true => Part::new(format!("{selector}{}", self.shift()), true),
                false => {
                    let range = format!("{selector}[{}]{}", self.duration(), self.shift());
                    self.window_of_histograms(&range, exact)
                }
            };
        }
        let a = self.histograms(depth - 1, true).text;
        let text = match self.random.below(8) {
            0..=2 => {
                let op = self.random.pick(&["+", "-", "==", "!=", "or", "unless"]);
                format!("({a}) {op} ({})", self.histograms(depth - 1, true).text)
            }
            3 => format!("sum{} ({a})", self.random.pick(&["", " by (job)", " without (job)"])),
            4 => format!("({a}) * {}", self.random.pick(&["2", "0.5", "-1"])),
            5 => {
                let function = self.random.pick(&["changes", "resets", "count_over_time"]);
                format!("({a}) * {function}({selector}[{}])", self.duration())
            }
            6 if !exact => {
                let function = self.random.pick(ESTIMATES);
                return Part::new(format!("({a}) / {function}({selector})"), false);
            }
            _ => return self.window_of_histograms(&format!("({a})[7m300ms:1m]"), exact),
        };
        Part::new(text, true)
    }

    fn window_of_histograms(&mut self, range: &str, exact: bool) -> Part {
        let exact = exact || self.random.one_in(3);
        let function = self.random.pick(if exact { EXACT_WINDOWS } else { INEXACT_WINDOWS });
        Part::new(format!("{function}({range})"), exact)
    }
}
