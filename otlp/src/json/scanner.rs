//! Reads the tokens of a JSON text, without allocating. Numbers stay text, because only the field
//! tells whether one is a float or an integer of 64 bits.

/// Most objects and arrays within each other. The deepest value that a label may have needs 46.
const DEPTH_MAX: usize = 100;

/// What the text should have had at the scanner's position.
pub(super) type Expected = &'static str;

pub(super) struct Scanner<'a> {
    text: &'a [u8],
    /// Offset of the next byte.
    pub at: usize,
    depth: usize,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(text: &'a [u8]) -> Scanner<'a> {
        let mark = "\u{feff}".as_bytes();
        Scanner { text, at: if text.starts_with(mark) { mark.len() } else { 0 }, depth: 0 }
    }

    /// The next byte that is no white space.
    #[inline]
    pub(super) fn peek(&mut self) -> Option<u8> {
        while let Some(b' ' | b'\n' | b'\r' | b'\t') = self.text.get(self.at) {
            self.at += 1;
        }
        self.text.get(self.at).copied()
    }

    /// Takes a word or a sign, if it comes next.
    #[inline]
    pub(super) fn take(&mut self, token: &str) -> bool {
        self.peek();
        let is_next = self.text[self.at..].starts_with(token.as_bytes());
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    /// Enters an object. Returns the first key, with its escapes.
    pub(super) fn first_key(&mut self) -> Result<Option<&'a [u8]>, Expected> {
        if self.enter("{", "}", "an object")? { self.key().map(Some) } else { Ok(None) }
    }

    /// The key after a value; `None` at the end of the object.
    pub(super) fn next_key(&mut self) -> Result<Option<&'a [u8]>, Expected> {
        if self.goes_on("}", "`,` or `}`")? { self.key().map(Some) } else { Ok(None) }
    }

    /// Enters an array. Returns whether it has an item.
    pub(super) fn first_item(&mut self) -> Result<bool, Expected> {
        self.enter("[", "]", "an array")
    }

    pub(super) fn next_item(&mut self) -> Result<bool, Expected> {
        self.goes_on("]", "`,` or `]`")
    }

    #[inline]
    fn enter(&mut self, open: &str, close: &str, expected: Expected) -> Result<bool, Expected> {
        if !self.take(open) {
            return Err(expected);
        }
        if self.take(close) {
            return Ok(false);
        }
        self.depth += 1;
        if self.depth > DEPTH_MAX { Err("at most 100 levels of nesting") } else { Ok(true) }
    }

    #[inline]
    fn goes_on(&mut self, close: &str, expected: Expected) -> Result<bool, Expected> {
        if self.take(",") {
            return Ok(true);
        }
        self.depth -= 1;
        if self.take(close) { Ok(false) } else { Err(expected) }
    }

    fn key(&mut self) -> Result<&'a [u8], Expected> {
        let key = self.string()?;
        if self.take(":") { Ok(key) } else { Err("`:`") }
    }

    /// The bytes between the quotes of a string, with its escapes.
    pub(super) fn string(&mut self) -> Result<&'a [u8], Expected> {
        if !self.take("\"") {
            return Err("a string");
        }
        let start = self.at;
        loop {
            match self.text.get(self.at) {
                Some(b'"') => break,
                Some(b'\\') if self.at + 1 < self.text.len() => self.at += 2,
                Some(b' '..) => self.at += 1,
                Some(_) | None => return Err("the end of the string"),
            }
        }
        self.at += 1;
        Ok(&self.text[start..self.at - 1])
    }

    /// The text of a number, which may stand in quotes.
    pub(super) fn number(&mut self) -> Result<&'a str, Expected> {
        let text = match self.peek() {
            Some(b'"') => self.string()?,
            // Python writes NaN and Infinity without quotes.
            Some(b'-' | b'0'..=b'9' | b'N' | b'I') => {
                let rest = &self.text[self.at..];
                let length = rest.iter().take_while(|byte| is_in_number(**byte)).count();
                self.at += length;
                &rest[..length]
            }
            Some(_) | None => return Err("a number"),
        };
        str::from_utf8(text).map_err(|_| "a number")
    }

    /// Skips a value of any type.
    pub(super) fn skip(&mut self) -> Result<(), Expected> {
        match self.peek() {
            Some(b'{') => {
                let mut key = self.first_key()?;
                while key.is_some() {
                    self.skip()?;
                    key = self.next_key()?;
                }
            }
            Some(b'[') => {
                let mut has_item = self.first_item()?;
                while has_item {
                    self.skip()?;
                    has_item = self.next_item()?;
                }
            }
            Some(b'"') => drop(self.string()?),
            _ if self.take("null") || self.take("true") || self.take("false") => {}
            _ => drop(self.number().map_err(|_| "a value")?),
        }
        Ok(())
    }
}

fn is_in_number(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.')
}

/// Appends a string without its escapes. The result is never longer.
pub(super) fn put_unescaped(out: &mut Vec<u8>, mut string: &[u8]) -> Option<()> {
    while let Some(at) = string.iter().position(|byte| *byte == b'\\') {
        out.extend_from_slice(&string[..at]);
        let escape = *string.get(at + 1)?;
        string = &string[at + 2..];
        let c = match escape {
            b'"' | b'\\' | b'/' => char::from(escape),
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => take_code_point(&mut string)?,
            _ => return None,
        };
        out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
    }
    out.extend_from_slice(string);
    Some(())
}

/// Takes what follows `\u`. Half of a surrogate pair becomes U+FFFD: JavaScript cuts strings there.
fn take_code_point(string: &mut &[u8]) -> Option<char> {
    let first = hex(string.get(..4)?)?;
    *string = &string[4..];
    let second = string.strip_prefix(br"\u").and_then(|rest| hex(rest.get(..4)?));
    let units = [first].into_iter().chain(second);
    let c = char::decode_utf16(units).next()?.unwrap_or(char::REPLACEMENT_CHARACTER);
    if c.len_utf16() == 2 {
        *string = &string[6..];
    }
    Some(c)
}

/// The value of up to four hex digits.
pub(super) fn hex(digits: &[u8]) -> Option<u16> {
    digits
        .iter()
        .try_fold(0, |value, digit| Some(value << 4 | char::from(*digit).to_digit(16)? as u16))
}
