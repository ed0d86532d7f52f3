//! The pattern and the template of `label_replace`, with the meaning of Go's `Regexp.Expand`.

use std::collections::BTreeMap;

use regex_automata::Input;
use regex_automata::Span;
use regex_automata::meta::{Builder, Config, Regex};
use regex_automata::util::captures::Captures;

use super::automaton::{CACHE_BYTES, SMALL_REGEX_BYTES_MAX, within_limits};
use super::syntax::{Flags, is_name_character, parse};
use super::{MatcherError, REGEX_BYTES_MAX};

/// Bytes of a compiled state, at least.
const STATE_BYTES: usize = 24;
/// Bytes that a search may keep for each state and group: two positions, in two sets of states.
const POSITIONS_BYTES: usize = 32;
/// Most bytes of a pattern together with those of a search.
const SEARCH_BYTES_MAX: usize = 4 * REGEX_BYTES_MAX;

/// Makes a text from the groups that a pattern captures in a value.
#[derive(Debug)]
pub struct Replacement<'t> {
    regex: Regex,
    /// The numbers of the groups with each name, ascending.
    named: BTreeMap<String, Vec<usize>>,
    captures: Captures,
    template: &'t str,
}

impl<'t> Replacement<'t> {
    /// Compiles a pattern that must match the whole value. `.` matches a newline.
    ///
    /// # Errors
    /// `Invalid`: the pattern is no regular expression. `Limit`: it is too large.
    pub fn new(pattern: &str, template: &'t str) -> Result<Replacement<'t>, MatcherError> {
        // Prometheus anchors the text, not the tree, so it takes `a)(b` and refuses `\Qa`.
        Replacement::within_limits(pattern, &format!("^(?s:{pattern})$"), template)
    }

    /// Compiles a pattern that may match any part of a value, as Go's `regexp.Compile` does.
    pub fn anywhere(pattern: &str, template: &'t str) -> Result<Replacement<'t>, MatcherError> {
        Replacement::within_limits(pattern, pattern, template)
    }

    fn within_limits(
        pattern: &str,
        compiled: &str,
        template: &'t str,
    ) -> Result<Replacement<'t>, MatcherError> {
        let replacement = within_limits(pattern, |bytes_max| {
            Replacement::compile(compiled, template, bytes_max)
        })?;
        if replacement.bytes() > SEARCH_BYTES_MAX {
            let what = format!("takes more than {SEARCH_BYTES_MAX} bytes to capture its groups");
            return Err(MatcherError::limit(pattern, &what));
        }
        Ok(replacement)
    }

    fn compile(
        pattern: &str,
        template: &'t str,
        bytes_max: usize,
    ) -> Result<Option<Replacement<'t>>, MatcherError> {
        let tree = parse(pattern, Flags::default())?;
        // The lazy DFA needs a second, reversed copy of the pattern. A full one takes longer to
        // build than most queries search.
        let config = Config::new()
            .nfa_size_limit(Some(bytes_max))
            .dfa(false)
            .hybrid(bytes_max <= SMALL_REGEX_BYTES_MAX)
            .hybrid_cache_capacity(CACHE_BYTES);
        let regex = match Builder::new().configure(config).build_from_hir(&tree.hir) {
            Ok(regex) => regex,
            Err(error) if error.size_limit().is_some() => return Ok(None),
            Err(error) => return Err(MatcherError::invalid(pattern, &error)),
        };
        let mut named: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (index, name) in tree.names.into_iter().enumerate() {
            if let Some(name) = name {
                named.entry(name.to_owned()).or_default().push(index + 1);
            }
        }
        let captures = regex.create_captures();
        Ok(Some(Replacement { regex, named, captures, template }))
    }

    /// Most bytes of the pattern and a search with it. The first search allocates its share.
    pub fn bytes(&self) -> usize {
        let compiled = self.regex.memory_usage();
        let positions = self.regex.captures_len() * POSITIONS_BYTES;
        (compiled / STATE_BYTES).saturating_mul(positions).saturating_add(compiled)
    }

    /// Calls `write` with the pieces of the text, if the value matches. Returns whether it does.
    pub fn expand(&mut self, value: &str, mut write: impl FnMut(&str)) -> bool {
        self.regex.captures(value, &mut self.captures);
        if !self.captures.is_match() {
            return false;
        }
        self.write_match(self.template, &self.captures, value, &mut write);
        true
    }

    /// The same with another template, for a pattern that threads share. It allocates.
    pub fn expand_with(&self, template: &str, value: &str, mut write: impl FnMut(&str)) -> bool {
        let mut captures = self.regex.create_captures();
        self.regex.captures(value, &mut captures);
        if captures.is_match() {
            self.write_match(template, &captures, value, &mut write);
        }
        captures.is_match()
    }

    /// The place of the first match from byte `from` on. Calls `write` with the pieces of its text.
    pub fn expand_next(
        &mut self,
        value: &str,
        from: usize,
        mut write: impl FnMut(&str),
    ) -> Option<std::ops::Range<usize>> {
        self.regex.captures(Input::new(value).range(from..), &mut self.captures);
        let place = self.captures.get_match()?.range();
        self.write_match(self.template, &self.captures, value, &mut write);
        Some(place)
    }

    fn write_match(
        &self,
        template: &str,
        captures: &Captures,
        value: &str,
        write: &mut impl FnMut(&str),
    ) {
        let mut rest = template;
        while let Some((text, after)) = rest.split_once('$') {
            write(text);
            if let Some((name, after)) = reference(after) {
                write(self.captured(captures, name).map_or("", |span| &value[span.range()]));
                rest = after;
            } else {
                write("$");
                rest = after.strip_prefix('$').unwrap_or(after);
            }
        }
        write(rest);
    }

    /// The text of a group by its number or name. Of several groups with one name, the first one
    /// counts that took part in the match.
    fn captured(&self, captures: &Captures, name: &str) -> Option<Span> {
        let is_number = name.len() < 10 && (name == "0" || !name.starts_with('0'));
        if is_number && let Ok(number) = name.parse() {
            return captures.get_group(number);
        }
        self.named.get(name)?.iter().find_map(|number| captures.get_group(*number))
    }
}

/// Splits a text into its leading `name` or `{name}`, and the rest.
fn reference(text: &str) -> Option<(&str, &str)> {
    let in_braces = text.strip_prefix('{');
    let text = in_braces.unwrap_or(text);
    let end = text.find(|character| !is_name_character(character)).unwrap_or(text.len());
    let (name, rest) = text.split_at(end);
    let rest = if in_braces.is_some() { rest.strip_prefix('}')? } else { rest };
    (!name.is_empty()).then_some((name, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replaced(pattern: &str, value: &str, template: &str) -> Option<String> {
        let mut text = String::new();
        let mut replacement = Replacement::new(pattern, template).unwrap();
        replacement.expand(value, |piece| text.push_str(piece)).then_some(text)
    }

    #[test]
    fn templates_expand_as_in_go() {
        for (template, expected) in [
            ("$1-$2", "a-b"),
            ("$0", "ab"),
            ("${1}x$1x", "ax"),
            ("$last${last}", "bb"),
            ("$3$other$99999999999", ""),
            ("$01", ""),
            ("$$1$$$1", "$1$a"),
            ("$", "$"),
            ("$-${}${1", "$-${}${1"),
            ("${1 }${+1}", "${1 }${+1}"),
            ("$1é$1€", "a€"),
        ] {
            let text = replaced("(a)(?P<last>b)", "ab", template);
            assert_eq!(text.as_deref(), Some(expected), "{template}");
        }
    }

    #[test]
    fn groups_capture_as_in_go() {
        for (pattern, value, template, expected) in [
            ("(.*)/{id}", "/users/{id}", "$1", Some("/users")),
            ("(.*)", "a\nb", "$1", Some("a\nb")),
            ("(a)", "ab", "$1", None),
            (r"(\w*).*", "größe", "$1", Some("gr")),
            ("(?U)(a+)(a*)", "aaa", "$1", Some("a")),
            ("(?P<n>a)|(?<n>b)", "b", "$n", Some("b")),
            ("(?P<1x>a)", "a", "$1x", Some("a")),
            ("(a){0}(b)(c){0}", "b", "$1,$2,$3", Some(",b,")),
            (".*a(.*)|.*b(.*)", "a1b2", "$1,$2", Some("1b2,")),
            ("a)(b", "ab", "$1", Some("b")),
        ] {
            assert_eq!(replaced(pattern, value, template).as_deref(), expected, "{pattern}");
        }
    }

    #[test]
    fn thousands_of_groups_are_refused_before_a_search_takes_gigabytes() {
        let error = Replacement::new(&"(a?)".repeat(5000), "").unwrap_err();
        assert!(error.to_string().contains("bytes to capture its groups"), "{error}");
    }
}
