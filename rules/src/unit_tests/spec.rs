//! A test file as it is written.

use std::collections::BTreeMap;

use serde::de::Error;
use serde::{Deserialize, Deserializer};

use crate::group::duration;
use crate::yaml::{by_name, or_default};

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TestFile {
    /// Patterns of the rule files, from the directory of this file.
    #[serde(deserialize_with = "or_default")]
    pub rule_files: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    pub tests: Vec<Test>,
    pub(super) evaluation_interval: Millis,
    #[serde(deserialize_with = "or_default")]
    pub(super) group_eval_order: Vec<String>,
    pub(super) fuzzy_compare: bool,
}

/// Series, and what is expected of them.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Test {
    /// Its name, or "".
    #[serde(deserialize_with = "or_default")]
    pub name: String,
    /// The time of its first samples: Unix seconds, or RFC 3339.
    pub start_timestamp: Option<String>,
    pub(super) interval: Millis,
    #[serde(deserialize_with = "or_default")]
    pub(super) input_series: Vec<Series>,
    #[serde(deserialize_with = "or_default")]
    pub(super) alert_rule_test: Vec<AlertCase>,
    #[serde(deserialize_with = "or_default")]
    pub(super) promql_expr_test: Vec<QueryCase>,
    #[serde(deserialize_with = "by_name")]
    pub(super) external_labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default")]
    pub(super) external_url: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Series {
    pub series: String,
    #[serde(deserialize_with = "or_default")]
    pub values: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct AlertCase {
    pub eval_time: Millis,
    pub alertname: String,
    #[serde(deserialize_with = "or_default")]
    pub exp_alerts: Vec<Option<ExpectedAlert>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ExpectedAlert {
    #[serde(deserialize_with = "by_name")]
    pub exp_labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "by_name")]
    pub exp_annotations: BTreeMap<String, String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct QueryCase {
    pub expr: String,
    pub eval_time: Millis,
    #[serde(deserialize_with = "or_default")]
    pub exp_samples: Vec<ExpectedSample>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ExpectedSample {
    #[serde(deserialize_with = "or_default")]
    pub labels: String,
    pub value: Option<String>,
    #[serde(deserialize_with = "or_default")]
    pub histogram: String,
}

/// A duration; 0 if it is not given.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Millis(pub i64);

impl Millis {
    pub fn or(self, default_ms: i64) -> i64 {
        if self.0 > 0 { self.0 } else { default_ms }
    }
}

impl<'de> Deserialize<'de> for Millis {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Millis, D::Error> {
        let text = Option::<String>::deserialize(deserializer)?;
        duration("a time", text.as_ref()).map(Millis).map_err(D::Error::custom)
    }
}
