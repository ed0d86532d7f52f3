//! Splits the text into tokens, one at a time as the parser needs them.

use std::sync::LazyLock;

use proto::{MatchOp, Matcher};

use super::operators::{AggregateOp, BinaryOp};
use super::{ParseError, Span, literals};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token {
    /// A name or keyword. It may contain `:`, dots and the letters of any script.
    Word(String),
    Number {
        /// Its value; a duration in seconds.
        value: f64,
        /// Whether it is written as a duration.
        duration: bool,
    },
    /// A string without its quotes.
    String(Vec<u8>),
    /// Punctuation or an operator.
    Symbol(&'static str),
    End,
}

/// Symbols of two bytes come first, so that the longest one matches.
const SYMBOLS: [&str; 26] = [
    "==", "!=", "=~", "!~", "<=", ">=", "</", ">/", "(", ")", "{", "}", "[", "]", ",", ":", "+",
    "-", "*", "/", "%", "^", "=", "<", ">", "@",
];

const KEYWORDS: [&str; 13] = [
    "anchored",
    "bool",
    "by",
    "fill",
    "fill_left",
    "fill_right",
    "group_left",
    "group_right",
    "ignoring",
    "offset",
    "on",
    "smoothed",
    "without",
];

/// Functions in duration expressions and after `@`.
const PREPROCESSORS: [&str; 6] = ["end", "max_of", "min_of", "range", "start", "step"];

pub(super) struct Lexer<'q> {
    query: &'q str,
    at: usize,
    /// Whether `:` ends a word, as it does within braces and brackets.
    pub(super) colon_splits: bool,
    /// The opening characters of parentheses, brackets and braces that are not closed yet.
    open: Vec<char>,
}

impl<'q> Lexer<'q> {
    pub(super) fn new(query: &'q str) -> Lexer<'q> {
        Lexer { query, at: 0, colon_splits: false, open: Vec::new() }
    }

    pub(super) fn next(&mut self) -> Result<(Token, Span), ParseError> {
        self.skip_blank();
        let start = self.at;
        let rest = &self.query[start..];
        let (token, length) = self.scan(rest)?;
        self.at += length;
        self.track(&token, start)?;
        Ok((token, Span { start, end: self.at }))
    }

    /// Skips white space and comments.
    fn skip_blank(&mut self) {
        loop {
            let rest = &self.query[self.at..];
            self.at += rest.len() - rest.trim_start_matches([' ', '\t', '\n', '\r']).len();
            if !self.query[self.at..].starts_with('#') {
                return;
            }
            let line_ends = self.query[self.at..].find(['\n', '\r']);
            self.at += line_ends.unwrap_or(self.query.len() - self.at);
        }
    }

    /// Updates `open`. Fails if a closing character has no opening one, or the other way round.
    fn track(&mut self, token: &Token, at: usize) -> Result<(), ParseError> {
        match token {
            Token::Symbol("(") => self.open.push('('),
            Token::Symbol("[") => self.open.push('['),
            Token::Symbol("{") => self.open.push('{'),
            Token::Symbol(")") => return self.close('(', "right parenthesis ')'", at),
            Token::Symbol("]") => return self.close('[', "right bracket ']'", at),
            Token::Symbol("}") => return self.close('{', "right brace '}'", at),
            Token::End => {
                let message = match self.open.last() {
                    None => return Ok(()),
                    Some('{') => "unexpected end of input inside braces",
                    Some(_) if self.open.contains(&'(') => "unclosed left parenthesis",
                    Some(_) => "unclosed left bracket",
                };
                return Err(ParseError::new(self.query, at, message));
            }
            Token::Word(_) | Token::Number { .. } | Token::String(_) | Token::Symbol(_) => {}
        }
        Ok(())
    }

    fn close(&mut self, opening: char, name: &str, at: usize) -> Result<(), ParseError> {
        if self.open.last() == Some(&opening) {
            self.open.pop();
            return Ok(());
        }
        // If one of another kind is open, the parser fails with a message that names what it
        // expects.
        if self.open.is_empty() {
            return Err(ParseError::new(self.query, at, format!("unexpected {name}")));
        }
        Ok(())
    }

    /// Returns the token at the start of `rest`, and its length.
    fn scan(&self, rest: &str) -> Result<(Token, usize), ParseError> {
        let Some(first) = rest.chars().next() else { return Ok((Token::End, 0)) };
        let dot_number = first == '.' && rest[1..].starts_with(|c: char| c.is_ascii_digit());
        match first {
            _ if begins_name(first) => Ok(self.word(rest)),
            ':' if !self.colon_splits => Ok(self.word(rest)),
            '"' | '\'' | '`' => {
                let (length, value) = literals::string(rest).map_err(|text| self.error(text))?;
                Ok((Token::String(value), length))
            }
            _ if first.is_ascii_digit() || dot_number => {
                let number = literals::number(rest).map_err(|text| self.error(text))?;
                let token = Token::Number { value: number.value, duration: number.is_duration };
                Ok((token, number.length))
            }
            _ => match SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol)) {
                Some(symbol) => Ok((Token::Symbol(symbol), symbol.len())),
                None => Err(self.error(format!("unexpected character: {first:?}"))),
            },
        }
    }

    fn error(&self, message: String) -> ParseError {
        ParseError::new(self.query, self.at, message)
    }

    fn word(&self, rest: &str) -> (Token, usize) {
        let end = rest.find(|c: char| match c {
            ':' => self.colon_splits,
            _ => !begins_name(c) && !c.is_ascii_digit() && c != '.',
        });
        let length = end.unwrap_or(rest.len());
        (Token::Word(rest[..length].to_owned()), length)
    }
}

/// Whether it is a letter or `_`. [`char::is_alphabetic`] also takes some marks and numerals.
fn begins_name(c: char) -> bool {
    static LETTER: LazyLock<Matcher> = LazyLock::new(|| {
        Matcher::new("letter", MatchOp::Regex, r"\p{L}").expect("the pattern is valid")
    });
    match c.is_ascii() {
        true => c.is_ascii_alphabetic() || c == '_',
        false => LETTER.matches(c.encode_utf8(&mut [0; 4])),
    }
}

/// Whether a word is in the list, in any case.
fn is_one_of(words: &[&str], word: &str) -> bool {
    words.iter().any(|one| one.eq_ignore_ascii_case(word))
}

impl Token {
    /// The token as messages name it. `text` are its bytes in the query.
    pub(super) fn describe(&self, text: &str) -> String {
        match self {
            Token::Word(word) if is_one_of(&KEYWORDS, word) => format!("<{word}>"),
            Token::Word(word) if BinaryOp::from_name(word).is_some() => format!("<op:{word}>"),
            Token::Word(word) if AggregateOp::from_name(word).is_some() => format!("<aggr:{word}>"),
            Token::Word(word) if is_one_of(&PREPROCESSORS, word) => format!("{word:?}"),
            Token::Word(word) if is_one_of(&["inf", "nan"], word) => format!("number {word:?}"),
            Token::Word(word) if word.contains(':') => format!("metric identifier {word:?}"),
            Token::Word(word) => format!("identifier {word:?}"),
            Token::Number { duration: false, .. } => format!("number {}", shortened(text)),
            Token::Number { duration: true, .. } => format!("duration {}", shortened(text)),
            Token::String(_) => format!("string {}", shortened(text)),
            Token::Symbol(symbol) if BinaryOp::from_name(symbol).is_some() => {
                format!("<op:{symbol}>")
            }
            Token::Symbol(symbol @ ("=~" | "!~" | "@")) => format!("<op:{symbol}>"),
            Token::Symbol(symbol) => format!("{symbol:?}"),
            Token::End => "end of input".to_owned(),
        }
    }
}

/// A token's text in quotes, cut after ten characters.
fn shortened(text: &str) -> String {
    if text.len() <= 10 {
        return literals::quote(text.as_bytes());
    }
    let start: String = text.chars().take(10).collect();
    format!("{}...", literals::quote(start.as_bytes()))
}
