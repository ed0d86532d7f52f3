//! The choices of the translation: those of the section `otlp` in `prometheus.yml`.

use std::collections::BTreeSet;

/// How one tenant's metrics become series. The defaults are those of Prometheus.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `translation_strategy`.
    pub strategy: Strategy,
    /// The resource attributes that become labels of every series.
    pub promotion: Promotion,
    /// Whether `target_info` also has the attributes that `job` and `instance` are made of.
    pub keep_identifying_resource_attributes: bool,
    /// Whether histograms with explicit bounds become native ones with custom buckets.
    pub convert_histograms_to_nhcb: bool,
    /// Whether name, version, schema and attributes of the scope become labels.
    pub promote_scope_metadata: bool,
    /// Whether a label name that begins with one underscore gets `key` before it.
    pub label_name_underscore_sanitization: bool,
    /// Whether underscores that follow each other in a label name all stay.
    pub label_name_preserve_multiple_underscores: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            strategy: Strategy::UnderscoreEscapingWithSuffixes,
            promotion: Promotion::Only(BTreeSet::new()),
            keep_identifying_resource_attributes: false,
            convert_histograms_to_nhcb: false,
            promote_scope_metadata: false,
            label_name_underscore_sanitization: true,
            label_name_preserve_multiple_underscores: true,
        }
    }
}

/// How names change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// `http_server_duration_seconds`.
    UnderscoreEscapingWithSuffixes,
    /// `http_server_duration`.
    UnderscoreEscapingWithoutSuffixes,
    /// `http.server.duration_seconds`.
    NoUtf8EscapingWithSuffixes,
    /// `http.server.duration`.
    NoTranslation,
}

impl Strategy {
    pub const ALL: [Strategy; 4] = [
        Strategy::UnderscoreEscapingWithSuffixes,
        Strategy::UnderscoreEscapingWithoutSuffixes,
        Strategy::NoUtf8EscapingWithSuffixes,
        Strategy::NoTranslation,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Strategy::UnderscoreEscapingWithSuffixes => "UnderscoreEscapingWithSuffixes",
            Strategy::UnderscoreEscapingWithoutSuffixes => "UnderscoreEscapingWithoutSuffixes",
            Strategy::NoUtf8EscapingWithSuffixes => "NoUTF8EscapingWithSuffixes",
            Strategy::NoTranslation => "NoTranslation",
        }
    }

    pub(crate) fn escapes(self) -> bool {
        use Strategy::*;
        matches!(self, UnderscoreEscapingWithSuffixes | UnderscoreEscapingWithoutSuffixes)
    }

    pub(crate) fn adds_suffixes(self) -> bool {
        use Strategy::*;
        matches!(self, UnderscoreEscapingWithSuffixes | NoUtf8EscapingWithSuffixes)
    }
}

/// A choice of resource attributes, by their keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Promotion {
    /// `promote_resource_attributes`.
    Only(BTreeSet<String>),
    /// `promote_all_resource_attributes`, with `ignore_resource_attributes`.
    AllBut(BTreeSet<String>),
}

impl Promotion {
    pub(crate) fn takes(&self, key: &[u8]) -> bool {
        match self {
            Promotion::Only(keys) => has(keys, key),
            Promotion::AllBut(keys) => !has(keys, key),
        }
    }
}

fn has(keys: &BTreeSet<String>, key: &[u8]) -> bool {
    !keys.is_empty() && str::from_utf8(key).is_ok_and(|key| keys.contains(key))
}
