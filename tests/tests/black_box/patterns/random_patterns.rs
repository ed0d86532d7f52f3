//! Random patterns, valid and not, and values that they may match.
//!
//! It leaves out what Go has learned since Prometheus 2.42: `(?<name>…)`, and loose names of
//! Unicode classes. It also ends each `\Q`, as only Prometheus 3 takes a matcher without that end.

use tests::promql::random::Random;

const CHARACTERS: &[&str] = &[
    "a", "a", "a", "b", "b", "k", "K", "s", "1", "2", "_", "-", " ", "\n", "é", "É", "ß", "λ", "ſ",
    "\u{212a}", "٣", "/", "<", "&", "~", ":", ",", "{", "}", "]",
];
const ATOMS: &str = r". . . .* .* .+ \w \W \d \D \s \S \b \B ^ $ \A \z \pL \PL \pN \p{Lu} \p{^Ll}
    \P{^Greek} \p{Any} \p{Latin} \. \- \< \> \_ \/ \\ \[ \{ \n \t \v \a \x61 \x{e9} \x{212A} \141 \0
    \12 \Qa.\E \Q[\E \Q\E {id} {,2} {01} {1 (?i) (?-i) (?m) (?-s) (?U) (?)";
const MEMBERS: &str = r"a-c A-Z 0-9 j-t à-ÿ \w \W \d \S \pL \P{Ll} [:alpha:] [:^lower:] [:punct:]
    [:space:] [:word:] [ ^ - -- && ~~ . \] \- \n \x41-\x{17f} [a] [:";
const COUNTS: &str = "* * + + ? ? *? +? ?? {2} {0} {1} {0,1} {1,2} {2,} {0,} {1,3}?";
const OPENINGS: &str = "( ( ( ( (?: (?: (?i: (?-s: (?mU: (?i-i: (?P<n> (?P<1a>";
const MISTAKES: &str = r"( ) [ * + ? {2} {1001} {2,1} {500}{3} \ \1 \8 \e \h \Z \C \E \u00e9 \é \xg
    \x{} \x{110000} \p \pX \p{Latn} \p{Emoji} \p{sc=Greek} [z-a] [a-\d] [\b] [[:vowel:]] (?x) (?u)
    (?R) (?-) (?= (?! (?P<> (?P<a-b> (?P=n) (?#";
const TEMPLATES: &str = "$1 $2 $3 $0 ${1} ${2}x $1x $n ${n} $1a $01 $$ $ ${ ${1 ${} $é $1é $- , a";

fn word(random: &mut Random, words: &'static str) -> &'static str {
    random.pick(&words.split_whitespace().collect::<Vec<_>>())
}

/// A short label value.
pub fn value(random: &mut Random) -> String {
    (0..1 + random.below(4)).map(|_| random.pick(CHARACTERS)).collect()
}

/// A replacement for `label_replace`. It shows the first groups in any case.
pub fn template(random: &mut Random) -> String {
    let more: String = (0..random.below(4)).map(|_| word(random, TEMPLATES)).collect();
    format!("<$1|$2|$3>{more}")
}

/// A pattern whose groups nest up to `depth` levels.
pub fn pattern(random: &mut Random, depth: usize) -> String {
    let mut text = String::new();
    for _ in 0..1 + random.below(3) {
        text += &atom(random, depth);
        if random.one_in(2) {
            text += word(random, COUNTS);
        }
        if random.one_in(6) {
            text += "|";
        }
    }
    text
}

fn atom(random: &mut Random, depth: usize) -> String {
    if random.one_in(30) {
        // The space keeps a lone backslash from changing the next atom.
        return format!("{} ", word(random, MISTAKES));
    }
    match random.below(if depth > 0 { 8 } else { 5 }) {
        0 => random.pick(CHARACTERS).to_owned(),
        1 => random.pick(&[".", ".*", "(.*)", "(.*?)", "(.)"]).to_owned(),
        2 | 3 => word(random, ATOMS).to_owned(),
        4 => class(random),
        _ => format!("{}{})", word(random, OPENINGS), pattern(random, depth - 1)),
    }
}

fn class(random: &mut Random) -> String {
    let mut text = random.pick(&["[", "[", "[^"]).to_owned();
    for _ in 0..1 + random.below(3) {
        text += if random.one_in(3) { random.pick(CHARACTERS) } else { word(random, MEMBERS) };
    }
    text + "]"
}
