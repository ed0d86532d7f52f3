//! Codes for the facts that have to travel inside a text, because a released type or the StoreAPI
//! has no field for them. This is the only place that reads our own messages. See ADR 0054.

use std::fmt::Display;

/// A text ends with the name of its code in parentheses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    /// A replica has sent all that damage has left of its data.
    DamagedData,
    /// Another cluster has only downsampled data for some of the time.
    OnlyDownsampled,
    /// A deletion does not reach an endpoint.
    NotDeleted,
    /// A part of a query has series that may belong together with those of another part.
    SeriesMayMerge,
    TenantDeleted,
    MaxTenants,
    SizeBytesLimit,
    SeriesLimit,
    SamplesLimit,
}

impl Code {
    /// Other nodes and the labels of metrics rely on these names.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Code::DamagedData => "damaged_data",
            Code::OnlyDownsampled => "only_downsampled",
            Code::NotDeleted => "not_deleted",
            Code::SeriesMayMerge => "series_may_merge",
            Code::TenantDeleted => "tenant_deleted",
            Code::MaxTenants => "max_tenants",
            Code::SizeBytesLimit => "size_bytes_limit",
            Code::SeriesLimit => "series_limit",
            Code::SamplesLimit => "samples_limit",
        }
    }

    pub(crate) fn tag(self, text: impl Display) -> String {
        format!("{text} ({})", self.name())
    }

    /// Only the end counts, because the rest may quote a user's input.
    pub(crate) fn is_in(self, text: &str) -> bool {
        let rest = text.strip_suffix(')').and_then(|rest| rest.strip_suffix(self.name()));
        rest.is_some_and(|rest| rest.ends_with(" (")) || self.is_in_old(text)
    }

    /// Version 0.5 sends these without a code.
    fn is_in_old(self, text: &str) -> bool {
        match self {
            Code::DamagedData => {
                text.ends_with(" frames of its journal are damaged")
                    || text == "a file in its directory head/chunks is damaged"
                    || text.starts_with("its block ") && text.contains(" is damaged: ")
            }
            Code::OnlyDownsampled => text.contains("raw samples may be gone for some of the time"),
            Code::NotDeleted => text.ends_with("They are not deleted, and queries still show them"),
            _ => false,
        }
    }
}

/// Whether another cluster warns of something that does not make its response wrong. Version 0.7
/// sends these too, so they have no code.
pub(crate) fn is_remark(warning: &str) -> bool {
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
        [Code::DamagedData, Code::MaxTenants, Code::SeriesLimit, Code::TenantDeleted];

    #[test]
    fn the_messages_of_older_nodes_have_their_codes() {
        for (code, text, expected) in [
            (Code::DamagedData, "2 frames of its journal are damaged", true),
            (Code::DamagedData, "a file in its directory head/chunks is damaged", true),
            (Code::DamagedData, "its block 01J is damaged: bad index", true),
            (Code::DamagedData, "its disk may be old: the marker in the bucket is damaged", false),
            (Code::MaxTenants, "it has series of 3 tenants already (max_tenants)", true),
            (Code::OnlyDownsampled, "warns: raw samples may be gone for some of the time: x", true),
            (Code::NotDeleted, "too. They are not deleted, and queries still show them", true),
            (Code::SeriesLimit, "too many (head_series_limit)", false),
        ] {
            assert_eq!(code.is_in(text), expected, "{text}");
        }
    }

    proptest! {
        #[test]
        fn only_the_last_code_counts_whatever_the_words(
            text in ".*", quoted in select(&SOME), own in select(&SOME), asked in select(&SOME),
        ) {
            prop_assert_eq!(asked.is_in(&own.tag(quoted.tag(text))), asked == own);
        }
    }
}
