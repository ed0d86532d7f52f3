//! Reads values as operators write them. The text of an error follows the value in the message:
//! `"15x" has the unknown unit "x"`.

pub mod duration;
mod labels;
mod network;
pub mod size;
mod time;

pub use duration::{duration, duration_text};
pub(crate) use labels::label_text;
pub use labels::{label_name, labels};
pub use network::canonical_address;
pub use network::listen;
pub(crate) use network::{header_name, host_port, seeds};
pub(crate) use size::size_or_zero;
pub use size::{size, size_text};
pub use time::rfc3339_ms;
pub(crate) use time::time_bound;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster::state::NAME_BYTES_MAX;
use proto::TenantName;

pub type Reason = String;

/// Below this a float holds every whole number.
const FLOAT_EXACT_MAX: f64 = (1u64 << 53) as f64;

/// Digits, or a float that is a whole number: Helm writes ten million as `1e+07`.
pub(crate) fn whole_number(text: &str) -> Option<u64> {
    text.parse().ok().or_else(|| {
        let number: f64 = text.parse().ok()?;
        let is_whole = number.fract() == 0.0 && (0.0..FLOAT_EXACT_MAX).contains(&number);
        is_whole.then_some(number as u64)
    })
}

pub(crate) fn within<N>(text: &str, low: N, high: N) -> Result<N, Reason>
where
    N: TryFrom<u64> + PartialOrd + Display,
{
    let number = whole_number(text).and_then(|number| N::try_from(number).ok());
    let number = number.filter(|number| (&low..=&high).contains(&number));
    number.ok_or_else(|| format!("is no whole number from {low} to {high}"))
}

/// `true` or `false`, also as YAML 1.1 spells them.
pub fn switch(text: &str) -> Result<bool, Reason> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "1" | "yes" | "y" | "on" => Ok(true),
        "false" | "0" | "no" | "n" | "off" => Ok(false),
        _ => Err("is neither true nor false".to_owned()),
    }
}

/// A name of a node, a zone or a hashring: up to [`NAME_BYTES_MAX`] letters, digits, `-`, `_`, `.`.
pub fn name(text: &str) -> Result<String, Reason> {
    if text.is_empty() {
        return Err("is empty".to_owned());
    }
    name_or_empty(text)
}

/// Like [`name`], but may be empty.
pub fn name_or_empty(text: &str) -> Result<String, Reason> {
    if let Some(bad) = text.chars().find(|c| !c.is_ascii_alphanumeric() && !"-_.".contains(*c)) {
        return Err(format!("has the character {bad:?}; letters, digits, - _ and . are allowed"));
    }
    if text.len() > NAME_BYTES_MAX {
        return Err(format!("has {} bytes; at most {NAME_BYTES_MAX} are allowed", text.len()));
    }
    Ok(text.to_owned())
}

pub fn tenant(text: &str) -> Result<TenantName, Reason> {
    TenantName::literal(text).map_err(|error| format!("is no tenant: {error}"))
}

/// A path of a file or directory.
pub fn path(text: &str) -> Result<PathBuf, Reason> {
    match text.is_empty() {
        true => Err("is no path".to_owned()),
        false => Ok(PathBuf::from(text)),
    }
}

/// A path as it would be given; nothing if there is none.
pub(crate) fn path_text(path: &Path) -> Vec<String> {
    let text = path.display().to_string();
    if text.is_empty() { Vec::new() } else { vec![text] }
}

/// Any text with more than spaces.
pub(crate) fn not_empty(text: &str) -> Result<String, Reason> {
    match text.trim().is_empty() {
        true => Err("is empty".to_owned()),
        false => Ok(text.to_owned()),
    }
}

/// A duration that is not zero.
pub fn lasting(text: &str) -> Result<Duration, Reason> {
    match duration(text)? {
        Duration::ZERO => Err("must be greater than zero".to_owned()),
        duration => Ok(duration),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_whole_and_limited() {
        assert_eq!(within("50000000", 1, u64::MAX), Ok(50_000_000));
        assert_eq!((within("1", 1u32, 9), within("9", 1u32, 9)), (Ok(1), Ok(9)));
        for text in ["0", "10", "1e1", "1.5", "nan", "-1", "", "99999999999999999999"] {
            assert!(within(text, 1u32, 9).is_err(), "{text}");
        }
        assert_eq!(within("5e+07", 1, u64::MAX), Ok(50_000_000));
        assert!(lasting("0s").is_err());
    }

    #[test]
    fn switches_are_true_or_false() {
        assert_eq!((switch("true"), switch("False")), (Ok(true), Ok(false)));
        assert_eq!((switch("yes"), switch("off")), (Ok(true), Ok(false)));
        assert!(switch("maybe").is_err());
    }

    #[test]
    fn names_are_safe_in_paths_and_labels() {
        assert_eq!(name("granary-0.eu_1"), Ok("granary-0.eu_1".to_owned()));
        assert!(name("").is_err());
        assert!(name("a/b").is_err());
        assert!(name(&"x".repeat(NAME_BYTES_MAX + 1)).is_err());
        assert_eq!(name_or_empty(""), Ok(String::new()));
    }
}
