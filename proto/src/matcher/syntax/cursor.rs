//! A position in a pattern, and the escapes of single characters.

use crate::matcher::MatcherError;

/// Reads a pattern from left to right. A copy looks ahead.
#[derive(Clone, Copy)]
pub(super) struct Cursor<'p> {
    pattern: &'p str,
    at: usize,
}

impl<'p> Cursor<'p> {
    pub(super) fn new(pattern: &'p str) -> Cursor<'p> {
        Cursor { pattern, at: 0 }
    }

    /// Bytes that were read.
    pub(super) fn at(&self) -> usize {
        self.at
    }

    pub(super) fn rest(&self) -> &'p str {
        &self.pattern[self.at..]
    }

    pub(super) fn take(&mut self) -> Option<char> {
        let character = self.rest().chars().next()?;
        self.at += character.len_utf8();
        Some(character)
    }

    pub(super) fn take_bytes(&mut self, bytes: usize) -> &'p str {
        let taken = &self.rest()[..bytes];
        self.at += bytes;
        taken
    }

    pub(super) fn take_rest(&mut self) -> &'p str {
        self.take_bytes(self.rest().len())
    }

    /// Reads up to `most` characters. `is_wanted` must accept only ASCII.
    pub(super) fn take_while(&mut self, most: usize, is_wanted: fn(u8) -> bool) -> &'p str {
        self.take_bytes(self.rest().bytes().take(most).take_while(|byte| is_wanted(*byte)).count())
    }

    /// Skips `text` if it comes next.
    pub(super) fn eat(&mut self, text: &str) -> bool {
        let is_next = self.rest().starts_with(text);
        if is_next {
            self.at += text.len();
        }
        is_next
    }

    /// Reads the text before `end`, and skips `end`. Reads nothing if there is no `end`.
    pub(super) fn until(&mut self, end: &str) -> Option<&'p str> {
        let (before, _) = self.rest().split_once(end)?;
        self.at += before.len() + end.len();
        Some(before)
    }

    /// Reads what follows a backslash, and returns its code point.
    pub(super) fn escaped(&mut self) -> Result<u32, MatcherError> {
        let start = self.at - 1;
        if self.rest().is_empty() {
            return Err(self.invalid_since("trailing backslash at end of expression", self.at));
        }
        let octal = self.take_while(3, |byte| (b'0'..=b'7').contains(&byte));
        let code = match octal {
            "" => self.named_escape(),
            // One digit other than 0 would be a backreference.
            _ if octal.len() == 1 && octal != "0" => None,
            _ => u32::from_str_radix(octal, 8).ok(),
        };
        code.ok_or_else(|| self.invalid_since("invalid escape sequence", start))
    }

    fn named_escape(&mut self) -> Option<u32> {
        match self.take()? {
            'a' => Some(0x07),
            't' => Some(0x09),
            'n' => Some(0x0a),
            'v' => Some(0x0b),
            'f' => Some(0x0c),
            'r' => Some(0x0d),
            'x' => self.hexadecimal(),
            other => (other.is_ascii() && !other.is_ascii_alphanumeric()).then_some(other.into()),
        }
    }

    /// Reads two digits, or any number of them in braces.
    fn hexadecimal(&mut self) -> Option<u32> {
        if !self.eat("{") {
            let digits = [self.take(), self.take()];
            return Some(digits[0]?.to_digit(16)? * 16 + digits[1]?.to_digit(16)?);
        }
        let digits = self.take_while(usize::MAX, |byte| byte.is_ascii_hexdigit());
        let is_closed = self.take() == Some('}');
        u32::from_str_radix(digits, 16).ok().filter(|code| is_closed && *code <= char::MAX.into())
    }

    /// Go's error about the text from `start` up to here.
    pub(super) fn invalid_since(&self, what: &str, start: usize) -> MatcherError {
        let reason = format!("error parsing regexp: {what}: `{}`", &self.pattern[start..self.at]);
        MatcherError::Invalid { pattern: self.pattern.to_owned(), reason }
    }

    pub(super) fn limit(&self, what: &str) -> MatcherError {
        MatcherError::limit(self.pattern, what)
    }
}
