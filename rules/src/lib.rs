//! Recording and alerting rules with the formats and the meaning of Prometheus. No I/O, no clock.
//!
//! [`read_file`] makes [`Group`]s of a text. A [`RuleState`] evaluates one rule again and again
//! over a [`Source`], and has its alerts. [`unit_tests`] runs promtool's test files.

mod alerts;
mod evaluation;
mod file;
mod fixed_labels;
mod group;
mod implied;
mod metricsql;
mod sample;
mod sources;
mod spec;
mod template;
pub mod unit_tests;
pub mod yaml;

pub use alerts::{
    ALERTS, ALERTS_FOR_STATE, ALERTS_KEPT_SINCE, Alert, AlertState, HELD_MS_MAX, SavedAlert,
};
pub use evaluation::{Environment, RuleState, Source, Takeover, TemplateFailures, remove_metric};
pub use file::{
    FileGroup, RuleError, UnknownKeys, duplicates, read_file, read_file_leniently, read_group,
};
pub use group::{Alerting, Group, Rule};
pub use sample::{Answer, Missing, Sample, Value};
pub use spec::GroupSpec;
pub use template::{Template, function_names};
