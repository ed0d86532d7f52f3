//! The page: the built files of `ui/dist`, embedded in the binary. They load nothing from other
//! hosts.

use actix_web::http::header;
use actix_web::{HttpRequest, HttpResponse, web};

/// The page may load scripts and styles only from this node.
const POLICY: &str = "default-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; \
                      base-uri 'none'; frame-ancestors 'self'; form-action 'self'";

const VIEWS: [&str; 9] = [
    "/graph",
    "/query",
    "/cluster",
    "/tenants",
    "/queries",
    "/cardinality",
    "/blocks",
    "/alerts",
    "/flags",
];

const INDEX: &[u8] = include_bytes!("../../../ui/dist/index.html");
const SCRIPT: &str = "text/javascript; charset=utf-8";
/// The path, the content type and the bytes of each file.
const ASSETS: [(&str, &str, &[u8]); 4] = [
    ("/assets/app.js", SCRIPT, include_bytes!("../../../ui/dist/app.js")),
    ("/assets/editor.js", SCRIPT, include_bytes!("../../../ui/dist/editor.js")),
    ("/assets/app.css", "text/css; charset=utf-8", include_bytes!("../../../ui/dist/app.css")),
    ("/assets/favicon.svg", "image/svg+xml", include_bytes!("../../../ui/dist/favicon.svg")),
];

/// Mounts the page and its files.
pub fn configure(config: &mut web::ServiceConfig) {
    let views = VIEWS.map(|path| (path, "text/html; charset=utf-8", INDEX));
    for (path, content_type, bytes) in views.into_iter().chain(ASSETS) {
        let serve = move |request: HttpRequest| async move { file(&request, content_type, bytes) };
        config.route(path, web::get().to(serve));
    }
    config.route("/", web::get().to(to_graph));
}

async fn to_graph(request: HttpRequest) -> HttpResponse {
    let location = request.uri().query().map_or("graph".to_owned(), |it| format!("graph?{it}"));
    HttpResponse::Found().insert_header((header::LOCATION, location)).finish()
}

/// Browsers check their copy on each visit, so they get the new files right after an upgrade.
fn file(request: &HttpRequest, content_type: &'static str, bytes: &'static [u8]) -> HttpResponse {
    let tag = format!("W/\"{:x}-{:08x}\"", bytes.len(), crc32c::crc32c(bytes));
    let is_cached =
        request.headers().get(header::IF_NONE_MATCH).is_some_and(|known| *known == *tag);
    let mut response = if is_cached { HttpResponse::NotModified() } else { HttpResponse::Ok() };
    response
        .insert_header((header::CONTENT_SECURITY_POLICY, POLICY))
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .insert_header((header::CACHE_CONTROL, "no-cache"))
        .insert_header((header::ETAG, tag));
    if is_cached { response.finish() } else { response.content_type(content_type).body(bytes) }
}
