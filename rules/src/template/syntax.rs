//! Finds the mistakes that Go's parser rejects and `gotmpl` accepts. Most of them silently change
//! the text: after a stray `{{ end }}`, for example, the rest of the template is dropped.

use std::collections::BTreeSet;

const SPACES: [char; 4] = [' ', '\t', '\r', '\n'];

/// A block that waits for its `{{ end }}`.
struct Block<'t> {
    keyword: &'t str,
    has_else: bool,
}

#[derive(Default)]
struct Scanner<'t> {
    rest: &'t str,
    open: Vec<Block<'t>>,
    defined: BTreeSet<&'t str>,
}

/// Checks a text that `gotmpl` has parsed.
pub(super) fn check(text: &str) -> Result<(), String> {
    let mut scanner = Scanner { rest: text, ..Scanner::default() };
    scanner.actions().map_err(|why| {
        let line = 1 + text[..text.len() - scanner.rest.len()].matches('\n').count();
        format!("line {line}: {why}")
    })
}

impl<'t> Scanner<'t> {
    fn actions(&mut self) -> Result<(), String> {
        while let Some((_, rest)) = self.rest.split_once("{{") {
            let trimmed = rest.strip_prefix('-').and_then(|rest| rest.strip_prefix(SPACES));
            self.rest = trimmed.unwrap_or(rest);
            if let Some(comment) = self.rest.strip_prefix("/*") {
                self.rest = comment.split_once("*/").map_or("", |(_, rest)| rest);
                if !self.leave_action() {
                    return Err("a comment must end with */}} or */ -}}".to_owned());
                }
            } else {
                let words = self.words()?;
                self.nest(&words)?;
            }
        }
        match self.open.last() {
            Some(block) => Err(format!("{{{{ {} }}}} has no {{{{ end }}}}", block.keyword)),
            None => Ok(()),
        }
    }

    fn leave_action(&mut self) -> bool {
        let trimmed = self.rest.strip_prefix(SPACES).and_then(|rest| rest.strip_prefix("-}}"));
        let after = trimmed.or(self.rest.strip_prefix("}}"));
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    fn words(&mut self) -> Result<Vec<&'t str>, String> {
        let mut words: Vec<&str> = Vec::new();
        let mut is_joined = false;
        while !self.leave_action() && !self.rest.is_empty() {
            if let Some(rest) = self.rest.strip_prefix(SPACES) {
                self.rest = rest;
                is_joined = false;
                continue;
            }
            let (word, rest) = self.rest.split_at(word_len(self.rest)?);
            if words.last() == Some(&"|") && is_constant(word) {
                return Err(format!("{word} is not a function, so it cannot follow |"));
            }
            if is_joined && !may_join(&words, word) {
                return Err(format!("unexpected {word} after {}", words[words.len() - 1]));
            }
            words.push(word);
            self.rest = rest;
            is_joined = true;
        }
        Ok(words)
    }

    fn nest(&mut self, words: &[&'t str]) -> Result<(), String> {
        let is_expected = match *words {
            ["define", ..] if !self.open.is_empty() => false,
            [keyword @ ("define" | "block"), name, ..] => {
                if !self.defined.insert(name) {
                    return Err(format!("the template {name} is defined twice"));
                }
                self.open.push(Block { keyword, has_else: false });
                true
            }
            [keyword @ ("if" | "with" | "range"), ..] => {
                self.open.push(Block { keyword, has_else: false });
                true
            }
            ["else", ref chained @ ..] => self.open.last_mut().is_some_and(|block| {
                let was_open = !std::mem::replace(&mut block.has_else, chained.is_empty());
                was_open
                    && block.is_branch()
                    && chained.first().is_none_or(|keyword| *keyword == block.keyword)
            }),
            ["end", ..] => self.open.pop().is_some(),
            ["break" | "continue", ..] => {
                let mut around = self.open.iter().rev().take_while(|block| block.is_branch());
                around.any(|block| block.keyword == "range" && !block.has_else)
            }
            _ => true,
        };
        if is_expected { Ok(()) } else { Err(format!("unexpected {{{{ {} }}}}", words.join(" "))) }
    }
}

impl Block<'_> {
    fn is_branch(&self) -> bool {
        ["if", "with", "range"].contains(&self.keyword)
    }
}

fn is_name_part(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

fn is_number(text: &str) -> bool {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    unsigned.strip_prefix('.').unwrap_or(unsigned).starts_with(|c: char| c.is_ascii_digit())
}

fn is_constant(word: &str) -> bool {
    is_number(word)
        || word.starts_with(['"', '\'', '`'])
        || [".", "true", "false", "nil"].contains(&word)
}

/// Whether `word` may follow the words before it without a space.
fn may_join(before: &[&str], word: &str) -> bool {
    let is_field = word.len() > 1 && word.starts_with('.') && !is_number(word);
    match *before {
        _ if ["|", ",", ")", ":="].contains(&word) => true,
        [] | [.., "|" | "," | "(" | ":=" | "="] | ["template" | "block", _] => true,
        [.., "if" | "with" | "range"] => word.starts_with(['(', '.']),
        [.., last] => is_field && !is_constant(last),
    }
}

/// The length of the word at the start of `text`, which is not empty.
fn word_len(text: &str) -> Result<usize, String> {
    let first = text.chars().next().unwrap_or_default();
    let rest = &text[first.len_utf8()..];
    let more = match first {
        '"' | '\'' => quoted_len(rest, first)?,
        '`' => rest.find('`').map_or(rest.len(), |at| at + 1),
        ':' => usize::from(rest.starts_with('=')),
        '/' => return Err("a comment must begin with {{/* or {{- /*".to_owned()),
        _ if is_number(text) => number_len(text)? - 1,
        _ if is_name_part(first) || first == '$' || first == '.' => {
            rest.find(|c| !is_name_part(c)).unwrap_or(rest.len())
        }
        _ => 0,
    };
    Ok(first.len_utf8() + more)
}

fn number_len(text: &str) -> Result<usize, String> {
    let is_hex =
        text.trim_start_matches(['+', '-']).get(..2).is_some_and(|s| s == "0x" || s == "0X");
    let exponents = if is_hex { ['p', 'P'] } else { ['e', 'E'] };
    let mut ends = text.char_indices().skip(1).filter(|(at, c)| match c {
        '+' | '-' => !text[..*at].ends_with(exponents),
        _ => !is_name_part(*c) && *c != '.',
    });
    let number = &text[..ends.next().map_or(text.len(), |(at, _)| at)];
    let is_valid = number.chars().all(|c| {
        c.is_digit(if is_hex { 16 } else { 10 })
            || exponents.contains(&c)
            || "+-._xXoObB".contains(c)
    });
    if is_valid && number.matches('.').count() <= 1 {
        Ok(number.len())
    } else {
        Err(format!("{number} is not a number"))
    }
}

/// The length of `text` up to and including the closing quote.
fn quoted_len(text: &str, quote: char) -> Result<usize, String> {
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next().filter(|(_, c)| *c != '\n') {
        if character == quote {
            return Ok(at + 1);
        }
        if character == '\\' {
            let kind = characters.next().map_or(' ', |(_, kind)| kind);
            if !is_escape(&text[at + 1..], quote) {
                return Err(format!(
                    "\\{kind} is not a valid escape sequence: write \\\\{kind}, or use backquotes"
                ));
            }
        }
    }
    Err("a quoted string must end on the line where it begins".to_owned())
}

/// `text` follows a backslash. The parser has checked octal escapes.
fn is_escape(text: &str, quote: char) -> bool {
    let digits = match text.chars().next() {
        Some('x') => 2,
        Some('u') => 4,
        Some('U') => 8,
        kind => return kind.is_some_and(|c| c == quote || "abfnrtv\\01234567".contains(c)),
    };
    let code = text.get(1..=digits).filter(|code| code.bytes().all(|b| b.is_ascii_hexdigit()));
    code.and_then(|code| char::from_u32(u32::from_str_radix(code, 16).ok()?)).is_some()
}
