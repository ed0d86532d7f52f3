//! Label matchers: `=`, `!=`, `=~`, `!~` with Prometheus' semantics. Regular expressions are Go's.

use std::fmt;
use std::sync::Arc;

mod automaton;
mod regexes;
mod replacement;
mod syntax;
mod wildcards;

use automaton::Automaton;
use serde::{Deserialize, Serialize};

pub use regexes::Regexes;
pub(crate) use regexes::{CLASSES_MAX, PATTERN_BYTES_MAX, REGEX_BYTES_MAX};
pub use replacement::Replacement;

/// Number of characters of a pattern that the message of a limit shows.
const SHOWN_CHARS: usize = 40;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum MatchOp {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `=~`
    Regex,
    /// `!~`
    NotRegex,
}

impl fmt::Display for MatchOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            MatchOp::Equal => "=",
            MatchOp::NotEqual => "!=",
            MatchOp::Regex => "=~",
            MatchOp::NotRegex => "!~",
        })
    }
}

/// Why the regular expression of a matcher is refused.
#[derive(Debug, thiserror::Error)]
pub enum MatcherError {
    /// It is no valid regular expression.
    #[error("the regular expression {pattern:?} is invalid: {reason}")]
    Invalid { pattern: String, reason: String },
    /// It is too large, or all of a query are together. The text names the limit.
    #[error("{0}")]
    Limit(String),
}

impl MatcherError {
    fn invalid(pattern: &str, reason: &dyn fmt::Display) -> MatcherError {
        MatcherError::Invalid { pattern: pattern.to_owned(), reason: reason.to_string() }
    }

    fn limit(pattern: &str, what: &str) -> MatcherError {
        let mut shown: String = pattern.chars().take(SHOWN_CHARS).collect();
        if shown.len() < pattern.len() {
            shown.push('…');
        }
        MatcherError::Limit(format!("the regular expression {shown:?} {what}"))
    }
}

/// A condition on one label. A label that is absent has the value "".
#[derive(Clone)]
pub struct Matcher {
    name: String,
    op: MatchOp,
    value: String,
    plan: MatchPlan,
}

/// The way to match a value. Most regular expressions are literals or alternatives of literals.
#[derive(Clone, Debug)]
enum MatchPlan {
    Literal(String),
    /// Alternatives: `a|b|c`, sorted.
    OneOf(Arc<[String]>),
    /// `prefix.*`.
    Prefix(String),
    /// `prefix.+`.
    PrefixAndMore(String),
    /// Literals and wildcards: `.*a.[0-9]`.
    Wildcards(Arc<wildcards::Wildcards>),
    /// Any other regular expression.
    Regex(Arc<Automaton>),
}

impl Matcher {
    /// Makes a single matcher. The matchers of a query share [`Regexes`] instead. Only regular
    /// expressions can fail.
    pub fn new(name: &str, op: MatchOp, value: &str) -> Result<Matcher, MatcherError> {
        Regexes::default().matcher(name, op, value)
    }

    /// An `=` matcher.
    pub fn equal(name: &str, value: &str) -> Matcher {
        let plan = MatchPlan::Literal(value.to_owned());
        Matcher { name: name.to_owned(), op: MatchOp::Equal, value: value.to_owned(), plan }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn op(&self) -> MatchOp {
        self.op
    }

    /// The literal or pattern.
    pub fn value(&self) -> &str {
        &self.value
    }

    /// Whether a label with this value matches. An absent label has the value "".
    pub fn matches(&self, value: &str) -> bool {
        self.matches_bytes(value.as_bytes())
    }

    /// The same for the bytes of a text.
    #[inline]
    pub fn matches_bytes(&self, value: &[u8]) -> bool {
        let hit = match &self.plan {
            MatchPlan::Literal(literal) => value == literal.as_bytes(),
            MatchPlan::OneOf(literals) => {
                literals.binary_search_by(|l| l.as_bytes().cmp(value)).is_ok()
            }
            MatchPlan::Prefix(prefix) => value.starts_with(prefix.as_bytes()),
            MatchPlan::PrefixAndMore(prefix) => {
                value.len() > prefix.len() && value.starts_with(prefix.as_bytes())
            }
            MatchPlan::Wildcards(pattern) => pattern.is_match(value),
            MatchPlan::Regex(regex) => regex.is_match(value),
        };
        hit != self.is_negative()
    }

    /// The matcher that matches exactly the other values.
    #[must_use]
    pub fn negated(&self) -> Matcher {
        let op = match self.op {
            MatchOp::Equal => MatchOp::NotEqual,
            MatchOp::NotEqual => MatchOp::Equal,
            MatchOp::Regex => MatchOp::NotRegex,
            MatchOp::NotRegex => MatchOp::Regex,
        };
        Matcher { op, ..self.clone() }
    }

    /// Whether a series without this label matches.
    pub fn matches_empty(&self) -> bool {
        self.matches("")
    }

    pub fn is_negative(&self) -> bool {
        matches!(self.op, MatchOp::NotEqual | MatchOp::NotRegex)
    }

    /// All values that a positive matcher matches, if they are literals. Postings can then be
    /// looked up directly.
    pub fn set_matches(&self) -> Option<Vec<&str>> {
        match (&self.plan, self.is_negative()) {
            (_, true) => None,
            (MatchPlan::Literal(literal), _) => Some(vec![literal]),
            (MatchPlan::OneOf(literals), _) => Some(literals.iter().map(String::as_str).collect()),
            (MatchPlan::Prefix(_) | MatchPlan::PrefixAndMore(_), _) => None,
            (MatchPlan::Wildcards(_) | MatchPlan::Regex(_), _) => None,
        }
    }

    /// The literal with which every value starts that a positive matcher matches, if known.
    pub fn prefix(&self) -> Option<&str> {
        match (&self.plan, self.is_negative()) {
            (_, true) => None,
            (MatchPlan::Prefix(p) | MatchPlan::PrefixAndMore(p) | MatchPlan::Literal(p), _) => {
                Some(p)
            }
            (MatchPlan::OneOf(_) | MatchPlan::Wildcards(_) | MatchPlan::Regex(_), _) => None,
        }
    }
}

impl PartialEq for Matcher {
    fn eq(&self, other: &Matcher) -> bool {
        (&self.name, self.op, &self.value) == (&other.name, other.op, &other.value)
    }
}

impl fmt::Display for Matcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{:?}", self.name, self.op, self.value)
    }
}

impl fmt::Debug for Matcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn re(pattern: &str) -> Matcher {
        Matcher::new("l", MatchOp::Regex, pattern).unwrap()
    }

    #[test]
    fn patterns_are_anchored_and_dot_matches_newline() {
        assert!(!re("a.c").matches("xabc"));
        assert!(re("a.c").matches("a\nc"));
        assert!(re("a.*").matches("a\nb"));
        assert!(re("(a|b)c").matches("bc"));
    }

    #[test]
    fn unbalanced_patterns_do_not_escape_the_anchors() {
        let error = Matcher::new("l", MatchOp::Regex, "a)|(b").unwrap_err();
        assert!(error.to_string().contains("a)|(b"));
    }

    #[test]
    fn absent_labels_match_as_empty() {
        assert!(Matcher::new("l", MatchOp::NotEqual, "x").unwrap().matches_empty());
        assert!(!Matcher::equal("l", "x").matches_empty());
        assert!(Matcher::equal("l", "").matches_empty());
    }
}
