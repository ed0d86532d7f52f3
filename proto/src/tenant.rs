//! Tenant names, which are checked where they enter a node.

use std::fmt;
use std::sync::Arc;

/// Longest tenant name in bytes.
pub(crate) const TENANT_NAME_BYTES_MAX: usize = 150;

/// Name of a tenant: 1 to 150 bytes of `A-Z a-z 0-9 ! - _ . * ' ( ) : @ + ~`, not `.` or `..`. The
/// set is safe in paths, headers and label values. It lacks `|`, which separates names in a header.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TenantName(Arc<str>);

/// Why a text is not a valid tenant name.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum TenantNameError {
    #[error("the tenant name is empty")]
    Empty,
    /// Longer than [`TENANT_NAME_BYTES_MAX`].
    #[error("the tenant name has {0} bytes; at most 150 are allowed")]
    TooLong(usize),
    #[error(
        "the tenant name {0:?} has the character {1:?}; allowed are A-Z a-z 0-9 ! - _ . * ' ( ) : @ + ~"
    )]
    BadCharacter(String, char),
    /// `.` or `..`.
    #[error("the tenant name may not be {0:?}")]
    Dots(String),
    /// It is valid, but its author means something else.
    #[error("the tenant name {0:?} {1}; write the exact name of one tenant")]
    NotLiteral(String, &'static str),
}

impl TenantName {
    pub fn new(name: &str) -> Result<TenantName, TenantNameError> {
        if name.is_empty() {
            return Err(TenantNameError::Empty);
        }
        if name.len() > TENANT_NAME_BYTES_MAX {
            return Err(TenantNameError::TooLong(name.len()));
        }
        if let Some(bad) = name.chars().find(|character| !is_allowed(*character)) {
            return Err(TenantNameError::BadCharacter(name.to_owned(), bad));
        }
        if name == "." || name == ".." {
            return Err(TenantNameError::Dots(name.to_owned()));
        }
        Ok(TenantName(Arc::from(name)))
    }

    /// Checks the name of a tenant in the settings of rules. Rules in a tenant that nobody writes
    /// to never fire, so a valid name is refused too if it looks like a pattern or is quoted.
    pub fn literal(name: &str) -> Result<TenantName, TenantNameError> {
        let is_between = |first, last| name.starts_with(first) && name.ends_with(last);
        let why = if name.contains(['*', '?', '[', '|']) {
            "is a pattern"
        } else if name.contains(".+") || is_between('(', ')') {
            "is a regular expression"
        } else if name.starts_with('!') {
            "is a negation"
        } else if name.starts_with('\'') {
            "is in quotes"
        } else {
            return TenantName::new(name);
        };
        Err(TenantNameError::NotLiteral(name.to_owned(), why))
    }

    /// The tenant that an external label of a block names. Others allow more characters there: `/`
    /// becomes `:`, and any other byte that a name may not have `~` and two hexadecimal digits.
    ///
    /// # Errors
    /// The name is empty, too long, or only dots.
    pub fn of_label(value: &str) -> Result<TenantName, TenantNameError> {
        let mut name = String::with_capacity(value.len());
        for byte in value.bytes() {
            match char::from(byte) {
                '/' => name.push(':'),
                character if is_allowed(character) => name.push(character),
                _ => name.push_str(&format!("~{byte:02X}")),
            }
        }
        TenantName::new(&name)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

fn is_allowed(character: char) -> bool {
    character.is_ascii_alphanumeric() || "!-_.*'():@+~".contains(character)
}

impl Default for TenantName {
    /// The tenant of writes that name none, as in Thanos.
    fn default() -> TenantName {
        TenantName(Arc::from("default-tenant"))
    }
}

impl fmt::Display for TenantName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for TenantName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_could_leave_a_path_are_refused() {
        assert!(TenantName::new("team-a_1.prod").is_ok());
        assert_eq!(TenantName::new(""), Err(TenantNameError::Empty));
        assert!(matches!(TenantName::new(".."), Err(TenantNameError::Dots(_))));
        assert!(matches!(TenantName::new("a/b"), Err(TenantNameError::BadCharacter(_, '/'))));
        assert_eq!(TenantName::new(&"x".repeat(151)), Err(TenantNameError::TooLong(151)));
    }

    #[test]
    fn a_literal_name_is_no_pattern() {
        for name in ["*", "team-*", ".*", "team-.+", "team-?", "a|b", "(a)", "!a", "'a'"] {
            let found = TenantName::literal(name);
            assert!(matches!(found, Err(TenantNameError::NotLiteral(..))), "{name}");
        }
        for name in ["a.b", "a+b@example.org", "shop(eu)", "o'neil", "~C3~B6", "a/b", ""] {
            assert_eq!(TenantName::literal(name), TenantName::new(name));
        }
    }

    #[test]
    fn names_from_thanos_are_taken_or_escaped() {
        for name in ["team:prod", "a+b@example.org", "0:1"] {
            assert_eq!(TenantName::new(name).unwrap().as_str(), name);
            assert_eq!(TenantName::of_label(name), TenantName::new(name));
        }
        assert!(matches!(TenantName::new("a|b"), Err(TenantNameError::BadCharacter(_, '|'))));
        for (value, name) in
            [("monitoring/eu", "monitoring:eu"), ("a|b c", "a~7Cb~20c"), ("kö", "k~C3~B6")]
        {
            assert_eq!(TenantName::of_label(value).unwrap().as_str(), name);
        }
        assert_eq!(TenantName::of_label(&" ".repeat(51)), Err(TenantNameError::TooLong(153)));
    }
}
