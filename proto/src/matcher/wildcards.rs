//! Patterns of literals, `.`, `.*`, `.+` and classes like `[a-f0-9]`. Dashboards have many, and to
//! compile one takes longer than most selections.

use super::regexes::META;

/// Most tokens. A match may compare each with each byte of a value.
const TOKENS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token {
    Byte(u8),
    /// A bit for each character of ASCII.
    Class(u128),
    Character,
    /// Any text, also none.
    Anything,
}

#[derive(Debug)]
pub(super) struct Wildcards {
    tokens: Vec<Token>,
}

impl Wildcards {
    /// `None` for any other pattern.
    pub(super) fn parse(pattern: &str) -> Option<Wildcards> {
        let mut tokens = Vec::new();
        let mut rest = pattern.as_bytes();
        while let Some(byte) = rest.split_off_first() {
            match (*byte, rest) {
                (b'.', [count @ (b'*' | b'+'), after @ ..]) => {
                    tokens.extend((*count == b'+').then_some(Token::Character));
                    tokens.push(Token::Anything);
                    rest = after;
                }
                (b'.', _) => tokens.push(Token::Character),
                (b'[', _) => tokens.push(take_class(&mut rest)?),
                (b'\\', [escaped, after @ ..]) if escaped.is_ascii_punctuation() => {
                    tokens.push(Token::Byte(*escaped));
                    rest = after;
                }
                (byte, _) if META.contains(&char::from(byte)) => return None,
                (byte, _) => tokens.push(Token::Byte(byte)),
            }
            if tokens.len() > TOKENS_MAX {
                return None;
            }
        }
        Some(Wildcards { tokens })
    }

    /// Whether the whole text matches. After a mismatch only the last `Anything` has to take more:
    /// it can also take what an earlier one would.
    pub(super) fn is_match(&self, mut text: &[u8]) -> bool {
        let mut tokens = self.tokens.as_slice();
        let mut retry: Option<(&[Token], &[u8])> = None;
        loop {
            let taken = match (tokens, text) {
                ([], []) | ([Token::Anything], _) => return true,
                ([Token::Anything, after @ ..], _) => {
                    retry = Some((after, text));
                    Some(0)
                }
                ([Token::Byte(own), ..], [byte, ..]) => (own == byte).then_some(1),
                ([Token::Class(bits), ..], [byte @ 0..=0x7f, ..]) => {
                    (bits >> byte & 1 == 1).then_some(1)
                }
                ([Token::Character, ..], [0..=0x7f, ..]) => Some(1),
                ([Token::Character, ..], [first @ 0xc0..=0xff, ..]) => Some(first.leading_ones()),
                _ => None,
            };
            if let Some(rest) = taken.and_then(|bytes| text.get(bytes as usize..)) {
                tokens = &tokens[1..];
                text = rest;
            } else if let Some((after, [_, rest @ ..])) = retry {
                retry = Some((after, rest));
                tokens = after;
                text = rest;
            } else {
                return false;
            }
        }
    }
}

/// Takes letters, digits and ranges of them, and the `]` behind them.
fn take_class(rest: &mut &[u8]) -> Option<Token> {
    let mut bits = 0;
    loop {
        let (low, high, after) = match *rest {
            [b']', after @ ..] if bits != 0 => {
                *rest = after;
                return Some(Token::Class(bits));
            }
            [low, b'-', high, after @ ..] => (*low, *high, after),
            [only, after @ ..] => (*only, *only, after),
            [] => return None,
        };
        if !low.is_ascii_alphanumeric() || !high.is_ascii_alphanumeric() || low > high {
            return None;
        }
        (low..=high).for_each(|character| bits |= 1 << character);
        *rest = after;
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::matcher::automaton::Automaton;

    const PIECES: [&str; 20] = [
        "a", "b", "-", "é", ".", ".*", ".*", ".+", "[ab]", "[0-b]", r"\.", "[", "]", "*", "?", "|",
        "[b-a]", "[^a]", r"\", "{2}",
    ];

    #[test]
    fn the_patterns_of_dashboards_need_no_engine() {
        for pattern in [".*error.*", "5..", ".*-[12]", r"10\.0\..+:9100", "[a-f0-9].*"] {
            assert!(Wildcards::parse(pattern).is_some(), "{pattern}");
        }
    }

    proptest! {
        #[test]
        fn a_pattern_matches_as_when_it_is_compiled(
            pieces in vec(prop_oneof![9 => 0..11usize, 1 => 0..PIECES.len()], 0..6),
            texts in vec("[ab.é😀\n-]{0,5}", 64),
        ) {
            let pattern: String = pieces.into_iter().map(|at| PIECES[at]).collect();
            let Some(wildcards) = Wildcards::parse(&pattern) else { return Ok(()) };
            let compiled = Automaton::new(&pattern).unwrap();
            for text in texts.iter().map(String::as_bytes) {
                prop_assert_eq!(wildcards.is_match(text), compiled.is_match(text), "{:?}", text);
            }
        }
    }
}
