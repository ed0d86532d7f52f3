//! Checks a cluster at rest: all nodes must give the same answer.

use std::collections::BTreeMap;

use super::evidence::describe_bits;
use super::{Answer, History, Question};
use crate::violation::Violation;
use crate::workload::SeriesKey;

/// Bits by series and timestamp.
type Samples<'a> = BTreeMap<(&'a SeriesKey, i64), u64>;

impl History {
    /// Checks the answers of all nodes to one question after all requests have ended. Each must be
    /// complete and right, and all must be equal.
    pub fn judge_at_rest(&mut self, answers: &[(Question, Answer)]) -> Result<(), Violation> {
        for (question, answer) in answers {
            if !answer.is_complete {
                let evidence = format!("{} calls its answer incomplete at rest", question.node);
                return Err(Violation::new("I5", evidence));
            }
            self.judge(question, answer)?;
        }
        let Some(((first, answer), rest)) = answers.split_first() else { return Ok(()) };
        for (question, other) in rest.iter().filter(|(_, other)| other.series != answer.series) {
            let expected = samples_of(answer);
            let found = samples_of(other);
            let mut all = expected.keys().chain(found.keys());
            if let Some(at) = all.find(|at| expected.get(*at) != found.get(*at)) {
                let one = format!("{} shows {}", first.node, shown(expected.get(at)));
                let other = format!("{} shows {}", question.node, shown(found.get(at)));
                let (key, t) = at;
                let slot = self.series.get(*key).and_then(|slots| slots.get(t));
                let slot = slot.map(|slot| self.describe_slot(key, *t, slot)).unwrap_or_default();
                return Err(Violation::new("I3", format!("at rest {one} and {other}: {slot}")));
            }
        }
        Ok(())
    }
}

fn samples_of(answer: &Answer) -> Samples<'_> {
    let mut samples = Samples::new();
    for series in &answer.series {
        for (t, bits) in &series.samples {
            samples.insert((&series.key, *t), *bits);
        }
    }
    samples
}

fn shown(bits: Option<&u64>) -> String {
    bits.map_or("nothing".to_owned(), |bits| describe_bits(*bits))
}
