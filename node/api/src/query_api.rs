//! Prometheus' HTTP API for queries, with Thanos' parameters and granary's `tenant`.

use std::sync::Arc;

use actix_web::web;
use env::server::endpoints::unrouted;
pub use params::times::parse_time_ms;
use read::Querier;
pub use read::QueryParts;

mod answer;
pub mod backfill;
mod cardinality;
pub mod deletion;
mod evaluate;
mod exemplars;
mod features;
mod federate;
mod form;
mod labels;
mod language;
mod metric_reads;
mod mimir_cardinality;
mod multipart;
mod params;
pub mod remote_read;
mod reply;
mod request;
pub mod rules;
pub mod rules_config;
pub mod status;
pub mod usage;

/// The API, shared by all workers of the HTTP port.
pub struct QueryApi {
    pub(super) querier: Arc<Querier>,
}

impl QueryApi {
    /// An API with a querier of its own.
    pub fn new(parts: QueryParts) -> QueryApi {
        QueryApi::over(Arc::new(Querier::new(parts)))
    }

    /// An API that shares the slots of tenants with the other users of `querier`.
    pub fn over(querier: Arc<Querier>) -> QueryApi {
        QueryApi { querier }
    }

    fn parts(&self) -> &QueryParts {
        &self.querier.parts
    }
}

/// Mounts `/api/v1`, `/federate`, and a 404 or 405 for all other requests: mount other services
/// before. Needs a `web::Data<QueryApi>`.
pub fn configure(config: &mut web::ServiceConfig) {
    use mimir_cardinality::{active, names, values};

    configure_evaluation(config);
    let scope = web::scope("/api/v1")
        .service(web::resource("/series").get(labels::series).post(labels::series))
        .service(web::resource("/labels").get(labels::names).post(labels::names))
        .service(web::resource("/label/{name}/values").get(labels::values).post(labels::values))
        .route("/metadata", web::get().to(labels::metadata))
        .service(web::resource("/query_exemplars").get(exemplars::query).post(exemplars::query))
        .service(web::resource("/format_query").get(language::format).post(language::format))
        .service(web::resource("/parse_query").get(language::tree).post(language::tree))
        .service(web::resource("/cardinality/label_names").get(names).post(names))
        .service(web::resource("/cardinality/label_values").get(values).post(values))
        .service(web::resource("/cardinality/active_series").get(active).post(active))
        .route("/read", web::post().to(remote_read::read))
        .route("/rules", web::get().to(rules::groups))
        .route("/alerts", web::get().to(rules::alerts))
        .route("/targets", web::get().to(status::no_targets))
        .route("/targets/metadata", web::get().to(status::no_target_metadata))
        .route("/scrape_pools", web::get().to(status::no_scrape_pools))
        .route("/alertmanagers", web::get().to(rules::alertmanagers))
        .route("/features", web::get().to(features::show))
        .route("/stores", web::get().to(status::stores))
        .route("/status/buildinfo", web::get().to(status::build_info))
        .route("/status/runtimeinfo", web::get().to(status::runtime_info))
        .route("/status/walreplay", web::get().to(status::replayed))
        .route("/status/tsdb", web::get().to(cardinality::tsdb))
        .route("/status/metric_names_stats", web::get().to(metric_reads::show))
        .route("/status/usage", web::get().to(usage::show))
        .route("/status/config", web::get().to(status::config))
        .route("/status/flags", web::get().to(status::flags))
        .default_service(web::to(unrouted));
    config.route("/federate", web::get().to(federate::federate));
    config.service(scope).default_service(web::to(unrouted));
}

/// The most frequent routes of [`configure`]. Mount them first too: routes are tried in order, and
/// each one with a parameter costs a regular expression.
pub fn configure_evaluation(config: &mut web::ServiceConfig) {
    config
        .service(web::resource("/api/v1/query").get(evaluate::instant).post(evaluate::instant))
        .service(web::resource("/api/v1/query_range").get(evaluate::range).post(evaluate::range));
}

#[cfg(test)]
mod tests;
