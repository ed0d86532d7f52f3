//! Divides the series of VictoriaMetrics, so that each export stays below its limits.
//!
//! Shorter times would not help: the limits count whole blocks of up to 8,192 samples.

/// The labels by which a part is halved, in this order.
pub(super) const LABELS: [&str; 4] = ["__name__", "instance", "pod", "host"];

/// The series whose values of [`LABELS`] lie within bounds. The default has all series.
#[derive(Clone, Debug, Default)]
pub(super) struct ExportPart {
    /// The least value of each label; empty for no bound.
    from: [String; LABELS.len()],
    /// The least value that is too great; empty for no bound.
    below: [String; LABELS.len()],
}

impl ExportPart {
    /// `None` if it has fewer than two of these values of a label. One half has the series that
    /// match a pattern and the other half the rest, so none is lost, whatever `values` lacks.
    pub(super) fn halves(&self, label: usize, mut values: Vec<String>) -> Option<[ExportPart; 2]> {
        let below = &self.below[label];
        values.retain(|value| *value >= self.from[label] && (below.is_empty() || value < below));
        values.sort_unstable();
        values.dedup();
        let [before, middle] = values.get((values.len() / 2).checked_sub(1)?..)?.first_chunk()?;
        let shared = before.chars().zip(middle.chars()).take_while(|(a, b)| a == b).count();
        let bound = String::from_iter(middle.chars().take(shared + 1));
        let [mut lower, mut upper] = [self.clone(), self.clone()];
        lower.below[label].clone_from(&bound);
        upper.from[label] = bound;
        Some([lower, upper])
    }

    /// Adds the bounds to a selector.
    pub(super) fn narrow(&self, selector: &str) -> String {
        let mut matchers = Vec::new();
        for (operator, bounds) in [("=~", &self.from), ("!~", &self.below)] {
            for (label, bound) in LABELS.iter().zip(bounds).filter(|(_, it)| !it.is_empty()) {
                matchers.push(format!("{label}{operator}`{}`", at_least(bound)));
            }
        }
        if matchers.is_empty() {
            return selector.to_owned();
        }
        let matchers = matchers.join(",");
        match selector.trim_end().strip_suffix('}').map(str::trim_end) {
            Some(open) if open.ends_with(['{', ',']) => format!("{open}{matchers}}}"),
            Some(open) => format!("{open},{matchers}}}"),
            None => format!("{selector}{{{matchers}}}"),
        }
    }
}

/// A pattern for the texts that sort at or after `bound`. It never matches a missing label.
fn at_least(bound: &str) -> String {
    let mut codes = bound.chars().rev().map(|it| format!(r"\x{{{:x}}}", u32::from(it)));
    let last = format!(r"[{}-\x{{10ffff}}].*", codes.next().unwrap_or_default());
    codes.fold(last, |rest, code| format!(r"(?:[^\x00-{code}].*|{code}{rest})"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use proto::{MatchOp, Matcher};

    use super::*;

    #[test]
    fn each_form_of_selector_gets_the_bounds() {
        let values = ["a1", "b1"].map(str::to_owned).to_vec();
        let [lower, _] = ExportPart::default().halves(2, values.clone()).unwrap();
        let bound = r"pod!~`[\x{62}-\x{10ffff}].*`";
        assert_eq!(lower.narrow("up"), format!("up{{{bound}}}"));
        assert_eq!(lower.narrow("up{} "), format!("up{{{bound}}}"));
        assert_eq!(lower.narrow(r#"{a=","}"#), format!(r#"{{a=",",{bound}}}"#));
        assert!(lower.halves(2, values).is_none());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn a_pattern_matches_the_texts_from_its_bound_on(
            bound in "[a.`é]{1,3}",
            text in "[ab.`é]{0,4}",
        ) {
            let matcher = Matcher::new("a", MatchOp::Regex, &at_least(&bound)).unwrap();
            prop_assert_eq!(matcher.matches(&text), text >= bound);
        }

        #[test]
        fn each_half_has_some_of_the_values(
            values in prop::collection::btree_set("[ab.é]{1,4}", 2..9),
        ) {
            let halves = ExportPart::default().halves(0, values.iter().cloned().collect());
            let [lower, upper] = halves.unwrap();
            prop_assert_eq!(&lower.below[0], &upper.from[0]);
            let below = values.iter().filter(|value| **value < upper.from[0]).count();
            prop_assert_eq!(below, values.len() / 2);
        }
    }
}
