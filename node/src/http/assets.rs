//! The page: the built files of `ui/dist`, embedded in the binary. They load nothing from other
//! hosts.

use actix_web::http::header;
use actix_web::{HttpResponse, web};

/// The page may load scripts and styles only from this node.
const POLICY: &str = "default-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; \
                      base-uri 'none'; frame-ancestors 'self'; form-action 'self'";

const VIEWS: [&str; 8] =
    ["/graph", "/query", "/cluster", "/tenants", "/queries", "/cardinality", "/blocks", "/alerts"];

const INDEX: &[u8] = include_bytes!("../../../ui/dist/index.html");
const SCRIPT: &[u8] = include_bytes!("../../../ui/dist/app.js");
const STYLE: &[u8] = include_bytes!("../../../ui/dist/app.css");
const ICON: &[u8] = include_bytes!("../../../ui/dist/favicon.svg");

/// Mounts the page and its files.
pub fn configure(config: &mut web::ServiceConfig) {
    for path in VIEWS {
        config.route(path, web::get().to(|| async { file("text/html; charset=utf-8", INDEX) }));
    }
    config
        .route(
            "/assets/app.js",
            web::get().to(|| async { file("text/javascript; charset=utf-8", SCRIPT) }),
        )
        .route(
            "/assets/app.css",
            web::get().to(|| async { file("text/css; charset=utf-8", STYLE) }),
        )
        .route("/assets/favicon.svg", web::get().to(|| async { file("image/svg+xml", ICON) }))
        .route("/", web::get().to(to_graph));
}

async fn to_graph() -> HttpResponse {
    HttpResponse::Found().insert_header((header::LOCATION, "graph")).finish()
}

fn file(content_type: &'static str, bytes: &'static [u8]) -> HttpResponse {
    HttpResponse::Ok()
        .content_type(content_type)
        .insert_header((header::CONTENT_SECURITY_POLICY, POLICY))
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .insert_header((header::CACHE_CONTROL, "no-cache"))
        .body(bytes)
}
