//! `features`: what granary supports, in Prometheus' categories and names.

use std::collections::{BTreeMap, BTreeSet};

use actix_web::HttpResponse;
use query::functions::FUNCTIONS;
use query::syntax::{AggregateOp, BinaryOp};

use super::reply::{found, respond};

/// Each category with the features that granary has, and those that it lacks.
const LISTED: [(&str, &str, &str); 6] = [
    (
        "api",
        "exclude_alerts label_values_match otlp_write_receiver query_stats query_warnings \
         remote_write_receiver time_range_labels time_range_series",
        "metadata_default_time_range query_cost search",
    ),
    ("otlp_receiver", "native_delta_ingestion", "delta_conversion"),
    (
        "promql",
        "anchored at_modifier bool by duration_expr fill fill_left fill_right group_left \
         group_right ignoring negative_offset offset on per_query_lookback_delta smoothed \
         subqueries unquoted_utf8_names without",
        "delayed_name_removal per_step_stats type_and_unit_labels",
    ),
    ("promql_operators", "!~ =~ @", ""),
    (
        "rules",
        "keep_firing_for query_offset recording_rule_metadata",
        "auto_recording_metadata concurrent_rule_eval type_and_unit_labels",
    ),
    ("tsdb", "exemplar_storage native_histograms", "histograms_st_encoding st_storage"),
];

pub(super) async fn show() -> HttpResponse {
    let mut all: BTreeMap<&str, BTreeMap<&str, bool>> = BTreeMap::new();
    let mut add = |category, has, names: &mut dyn Iterator<Item = &'static str>| {
        all.entry(category).or_default().extend(names.map(|name| (name, has)));
    };
    for (category, present, lacking) in LISTED {
        add(category, true, &mut present.split_whitespace());
        add(category, false, &mut lacking.split_whitespace());
    }
    add("promql_functions", true, &mut FUNCTIONS.iter().map(|function| function.name));
    add("promql_operators", true, &mut BinaryOp::NAMES.iter().map(|(name, _)| *name));
    add("promql_operators", true, &mut AggregateOp::NAMES.iter().map(|(name, _)| *name));
    add("templating_functions", true, &mut rules::function_names());
    respond(found(&all, BTreeSet::new()))
}
