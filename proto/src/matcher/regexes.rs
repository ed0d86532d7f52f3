//! Regular expressions of matchers. Most need no regex engine, because they are literals or
//! alternatives of literals. The others are compiled within the limits of a query, equal ones once.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::automaton::Automaton;
use super::wildcards::Wildcards;
use super::{MatchOp, MatchPlan, Matcher, MatcherError};

/// Largest compiled regular expression in bytes. A list of names takes about 45 for each letter.
pub(crate) const REGEX_BYTES_MAX: usize = 16 << 20;
/// Longest pattern that is compiled, in bytes.
pub(crate) const PATTERN_BYTES_MAX: usize = 512 << 10;
/// Most character classes of Unicode (`\pL`, `(?i)[à-ÿ]`) in a pattern. Each takes kilobytes.
pub(crate) const CLASSES_MAX: usize = 1000;
/// Most different compiled regular expressions in one query.
pub(crate) const REGEXES_MAX: usize = 128;
/// Most bytes of all compiled regular expressions of one query.
pub(crate) const REGEXES_BYTES_MAX: usize = 16 << 20;

/// Makes the matchers of one query or of one call of a peer. Equal patterns are compiled once, and
/// all patterns together take a bounded amount of memory.
#[derive(Clone, Debug, Default)]
pub struct Regexes {
    compiled: BTreeMap<String, MatchPlan>,
    bytes: usize,
}

impl Regexes {
    /// Makes a matcher. Patterns have Go's syntax, are anchored at both ends, and `.` matches a
    /// newline, as in Prometheus 3.
    ///
    /// # Errors
    /// `Invalid`: the pattern is no regular expression. `Limit`: it, or all of the query together,
    /// are too large.
    pub fn matcher(
        &mut self,
        name: &str,
        op: MatchOp,
        value: &str,
    ) -> Result<Matcher, MatcherError> {
        let plan = match op {
            MatchOp::Equal | MatchOp::NotEqual => MatchPlan::Literal(value.to_owned()),
            MatchOp::Regex | MatchOp::NotRegex => match without_regex(value) {
                Some(plan) => plan,
                None => self.compiled(value)?,
            },
        };
        Ok(Matcher { name: name.to_owned(), op, value: value.to_owned(), plan })
    }

    /// Memory of the compiled patterns, without what searches cache.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn compiled(&mut self, pattern: &str) -> Result<MatchPlan, MatcherError> {
        if let Some(known) = self.compiled.get(pattern) {
            return Ok(known.clone());
        }
        if self.compiled.len() >= REGEXES_MAX {
            return Err(MatcherError::Limit(format!(
                "a query has more than {REGEXES_MAX} different regular expressions"
            )));
        }
        let plan = match Wildcards::parse(pattern) {
            Some(wildcards) => MatchPlan::Wildcards(wildcards.into()),
            None => MatchPlan::Regex(self.automaton(pattern)?),
        };
        self.compiled.insert(pattern.to_owned(), plan.clone());
        Ok(plan)
    }

    fn automaton(&mut self, pattern: &str) -> Result<Arc<Automaton>, MatcherError> {
        let regex = Arc::new(Automaton::new(pattern)?);
        self.bytes += regex.bytes();
        if self.bytes > REGEXES_BYTES_MAX {
            return Err(MatcherError::Limit(format!(
                "the regular expressions of a query take more than {REGEXES_BYTES_MAX} bytes \
                 together"
            )));
        }
        Ok(regex)
    }
}

pub(super) const META: &[char] =
    &['\\', '.', '+', '*', '?', '(', ')', '|', '[', ']', '{', '}', '^', '$'];

/// The plan of a pattern that needs no regex engine; `None` for other patterns.
fn without_regex(pattern: &str) -> Option<MatchPlan> {
    let in_parens = pattern.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
    if let Some(mut literals) = alternatives(in_parens.unwrap_or(pattern)) {
        literals.sort();
        literals.dedup();
        return Some(match literals.len() {
            1 => MatchPlan::Literal(literals.remove(0)),
            _ => MatchPlan::OneOf(literals.into()),
        });
    }
    if let Some(prefix) = pattern.strip_suffix(".*").filter(|prefix| !prefix.contains(META)) {
        return Some(MatchPlan::Prefix(prefix.to_owned()));
    }
    let prefix = pattern.strip_suffix(".+").filter(|prefix| !prefix.contains(META))?;
    Some(MatchPlan::PrefixAndMore(prefix.to_owned()))
}

/// The literals of a pattern like `a|b\.c`; `None` for other patterns.
fn alternatives(pattern: &str) -> Option<Vec<String>> {
    let mut literals = Vec::new();
    let mut literal = String::new();
    let mut chars = pattern.chars();
    while let Some(character) = chars.next() {
        match character {
            '|' => literals.push(std::mem::take(&mut literal)),
            '\\' => literal.push(chars.next().filter(char::is_ascii_punctuation)?),
            _ if META.contains(&character) => return None,
            _ => literal.push(character),
        }
    }
    literals.push(literal);
    Some(literals)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_of(made: Result<Matcher, MatcherError>) -> String {
        match made {
            Err(MatcherError::Limit(text)) => text,
            other => panic!("no limit fired: {other:?}"),
        }
    }

    fn re(regexes: &mut Regexes, pattern: &str) -> Result<Matcher, MatcherError> {
        regexes.matcher("l", MatchOp::Regex, pattern)
    }

    #[test]
    fn every_plan_agrees_with_the_regex_it_replaces() {
        let values = ["", "a", "b", "ab", "abc", "c", "a|b", "\n", "a.b", "axb", "(a)", "a-b", "<"];
        for pattern in [
            "",
            "a",
            "a|b",
            "a|",
            "ab.*",
            "a.+",
            ".*",
            ".+",
            "a|b|ab",
            "(a|b)",
            "()",
            "(|c)",
            r"a\.b",
            r"(a\.b|c)",
            r"\(a\)",
            r"a\|b",
            r"a\-b|\<",
        ] {
            let plan = without_regex(pattern).expect("it is matched without a regex");
            let op = MatchOp::Regex;
            let value = pattern.to_owned();
            let quick = Matcher { name: String::new(), op, value, plan };
            let full = Automaton::new(pattern).unwrap();
            for value in values {
                assert_eq!(
                    quick.matches(value),
                    full.is_match(value.as_bytes()),
                    "{pattern:?} on {value:?}"
                );
            }
        }
        for pattern in ["(a)|(b)", r"(a\)", r"a\", r"\d", "(?:a)", "a.*b", "(a|b)c"] {
            assert!(without_regex(pattern).is_none(), "{pattern}");
        }
    }

    #[test]
    fn equal_patterns_are_compiled_once() {
        let mut regexes = Regexes::default();
        for _ in 0..2 * REGEXES_MAX {
            assert!(re(&mut regexes, "a[0-9]b").unwrap().matches("a1b"));
        }
        assert_eq!(regexes.compiled.len(), 1);
        let bytes = regexes.bytes;
        re(&mut regexes, "(a|b|c)").unwrap();
        assert_eq!(regexes.bytes, bytes, "literals take nothing of the budget");
    }

    #[test]
    fn a_query_has_so_many_regular_expressions() {
        let mut regexes = Regexes::default();
        for number in 0..REGEXES_MAX {
            re(&mut regexes, &format!("a[0-9]{number}")).unwrap();
        }
        let text = limit_of(re(&mut regexes, "one more?"));
        assert!(text.contains("more than 128 different"), "{text}");
        assert!(re(&mut regexes, "a[0-9]7").is_ok(), "that one is there");
    }

    #[test]
    fn regular_expressions_take_so_much_memory_together() {
        let mut regexes = Regexes::default();
        let made = (0..REGEXES_MAX).map(|n| re(&mut regexes, &format!("\\pL{{20}}{n}")));
        let refused = made.into_iter().find(Result::is_err).expect("the budget ends");
        let text = limit_of(refused);
        assert!(text.contains("16777216 bytes together"), "{text}");
    }

    #[test]
    fn one_regular_expression_is_of_bounded_size() {
        for (pattern, part) in [
            (r"\pL{1000}".repeat(2), "more than 16777216 bytes when compiled"),
            (r"\pL".repeat(CLASSES_MAX + 1), "more than 1000 character classes"),
            (format!("[{}]", r"\pL".repeat(CLASSES_MAX + 1)), "more than 1000 character classes"),
            ("(?i)[a-é]".repeat(CLASSES_MAX + 1), "more than 1000 character classes"),
            (".".repeat(PATTERN_BYTES_MAX), "more than 262144 parts"),
            ("(?:".repeat(2000), "more than 1000 groups"),
            ("a?".repeat(PATTERN_BYTES_MAX), "at most 524288 are compiled"),
        ] {
            let text = limit_of(re(&mut Regexes::default(), &pattern));
            assert!(text.contains(part) && text.len() < 200, "{text}");
        }
        let pods = (0..20_000).map(|n| format!("pod-{n}\\.zone")).collect::<Vec<_>>().join("|");
        assert!(re(&mut Regexes::default(), &format!("({pods})")).unwrap().matches("pod-7.zone"));
    }

    #[test]
    fn a_list_of_thousands_of_names_may_be_part_of_a_pattern() {
        // The names differ from their first letter on, so they share no states.
        let hashes = (0..5000u32).map(|n| xxhash_rust::xxh3::xxh3_128(&n.to_be_bytes()));
        let names: Vec<String> = hashes.map(|hash| format!("{hash:032x}.eu.test")).collect();
        for list in [names.join("|").replace('.', r"\."), names.join("|")] {
            let matcher = re(&mut Regexes::default(), &format!("({list}):.*")).unwrap();
            assert!(names.iter().all(|name| matcher.matches(&format!("{name}:9100"))));
            assert!(!matcher.matches(&names[7]) && !matcher.matches("0.eu.test:9100"));
        }
    }
}
