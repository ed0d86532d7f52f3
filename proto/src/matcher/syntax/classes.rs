//! Character classes. Perl's and POSIX' know only ASCII, and brackets have neither nesting nor
//! operators.

use std::sync::LazyLock;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};

use super::cursor::Cursor;
use crate::matcher::{CLASSES_MAX, MatcherError};

const BAD_RANGE: &str = "invalid character class range";

/// The classes of ASCII by their letter or POSIX name. Each two characters are a range.
const PERL: [(char, &str); 3] = [('d', "09"), ('s', "\t\n\x0c\r  "), ('w', "09AZ__az")];
const POSIX: [(&str, &str); 14] = [
    ("alnum", "09AZaz"),
    ("alpha", "AZaz"),
    ("ascii", "\0\x7f"),
    ("blank", "\t\t  "),
    ("cntrl", "\0\x1f\x7f\x7f"),
    ("digit", "09"),
    ("graph", "!~"),
    ("lower", "az"),
    ("print", " ~"),
    ("punct", "!/:@[`{~"),
    ("space", "\t\r  "),
    ("upper", "AZ"),
    ("word", "09AZ__az"),
    ("xdigit", "09AFaf"),
];

/// Any other four letters are a script's short code, such as `Latn`, which Go does not take.
const SCRIPTS_OF_FOUR_LETTERS: [&str; 9] =
    ["ahom", "cham", "kawi", "lisu", "miao", "modi", "newa", "thai", "toto"];

/// All characters that have another case. Folding only these spares a walk over all of Unicode.
static CASED: LazyLock<ClassUnicode> =
    LazyLock::new(|| property("Changes_When_Casemapped").expect("the tables have the property"));

pub(super) struct Classes {
    /// Classes that needed the tables of Unicode.
    large: usize,
    /// Position of the last `:]`, so that no `[:` searches the rest in vain.
    last_posix_end: Option<usize>,
}

impl Classes {
    pub(super) fn of(pattern: &str) -> Classes {
        Classes { large: 0, last_posix_end: pattern.rfind(":]") }
    }

    /// Reads a class, if one comes next.
    pub(super) fn read(
        &mut self,
        cursor: &mut Cursor<'_>,
        ignores_case: bool,
    ) -> Result<Option<Hir>, MatcherError> {
        let class = if cursor.rest().starts_with('[') {
            Some(self.brackets(cursor, ignores_case)?)
        } else {
            self.escaped(cursor, ignores_case)?
        };
        Ok(class.map(|class| Hir::class(Class::Unicode(class))))
    }

    fn brackets(
        &mut self,
        cursor: &mut Cursor<'_>,
        ignores_case: bool,
    ) -> Result<ClassUnicode, MatcherError> {
        let start = cursor.at();
        cursor.take();
        let is_negated = cursor.eat("^");
        let first = cursor.at();
        let mut ranges = Vec::new();
        // In the first place `]` is a member.
        while cursor.at() == first || !cursor.eat("]") {
            let member = if let Some(class) = self.posix(cursor, ignores_case)? {
                class
            } else if let Some(class) = self.escaped(cursor, ignores_case)? {
                class
            } else {
                self.range(cursor, start, ignores_case)?
            };
            ranges.extend_from_slice(member.ranges());
        }
        Ok(finished(ClassUnicode::new(ranges), false, is_negated))
    }

    /// Reads a character or a range in the brackets that begin at `brackets`.
    fn range(
        &mut self,
        cursor: &mut Cursor<'_>,
        brackets: usize,
        ignores_case: bool,
    ) -> Result<ClassUnicode, MatcherError> {
        let start = cursor.at();
        let low = member(cursor, brackets)?;
        let is_range = !cursor.rest().starts_with("-]") && cursor.eat("-");
        let high = if is_range { member(cursor, brackets)? } else { low };
        if high < low {
            return Err(cursor.invalid_since(BAD_RANGE, start));
        }
        if ignores_case && is_range && high > 0x7f {
            self.count_large(cursor)?;
        }
        // An end among the surrogates moves inwards.
        let low = char::from_u32(low).unwrap_or('\u{e000}');
        let high = char::from_u32(high).unwrap_or('\u{d7ff}');
        let range = (low <= high).then(|| ClassUnicodeRange::new(low, high));
        Ok(finished(ClassUnicode::new(range), ignores_case, false))
    }

    /// Reads `[:name:]` or `[:^name:]`, if one comes next.
    fn posix(
        &self,
        cursor: &mut Cursor<'_>,
        ignores_case: bool,
    ) -> Result<Option<ClassUnicode>, MatcherError> {
        let start = cursor.at();
        if self.last_posix_end.is_none_or(|end| end < start + 2) || !cursor.eat("[:") {
            return Ok(None);
        }
        let is_negated = cursor.eat("^");
        let name = cursor.until(":]");
        let known = POSIX.iter().find(|(known, _)| Some(*known) == name);
        let (_, ranges) = known.ok_or_else(|| cursor.invalid_since(BAD_RANGE, start))?;
        Ok(Some(finished(ascii(ranges), ignores_case, is_negated)))
    }

    /// Reads a class such as `\d`, `\pL` or `\P{Greek}`, if one comes next.
    fn escaped(
        &mut self,
        cursor: &mut Cursor<'_>,
        ignores_case: bool,
    ) -> Result<Option<ClassUnicode>, MatcherError> {
        let start = cursor.at();
        let letter = cursor.rest().strip_prefix('\\').and_then(|rest| rest.chars().next());
        let Some(letter) = letter else { return Ok(None) };
        let is_negated = letter.is_ascii_uppercase();
        let letter = letter.to_ascii_lowercase();
        if let Some((_, ranges)) = PERL.iter().find(|(known, _)| *known == letter) {
            cursor.take_bytes(2);
            return Ok(Some(finished(ascii(ranges), ignores_case, is_negated)));
        }
        if letter != 'p' {
            return Ok(None);
        }
        cursor.take_bytes(2);
        self.count_large(cursor)?;
        let name = unicode_name(cursor);
        let positive = name.strip_prefix('^');
        let class = unicode(positive.unwrap_or(name));
        let class = class.ok_or_else(|| cursor.invalid_since(BAD_RANGE, start))?;
        Ok(Some(finished(class, ignores_case, is_negated != positive.is_some())))
    }

    fn count_large(&mut self, cursor: &Cursor<'_>) -> Result<(), MatcherError> {
        self.large += 1;
        if self.large > CLASSES_MAX {
            let what = format!("has more than {CLASSES_MAX} character classes of Unicode");
            return Err(cursor.limit(&what));
        }
        Ok(())
    }
}

/// Reads one character in the brackets that begin at `brackets`.
fn member(cursor: &mut Cursor<'_>, brackets: usize) -> Result<u32, MatcherError> {
    match cursor.take() {
        None => Err(cursor.invalid_since("missing closing ]", brackets)),
        Some('\\') => cursor.escaped(),
        Some(character) => Ok(character.into()),
    }
}

/// Reads the name after `\p`: one character, or any in braces. It is empty if it has no end.
fn unicode_name<'p>(cursor: &mut Cursor<'p>) -> &'p str {
    if !cursor.eat("{") {
        return cursor.take_bytes(cursor.rest().chars().next().map_or(0, char::len_utf8));
    }
    cursor.until("}").unwrap_or_else(|| {
        cursor.take_rest();
        ""
    })
}

fn ascii(ranges: &str) -> ClassUnicode {
    let ends = ranges.as_bytes().chunks(2);
    ClassUnicode::new(ends.map(|ends| ClassUnicodeRange::new(ends[0].into(), ends[1].into())))
}

/// Cases are added before the negation: `(?i)\W` must not match `k`, though it is a case of the
/// Kelvin sign.
fn finished(mut class: ClassUnicode, ignores_case: bool, is_negated: bool) -> ClassUnicode {
    if ignores_case {
        let mut cased = class.clone();
        cased.intersect(&CASED);
        cased.case_fold_simple();
        class.union(&cased);
    }
    if is_negated {
        class.negate();
    }
    class
}

/// A character in all its cases; `None` if it has only one.
pub(super) fn cases_of(character: char) -> Option<Hir> {
    let mut class = ClassUnicode::new([ClassUnicodeRange::new(character, character)]);
    class.case_fold_simple();
    class.literal().is_none().then(|| Hir::class(Class::Unicode(class)))
}

/// A general category or a script. Case, spaces, `-` and `_` in its name do not matter.
fn unicode(name: &str) -> Option<ClassUnicode> {
    let name = name.replace([' ', '-', '_'], "").to_ascii_lowercase();
    // The tables would skip a leading "is".
    if !name.bytes().all(|byte| byte.is_ascii_lowercase()) || name.starts_with("is") {
        return None;
    }
    if name == "cs" || name == "surrogate" {
        return Some(ClassUnicode::empty());
    }
    let may_be_script = name.len() != 4 || SCRIPTS_OF_FOUR_LETTERS.contains(&name.as_str());
    property(&format!("gc={name}"))
        .or_else(|| property(&format!("sc={name}")).filter(|_| may_be_script))
}

/// Looks a class up in the tables of `regex_syntax`, which only its parser can read.
fn property(query: &str) -> Option<ClassUnicode> {
    match regex_syntax::parse(&format!(r"\p{{{query}}}")).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        HirKind::Literal(literal) => {
            let only = std::str::from_utf8(&literal.0).ok()?.chars();
            Some(ClassUnicode::new(only.map(|only| ClassUnicodeRange::new(only, only))))
        }
        _ => None,
    }
}

/// Whether a character may be part of `$name` in a template: a letter, a decimal digit or `_`.
pub(in crate::matcher) fn is_name_character(character: char) -> bool {
    static LETTERS_AND_DIGITS: LazyLock<ClassUnicode> = LazyLock::new(|| {
        let classes = ["L", "Nd"].into_iter().filter_map(property);
        ClassUnicode::new(classes.flat_map(|class| class.ranges().to_vec()))
    });
    if character.is_ascii() {
        return character.is_ascii_alphanumeric() || character == '_';
    }
    let ranges = LETTERS_AND_DIGITS.ranges();
    let next = ranges.partition_point(|range| range.end() < character);
    ranges.get(next).is_some_and(|range| range.start() <= character)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folding_only_cased_characters_misses_none() {
        let mut others = CASED.clone();
        others.negate();
        // A class that is built anew does not count as folded.
        let mut folded = ClassUnicode::new(others.ranges().to_vec());
        folded.case_fold_simple();
        assert_eq!(folded.ranges(), others.ranges());
    }
}
