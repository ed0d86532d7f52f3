//! The variables of the environment that concern buckets.

use std::collections::BTreeMap;

const PREFIXES: [&str; 6] =
    ["AWS_", "AZURE_", "GOOGLE_", "HOME", "IDENTITY_ENDPOINT", "STORAGE_EMULATOR_HOST"];

/// Empty ones count as missing.
#[derive(Clone, Default)]
pub(super) struct Variables(BTreeMap<String, String>);

impl Variables {
    pub(super) fn of_process() -> Variables {
        let all = std::env::vars_os();
        Variables::of(all.filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        }))
    }

    pub(super) fn of(all: impl Iterator<Item = (String, String)>) -> Variables {
        let ours = all.filter(|(name, _)| PREFIXES.iter().any(|prefix| name.starts_with(prefix)));
        // A secret that `echo` wrote ends in a line break.
        let trimmed = ours.map(|(name, value)| (name, value.trim().to_owned()));
        Variables(trimmed.filter(|(_, value)| !value.is_empty()).collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(super) fn beginning_with(&self, prefix: &str) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter().filter(move |(name, _)| name.starts_with(prefix))
    }
}
