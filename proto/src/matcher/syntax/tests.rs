//! Tests of the syntax, through matchers. A black-box test compares it with a real Prometheus.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::matcher::automaton::Automaton;
use crate::matcher::{MatchOp, Matcher, Replacement};

fn matcher(pattern: &str) -> Result<Matcher, MatcherError> {
    Matcher::new("l", MatchOp::Regex, pattern)
}

#[test]
fn patterns_mean_what_they_mean_in_go() {
    for (pattern, matching, others) in [
        ("/users/{id}", &["/users/{id}"][..], &["/users/7"][..]),
        ("a{,2}|b{01}|c{1|{|d{1, 2}", &["a{,2}", "b{01}", "c{1", "{", "d{1, 2}"], &["a", "b", "d"]),
        ("ab{2,3}", &["abb", "abbb"], &["ab", "abab"]),
        (r"[\w-.]+", &["web-1.eu"], &["a,b"]),
        ("[^[]+", &["x<y>"], &["a[0]"]),
        ("[]a]+[^]]", &["]ab"], &["a]"]),
        ("[a-z&&h]", &["b", "&"], &["A"]),
        ("[a~~b][+--][a-]", &["~,-"], &["~.a"]),
        ("[a[b]]", &["[]", "b]"], &["b"]),
        ("[[:alpha:][:^ascii:]]", &["a", "ß"], &["1"]),
        ("[:alpha:]", &[":", "l"], &["b"]),
        (r"\Qweb-1.\E.*", &["web-1.eu"], &["web-1xeu"]),
        (r"\Qa*\E+\Q[", &["a**["], &["a*a*["]),
        (r"\w+", &["a_1"], &["größe"]),
        (r"\d", &["7"], &["٣"]),
        (r"\s", &[" ", "\x0c"], &["\x0b", "\u{a0}"]),
        (r"a\bé|ö\Bß", &["aé", "öß"], &[]),
        (r"x\<y\>\_\ ", &["x<y>_ "], &["xy_ "]),
        (r"\101\0\0601|\x41\x{e9}\v", &["A\x0001", "Aé\x0b"], &[]),
        (r"a\x{d800}?[\x{d800}-\x{e000}]", &["a\u{e000}"], &["a\u{d7ff}"]),
        (r"\pL\p{Greek}\P{^Nd}\p{^Lu}", &["äλ٣a"], &["äλ٣A", "aa1a"]),
        (r"\p{Any}\p{ascii}\p{Lowercase Letter}\p{Zl}\p{Cs}?\p{Thai}", &["éaß\u{2028}ก"], &[]),
        ("(?i)straße", &["STRAẞE", "ſtraße"], &["STRASSE"]),
        (r"(?i)[^k]\W", &["a-"], &["K-", "\u{212a}-", "ak", "a\u{212a}"]),
        ("(a(?i)b|c)d", &["aBd", "Cd"], &["Abd", "cD"]),
        ("(?i-i:a)(?)b(?s)*", &["a", "abb"], &["Ab"]),
        ("(?-s:.)", &["a"], &["\n"]),
        ("(?m)a$\n^b", &["a\nb"], &[]),
        ("a$\n?", &["a"], &["a\n"]),
        (r"^*\Aa\z$+", &["a"], &[]),
    ] {
        let matcher = matcher(pattern).unwrap();
        matching.iter().for_each(|value| assert!(matcher.matches(value), "{pattern} {value:?}"));
        others.iter().for_each(|value| assert!(!matcher.matches(value), "{pattern} {value:?}"));
    }
}

#[test]
fn what_go_refuses_is_refused_with_its_words() {
    for (pattern, expected) in [
        ("a(b", "missing closing ): `a(b`"),
        ("a)b", "unexpected ): `a)b`"),
        ("a[]", "missing closing ]: `[]`"),
        ("[a-", "missing closing ]: `[a-`"),
        ("a|*", "missing argument to repetition operator: `*`"),
        ("({2})", "missing argument to repetition operator: `{2}`"),
        ("a++", "invalid nested repetition operator: `++`"),
        ("a{2}{3}?", "invalid nested repetition operator: `{2}{3}?`"),
        ("a{1001}", "invalid repeat count: `{1001}`"),
        ("a{2,1}", "invalid repeat count: `{2,1}`"),
        ("a{99999999999,}", "invalid repeat count: `{99999999999,}`"),
        ("(a{40}b){26}", "invalid repeat count: `{26}`"),
        (r"a\", "trailing backslash at end of expression: ``"),
        (r"(a)\1", r"invalid escape sequence: `\1`"),
        (r"\8", r"invalid escape sequence: `\8`"),
        (r"\u00e9", r"invalid escape sequence: `\u`"),
        (r"\é", r"invalid escape sequence: `\é`"),
        (r"\Z", r"invalid escape sequence: `\Z`"),
        (r"\E", r"invalid escape sequence: `\E`"),
        (r"[\b]", r"invalid escape sequence: `\b`"),
        (r"[a-\d]", r"invalid escape sequence: `\d`"),
        (r"\x{110000}", r"invalid escape sequence: `\x{110000}`"),
        (r"\xg1", r"invalid escape sequence: `\xg1`"),
        ("[z-a]", "invalid character class range: `z-a`"),
        ("[[:vowel:]]", "invalid character class range: `[:vowel:]`"),
        (r"\p{Latn}", r"invalid character class range: `\p{Latn}`"),
        (r"\p{IsGreek}", r"invalid character class range: `\p{IsGreek}`"),
        (r"\p{sc=Greek}", r"invalid character class range: `\p{sc=Greek}`"),
        (r"\p{Emoji}", r"invalid character class range: `\p{Emoji}`"),
        (r"\p{L", r"invalid character class range: `\p{L`"),
        ("(?x)a", "invalid or unsupported Perl syntax: `(?x`"),
        ("(?i-)a", "invalid or unsupported Perl syntax: `(?i-)`"),
        ("(?!a)", "invalid or unsupported Perl syntax: `(?!`"),
        ("(?<=a)b", "invalid named capture: `(?<=a)b`"),
        ("(?P<a.b>c)", "invalid named capture: `(?P<a.b>`"),
    ] {
        let Err(MatcherError::Invalid { reason, .. }) = matcher(pattern) else {
            panic!("{pattern} is taken");
        };
        assert_eq!(reason, format!("error parsing regexp: {expected}"));
    }
}

#[test]
fn the_deepest_patterns_compile_on_a_small_stack() {
    let compiled = std::thread::Builder::new().stack_size(1 << 20).spawn(|| {
        for (before, after, levels) in [("(", ")", 1), ("(a|b", ")*", 4), ("(?:", ")+", 1)] {
            let times = HEIGHT_MAX / levels - 1;
            let deepest = before.repeat(times) + "a" + &after.repeat(times);
            assert!(matcher(&deepest).unwrap().matches("a"));
            assert!(Replacement::new(&deepest, "").unwrap().expand("a", |_| {}));
            let deeper = before.repeat(2 * times) + "a" + &after.repeat(2 * times);
            assert!(matches!(matcher(&deeper), Err(MatcherError::Limit(_))));
        }
    });
    compiled.unwrap().join().unwrap();
}

/// Patterns that Go and the regex crates read alike, as long as values are ASCII.
fn common_pattern() -> impl Strategy<Value = String> {
    let leaves = ["a", "b", "A", "-", ".", "[ab]", "[^a]", r"\w", r"\W", "^", "$", r"\b", "(?:)"];
    prop::sample::select(leaves.to_vec()).prop_map(str::to_owned).prop_recursive(
        4,
        24,
        2,
        |inner| {
            let count = prop::sample::select(vec!["*", "+", "?", "*?", "{2}", "{0,2}", "{1,}"]);
            prop_oneof![
                (inner.clone(), inner.clone()).prop_map(|(a, b)| a + &b),
                (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("{a}|{b}")),
                (inner.clone(), count).prop_map(|(a, count)| format!("({a}){count}")),
                inner.prop_map(|a| format!("(?i:{a})")),
            ]
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn the_common_syntax_matches_as_in_the_regex_crates(
        pattern in common_pattern(),
        values in prop::collection::vec("[abA\n-]{0,4}", 20),
    ) {
        let ours = matcher(&pattern).unwrap();
        let theirs = regex_automata::meta::Regex::new(&format!("^(?s:{pattern})$")).unwrap();
        for value in values {
            prop_assert_eq!(ours.matches(&value), theirs.is_match(&value), "{:?}", value);
        }
    }

    #[test]
    fn any_text_is_refused_or_means_the_same_to_all_engines(
        pattern in r"[\\\[\](){}|*+?^$.,:<>012abdéipPxQEw-]{0,10}",
        values in prop::collection::vec("[ab1é{.-]{0,3}", 20),
    ) {
        let automaton = Automaton::new(&pattern);
        prop_assert_eq!(automaton.is_ok(), matcher(&pattern).is_ok());
        if let (Ok(automaton), Ok(mut replacement)) = (automaton, Replacement::new(&pattern, "")) {
            let matcher = matcher(&pattern).unwrap();
            for value in values {
                let is_match = automaton.is_match(value.as_bytes());
                prop_assert_eq!(matcher.matches(&value), is_match);
                prop_assert_eq!(replacement.expand(&value, |_| {}), is_match);
            }
        }
    }

    #[test]
    fn any_text_matches_itself_when_it_is_quoted(text in "[ -~é\n]{0,12}") {
        let codes = text.chars().map(|character| format!(r"\x{{{:x}}}", u32::from(character)));
        let quoted = format!(r"\Q{}\E", text.replace(r"\E", r"\E\\E\Q"));
        for pattern in [codes.collect(), quoted] {
            let matcher = matcher(&pattern).unwrap();
            prop_assert!(matcher.matches(&text), "{}", pattern);
            prop_assert!(!matcher.matches(&(text.clone() + "a")), "{}", pattern);
        }
    }
}
