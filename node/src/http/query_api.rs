//! Prometheus' HTTP API for queries, with Thanos' parameters and granary's `tenant`.

use std::sync::Arc;

use actix_web::web;

use crate::read::Querier;
pub use crate::read::QueryParts;

mod answer;
mod evaluate;
mod form;
mod labels;
mod language;
mod params;
mod reply;
mod request;
mod status;

/// The API, shared by all workers of the HTTP port.
pub struct QueryApi {
    querier: Arc<Querier>,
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

/// Mounts `/api/v1`, and a 404 for all other paths: mount other services before. Needs a
/// `web::Data<QueryApi>`.
pub fn configure(config: &mut web::ServiceConfig) {
    let scope = web::scope("/api/v1")
        .service(form("/query").route(web::route().to(evaluate::instant)))
        .service(form("/query_range").route(web::route().to(evaluate::range)))
        .service(form("/series").route(web::route().to(labels::series)))
        .service(form("/labels").route(web::route().to(labels::names)))
        .route("/label/{name}/values", web::get().to(labels::values))
        .route("/metadata", web::get().to(labels::metadata))
        .service(form("/query_exemplars").route(web::route().to(language::exemplars)))
        .service(form("/format_query").route(web::route().to(language::format)))
        .service(form("/parse_query").route(web::route().to(language::tree)))
        .route("/rules", web::get().to(status::no_rules))
        .route("/alerts", web::get().to(status::no_alerts))
        .route("/targets", web::get().to(status::no_targets))
        .route("/targets/metadata", web::get().to(status::no_target_metadata))
        .route("/scrape_pools", web::get().to(status::no_scrape_pools))
        .route("/alertmanagers", web::get().to(status::no_alertmanagers))
        .route("/stores", web::get().to(status::stores))
        .route("/status/buildinfo", web::get().to(status::build_info))
        .route("/status/runtimeinfo", web::get().to(status::runtime_info))
        .route("/status/walreplay", web::get().to(status::replayed))
        .route("/status/flags", web::get().to(status::flags))
        .default_service(web::route().to(status::not_found));
    config.service(scope).default_service(web::route().to(status::not_found));
}

/// A resource that takes GET and POST.
fn form(path: &str) -> actix_web::Resource {
    use actix_web::guard;
    web::resource(path).guard(guard::Any(guard::Get()).or(guard::Post()))
}

#[cfg(test)]
mod tests;
