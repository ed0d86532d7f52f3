//! Codes for the facts that reach other processes inside a text, because the StoreAPI and the
//! messages that 0.7.0 reads have no field for them. Only code that receives such a text looks for
//! its code. See ADR 0054.

use std::fmt::Display;

/// A text ends with the name of its code in parentheses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// A replica has sent all that damage has left of its data.
    DamagedData,
    /// Another cluster has only downsampled data for some of the time.
    OnlyDownsampled,
    /// A deletion does not reach an endpoint.
    NotDeleted,
    MaxTenants,
}

impl Code {
    fn name(self) -> &'static str {
        match self {
            Code::DamagedData => "damaged_data",
            Code::OnlyDownsampled => "only_downsampled",
            Code::NotDeleted => "not_deleted",
            Code::MaxTenants => "max_tenants",
        }
    }

    pub fn tag(self, text: impl Display) -> String {
        format!("{text} ({})", self.name())
    }

    /// Only the end counts, because the rest may quote a user's input.
    pub fn is_in(self, text: &str) -> bool {
        let rest = text.strip_suffix(')').and_then(|rest| rest.strip_suffix(self.name()));
        rest.is_some_and(|rest| rest.ends_with(" ("))
    }
}

/// Whether another cluster warns of something that does not make its response wrong. Version 0.7
/// sends these too, so they have no code.
pub fn is_remark(warning: &str) -> bool {
    [
        "older samples are hidden: the retention",
        "older samples are missing: the retention",
        "series may be split or count twice: ",
        "tenants of which you may read only some series are left out: ",
        "shards are merged as if they were an HA pair, and their values agree: ",
    ]
    .iter()
    .any(|start| warning.starts_with(start))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    const SOME: [Code; 4] =
        [Code::DamagedData, Code::MaxTenants, Code::NotDeleted, Code::OnlyDownsampled];

    proptest! {
        #[test]
        fn only_the_last_code_counts_whatever_the_words(
            text in ".*", quoted in select(&SOME), own in select(&SOME), asked in select(&SOME),
        ) {
            prop_assert_eq!(asked.is_in(&own.tag(quoted.tag(text))), asked == own);
        }
    }
}
