//! Who may do what, and limits of tenants.

pub mod blocked_queries;
mod by_tenant;
pub mod certificate;
pub mod fair_budget;
pub mod hashrings_file;
pub mod identity;
pub mod issuers;
pub mod label_policy;
pub mod limits;
pub mod limits_file;
pub mod otlp_file;
pub mod pair_settings;
pub mod query_limits;
pub mod quota;
pub mod relabel;
pub mod relabel_file;
pub mod retention;
pub mod roles;
pub mod rule_files;
pub mod rule_limits;
pub mod source_tenants;
pub mod stored_group;
pub mod users;
pub mod web_config;
