//! A group as its author wrote it.

use std::collections::BTreeMap;

use proto::record::{MetadataEntry, MetricType};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_saphyr::Spanned;

use crate::file::UnknownKeys;
use crate::yaml::{by_name, or_default, without_empty_items};

pub(crate) type Unknown = BTreeMap<String, IgnoredAny>;

/// A group with its texts unchanged: tools compare them with those that they sent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupSpec {
    #[serde(deserialize_with = "or_default")]
    pub(crate) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) interval: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) query_offset: Option<String>,
    /// Mimir's former name of `query_offset`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) evaluation_delay: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) limit: Option<i64>,
    /// Of Mimir.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) align_evaluation_time_on_interval: Option<bool>,
    /// Of Thanos. No rule here records or resolves anything from a partial answer.
    #[serde(skip_serializing)]
    pub(crate) partial_response_strategy: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "or_default")]
    pub(crate) source_tenants: Vec<String>,
    /// The user who has sent a group with `source_tenants`. Only the stored form has it.
    #[serde(rename = "granary_author", skip_serializing_if = "Option::is_none")]
    pub(crate) author: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "by_name")]
    pub(crate) labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "without_empty_items")]
    pub(crate) rules: Vec<Spanned<RuleSpec>>,
    #[serde(flatten, skip_serializing)]
    pub(crate) unknown: Unknown,
}

pub(crate) const GROUP_KEYS: [&str; 7] =
    ["name", "interval", "query_offset", "limit", "source_tenants", "labels", "rules"];

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RuleSpec {
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_default")]
    pub record: String,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_default")]
    pub alert: String,
    #[serde(deserialize_with = "or_default")]
    pub expr: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub r#for: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_firing_for: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "by_name")]
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "by_name")]
    pub annotations: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<MetadataSpec>,
    #[serde(flatten, skip_serializing)]
    pub unknown: Unknown,
}

pub(crate) const RULE_KEYS: [&str; 8] =
    ["record", "alert", "expr", "for", "keep_firing_for", "labels", "annotations", "metadata"];

/// What a recording rule says about its metric.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MetadataSpec {
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_default")]
    r#type: String,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_default")]
    help: String,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_default")]
    unit: String,
    #[serde(flatten, skip_serializing)]
    unknown: Unknown,
}

impl RuleSpec {
    pub(crate) fn check_metadata(&self, unknown: UnknownKeys) -> Result<(), String> {
        let Some(metadata) = &self.metadata else { return Ok(()) };
        if unknown == UnknownKeys::Refused {
            check_keys(&metadata.unknown, &["type", "help", "unit"])?;
        }
        if self.record.is_empty() {
            return Err("only a recording rule may have metadata".to_owned());
        }
        metadata.metric_type().map(drop)
    }
}

impl MetadataSpec {
    /// The Operator also takes capitals, as in `GaugeHistogram`.
    fn metric_type(&self) -> Result<MetricType, String> {
        let name = if self.r#type.is_empty() { "unknown" } else { &self.r#type };
        let all = [0, 1, 2, 3, 4, 5, 6, 7].map(MetricType::from_number);
        all.into_iter().find(|it| it.as_str().eq_ignore_ascii_case(name)).ok_or_else(|| {
            let known = all.map(MetricType::as_str).join(", ");
            format!("metadata has the type {name:?}; known are {known}")
        })
    }
}

impl GroupSpec {
    /// The tenants that the group reads instead of its own. In a name, `*` stands for any text.
    pub fn source_tenants(&self) -> &[String] {
        &self.source_tenants
    }

    /// Whether it is evaluated at the multiples of its interval.
    pub fn is_aligned(&self) -> bool {
        self.align_evaluation_time_on_interval == Some(true)
    }

    /// The user whose rights it needs to read them.
    pub fn author(&self) -> Option<&str> {
        self.author.as_deref()
    }

    /// See [`GroupSpec::author`].
    pub fn set_author(&mut self, author: Option<String>) {
        self.author = author;
    }

    pub fn metadata(&self) -> impl Iterator<Item = MetadataEntry> {
        self.rules.iter().filter_map(|rule| {
            let metadata = rule.value.metadata.as_ref()?;
            Some(MetadataEntry {
                family: rule.value.record.clone(),
                metric_type: metadata.metric_type().ok()?,
                help: metadata.help.clone(),
                unit: metadata.unit.clone(),
            })
        })
    }

    /// Charts render unset durations as "", which the Operator leaves out.
    pub(crate) fn remove_empty_durations(&mut self) {
        let of_rules = self.rules.iter_mut().map(|rule| &mut rule.value);
        let of_rules = of_rules.flat_map(|rule| [&mut rule.r#for, &mut rule.keep_firing_for]);
        for duration in of_rules.chain([&mut self.interval, &mut self.query_offset]) {
            duration.take_if(|text| text.is_empty());
        }
    }

    /// The form in which it is stored.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("all keys are texts")
    }

    /// Reads what [`GroupSpec::to_json`] wrote.
    pub fn from_json(text: &str) -> Result<GroupSpec, String> {
        serde_json::from_str(text).map_err(|error| error.to_string())
    }
}

/// Names the first unknown key, and the known one that is most like it.
pub(crate) fn check_keys(unknown: &Unknown, known: &[&str]) -> Result<(), String> {
    let Some(key) = unknown.keys().next() else { return Ok(()) };
    let start: String = key.chars().take(64).collect();
    let distances = known.iter().map(|other| (strsim::damerau_levenshtein(&start, other), other));
    Err(match distances.min().filter(|(distance, _)| *distance <= 2) {
        Some((_, near)) => format!("the key {start:?} is unknown; did you mean {near}?"),
        None => format!("the key {start:?} is unknown; known are {}", known.join(", ")),
    })
}
