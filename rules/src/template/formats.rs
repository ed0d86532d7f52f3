//! Numbers, hosts and words as the templates of Prometheus write them.

use std::net::IpAddr;

use proto::FloatHistogram;

/// Go's `%.4g`.
fn four_digits(value: f64) -> String {
    if !value.is_finite() || value == 0.0 {
        return query::go_float(value);
    }
    let scientific = format!("{value:.3e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or_default();
    match exponent.parse().unwrap_or(0) {
        -4..4 => query::go_float(scientific.parse().unwrap_or(value)),
        exponent => {
            format!("{}e{exponent:+03}", digits.trim_end_matches('0').trim_end_matches('.'))
        }
    }
}

/// Applies `step` and takes the next prefix, until the value `fits`.
fn scaled(mut value: f64, prefixes: &str, step: fn(f64) -> f64, fits: fn(f64) -> bool) -> String {
    let mut prefix = "";
    for next in prefixes.split(' ') {
        if fits(value.abs()) || value == 0.0 || !value.is_finite() {
            break;
        }
        prefix = next;
        value = step(value);
    }
    four_digits(value) + prefix
}

pub(super) fn with_prefix(value: f64) -> String {
    match value.abs() >= 1.0 {
        true => scaled(value, "k M G T P E Z Y", |v| v / 1000.0, |size| size < 1000.0),
        false => scaled(value, "m u n p f a z y", |v| v * 1000.0, |size| size >= 1.0),
    }
}

pub(super) fn with_binary_prefix(value: f64) -> String {
    scaled(value, "ki Mi Gi Ti Pi Ei Zi Yi", |v| v / 1024.0, |size| size < 1024.0)
}

pub(super) fn percent(ratio: f64) -> String {
    four_digits(ratio * 100.0) + "%"
}

pub(super) fn duration(seconds: f64) -> String {
    if !seconds.is_finite() {
        return four_digits(seconds);
    }
    let whole = seconds.abs() as i64;
    if whole < 60 {
        return with_prefix(seconds) + "s";
    }
    let parts = [(whole / 86_400, 'd'), (whole / 3600 % 24, 'h'), (whole / 60 % 60, 'm')];
    let parts = parts.into_iter().skip_while(|(count, _)| *count == 0);
    let parts: String = parts.map(|(count, unit)| format!("{count}{unit} ")).collect();
    format!("{}{parts}{}s", if seconds < 0.0 { "-" } else { "" }, whole % 60)
}

pub(crate) fn histogram_text(histogram: &FloatHistogram) -> String {
    let number = query::go_general;
    let mut text = format!("{{count:{}, sum:{}", number(histogram.count), number(histogram.sum));
    for bucket in histogram.all_buckets().filter(|bucket| bucket.count != 0.0) {
        let open = if bucket.lower_inclusive { '[' } else { '(' };
        let close = if bucket.upper_inclusive { ']' } else { ')' };
        let [lower, upper, count] = [bucket.lower, bucket.upper, bucket.count].map(number);
        text += &format!(", {open}{lower},{upper}{close}:{count}");
    }
    text + "}"
}

/// Go maps each character to one, so `ß` stays.
pub(super) fn upper(text: &str) -> String {
    let one = text.chars().map(|own| match own.to_uppercase() {
        mut upper if upper.len() == 1 => upper.next().unwrap_or(own),
        _ => own,
    });
    one.collect()
}

/// Each word with a capital letter. A dot, colon or apostrophe does not end a word.
pub(super) fn title(text: &str) -> String {
    let mut out = String::new();
    let mut is_in_word = false;
    let mut follows_mark = false;
    for character in text.chars() {
        let is_letter = character.is_lowercase() || character.is_uppercase();
        let is_mark = ['.', ':', '\'', '’'].contains(&character);
        match is_letter && !is_in_word {
            true => out.extend(character.to_uppercase()),
            false => out.push(character),
        }
        let goes_on = character.is_numeric() || character == '_' || is_mark && !follows_mark;
        is_in_word = is_letter || is_in_word && goes_on;
        follows_mark = is_mark;
    }
    out
}

pub(super) fn link(expr: &str, tab: u8) -> String {
    format!("/graph?g0.expr={}&g0.tab={tab}", gotmpl::url_encode(expr))
}

pub(super) fn path_of(url: &str) -> &str {
    let rest = url.split(['?', '#']).next().unwrap_or_default();
    let Some((_, rest)) = rest.split_once("://") else { return rest };
    rest.find('/').map_or("", |at| &rest[at..])
}

/// Host and port, if the text has both.
fn split_address(address: &str) -> Option<(&str, &str)> {
    let (host, port) = address.rsplit_once(':')?;
    let in_brackets = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let host = in_brackets.or(Some(host).filter(|host| !host.contains(':')))?;
    (!host.contains(['[', ']']) && !port.contains(['[', ']'])).then_some((host, port))
}

pub(super) fn strip_port(address: &str) -> String {
    split_address(address).map_or(address, |(host, _)| host).to_owned()
}

pub(super) fn strip_domain(address: &str) -> String {
    let (host, port) = split_address(address).unwrap_or((address, ""));
    let name = host.split('.').next().unwrap_or_default();
    let without_zone = host.split('%').next().filter(|it| it.contains(':')).unwrap_or(host);
    match (without_zone.parse::<IpAddr>(), port) {
        (Ok(_), _) => address.to_owned(),
        (Err(_), "") => name.to_owned(),
        (Err(_), port) => format!("{name}:{port}"),
    }
}
