//! The page: the built files of `ui/dist`, embedded in the binary. They load nothing from other
//! hosts.

use actix_web::http::header::{self, EntityTag, IfNoneMatch};
use actix_web::{HttpMessage, HttpRequest, HttpResponse, Route, guard, web};

/// The page may load scripts and styles only from this node.
const POLICY: &str = "default-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; \
                      base-uri 'none'; frame-ancestors 'self'; form-action 'self'";

const VIEWS: [&str; 10] = [
    "/graph",
    "/query",
    "/cluster",
    "/tenants",
    "/queries",
    "/cardinality",
    "/usage",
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
        config.route(path, get_or_head().to(serve));
    }
    config.route("/", get_or_head().to(to_graph));
}

/// Uptime monitors send HEAD.
fn get_or_head() -> Route {
    web::route().guard(guard::Any(guard::Get()).or(guard::Head()))
}

async fn to_graph(request: HttpRequest) -> HttpResponse {
    let location = request.uri().query().map_or("graph".to_owned(), |it| format!("graph?{it}"));
    HttpResponse::Found().insert_header((header::LOCATION, location)).finish()
}

/// Browsers check their copy on each visit, so they get the new files right after an upgrade.
fn file(request: &HttpRequest, content_type: &'static str, bytes: &'static [u8]) -> HttpResponse {
    let tag = EntityTag::new_weak(format!("{:x}-{:08x}", bytes.len(), crc32c::crc32c(bytes)));
    let is_cached = match request.get_header() {
        Some(IfNoneMatch::Items(known)) => known.iter().any(|known| known.weak_eq(&tag)),
        Some(IfNoneMatch::Any) => true,
        None => false,
    };
    let mut response = if is_cached { HttpResponse::NotModified() } else { HttpResponse::Ok() };
    response
        .insert_header((header::CONTENT_SECURITY_POLICY, POLICY))
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .insert_header((header::CACHE_CONTROL, "no-cache"))
        .insert_header(header::ETag(tag));
    if is_cached { response.finish() } else { response.content_type(content_type).body(bytes) }
}

#[cfg(test)]
mod tests {
    use actix_web::App;
    use actix_web::http::Method;
    use actix_web::test::{TestRequest, call_service, init_service};

    use super::*;

    #[actix_web::test]
    async fn pages_accept_get_and_head() {
        let app = init_service(App::new().configure(configure)).await;
        for (method, path, status) in [
            (Method::GET, "/graph", 200),
            (Method::HEAD, "/graph", 200),
            (Method::HEAD, "/", 302),
            (Method::POST, "/graph", 405),
        ] {
            let request = TestRequest::with_uri(path).method(method.clone()).to_request();
            assert_eq!(call_service(&app, request).await.status(), status, "{method} {path}");
        }
    }

    #[test]
    fn a_file_is_sent_unless_the_client_names_its_tag() {
        let ask = |known: &str| {
            let request = TestRequest::get().insert_header((header::IF_NONE_MATCH, known));
            file(&request.to_http_request(), SCRIPT, b"new")
        };
        let first = ask("W/\"old\"");
        assert_eq!(first.status(), 200);
        let tag = first.headers().get(header::ETAG).unwrap().to_str().unwrap();
        for known in [tag, &tag[2..], &format!("\"old\", {tag}"), "*"] {
            assert_eq!(ask(known).status(), 304, "{known}");
        }
        assert_eq!(ask("not a tag").status(), 200);
    }
}
