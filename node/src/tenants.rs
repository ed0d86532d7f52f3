//! Who may do what, and limits of tenants.

pub(crate) mod blocked_queries;
mod by_tenant;
pub mod certificate;
pub mod cpu_quota;
pub mod fair_budget;
pub mod hashrings_file;
pub(crate) mod identity;
pub(crate) mod issuers;
pub(crate) mod label_policy;
pub mod limits;
pub mod limits_file;
pub mod otlp_file;
pub(crate) mod pair_settings;
pub mod query_limits;
pub mod quota;
pub(crate) mod relabel_file;
pub(crate) mod retention;
pub(crate) mod roles;
pub mod rule_files;
pub(crate) mod rule_limits;
pub(crate) mod source_tenants;
pub(crate) mod stored_group;
pub mod users;
pub mod web_config;
