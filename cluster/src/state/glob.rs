//! Patterns of tenant names, as Go's `filepath.Match` and so Thanos read them: `*`, `?`, `[a-z]`,
//! `[^a-z]`, and `\` before a character that stands for itself.
//!
//! All nodes must route a tenant alike, so the meaning of a pattern never changes.

/// Whether a pattern is complete: no `[` or `\` lacks its end. Like tenant names, it is ASCII.
pub(super) fn is_valid(pattern: &str) -> bool {
    let mut rest = pattern.as_bytes();
    while !rest.is_empty() {
        let Some((_, after)) = first_term(rest, 0) else { return false };
        rest = after;
    }
    pattern.is_ascii()
}

pub(super) fn matches(pattern: &str, name: &str) -> bool {
    let mut pattern = pattern.as_bytes();
    let mut name = name.as_bytes();
    // What follows the last `*`, and where in the name it was tried.
    let mut retry: Option<(&[u8], &[u8])> = None;
    while let [byte, name_rest @ ..] = name {
        if let [b'*', rest @ ..] = pattern {
            pattern = rest;
            retry = Some((rest, name));
        } else if let Some((true, rest)) = first_term(pattern, *byte) {
            pattern = rest;
            name = name_rest;
        } else if let Some((rest, [_, later @ ..])) = retry {
            pattern = rest;
            name = later;
            retry = Some((rest, later));
        } else {
            return false;
        }
    }
    pattern.iter().all(|byte| *byte == b'*')
}

/// Whether the first term of a pattern matches a byte, and the rest of the pattern.
fn first_term(pattern: &[u8], byte: u8) -> Option<(bool, &[u8])> {
    match pattern {
        [] | [b'\\'] => None,
        [b'?', rest @ ..] => Some((true, rest)),
        [b'[', b'^', rest @ ..] => class(rest, byte).map(|(has, rest)| (!has, rest)),
        [b'[', rest @ ..] => class(rest, byte),
        [b'\\', own, rest @ ..] | [own, rest @ ..] => Some((*own == byte, rest)),
    }
}

/// The same for a class, after its `[`.
fn class(mut pattern: &[u8], byte: u8) -> Option<(bool, &[u8])> {
    let mut has = false;
    loop {
        let (low, rest) = bound(pattern)?;
        let (high, rest) = match rest {
            [b'-', rest @ ..] => bound(rest)?,
            _ => (low, rest),
        };
        has |= (low..=high).contains(&byte);
        match rest {
            [b']', rest @ ..] => return Some((has, rest)),
            _ => pattern = rest,
        }
    }
}

fn bound(pattern: &[u8]) -> Option<(u8, &[u8])> {
    match pattern {
        [] | [b'\\'] | [b'-' | b']', ..] => None,
        [b'\\', own, rest @ ..] | [own, rest @ ..] => Some((*own, rest)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_do_in_thanos() {
        for (pattern, name, is_match) in [
            ("team-*", "team-", true),
            ("team-*", "my-team-a", false),
            ("*-prod", "a-prod-prod", true),
            ("*a*b", "bab.b", true),
            ("t?", "t", false),
            ("t[0-9x]", "tx", true),
            ("t[^0-9]", "t1", false),
            ("t[!0-9]", "t1", true),
            (r"a\*", "ab", false),
            (r"a\*", "a*", true),
            (r"[\-]", "-", true),
        ] {
            assert!(is_valid(pattern), "{pattern}");
            assert_eq!(matches(pattern, name), is_match, "{pattern} {name}");
        }
        for pattern in ["[", "a[]", "[a", "[a-]", "[-a]", "[^]", "a\\", "ä*"] {
            assert!(!is_valid(pattern), "{pattern}");
        }
    }

    #[test]
    fn stars_take_no_exponential_time() {
        assert!(!matches(&format!("{}b", "*a".repeat(70)), &"a".repeat(150)));
    }
}
