//! Serves the query port below a path (`--web.route-prefix`, `--web.external-prefix`). The page's
//! own addresses are relative, so only requests and redirects change.

use std::sync::Arc;

use actix_web::body::{EitherBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::Uri;
use actix_web::http::header::{HeaderValue, LOCATION};
use actix_web::middleware::Next;
use actix_web::{Error, HttpResponse};

/// Probes and commands need not know the prefix; nor do scrapes.
const UNPREFIXED: [&str; 4] = ["/-/", "/api/v1/granary/", "/api/v1/admin/tsdb/", "/debug/pprof/"];
const UNPREFIXED_PATHS: [&str; 4] =
    ["/metrics", "/api/v1/rules", "/api/v1/status/active_queries", "/api/v1/status/top_queries"];

/// Both are empty, or begin with a slash and do not end with one.
#[derive(Debug, Default)]
pub struct Prefixes {
    route: String,
    external: String,
}

#[derive(Debug, PartialEq, Eq)]
enum Target<'a> {
    /// The path as the routes know it.
    Route(&'a str),
    /// The root, which leads to the page.
    Page,
    Outside,
}

impl Prefixes {
    /// Without an external prefix, browsers see the paths that the node sees.
    pub fn new(route: &str, external: &str) -> Prefixes {
        let external = if external.is_empty() { route } else { external };
        Prefixes { route: route.to_owned(), external: external.to_owned() }
    }

    fn target<'a>(&self, path: &'a str) -> Target<'a> {
        // First, since the prefix may be `/metrics` or `/api`.
        if UNPREFIXED_PATHS.contains(&path)
            || UNPREFIXED.iter().any(|start| path.starts_with(start))
        {
            return Target::Route(path);
        }
        let below = path.strip_prefix(&self.route);
        match below.filter(|rest| rest.is_empty() || rest.starts_with('/')) {
            Some("" | "/") => Target::Page,
            Some(rest) => Target::Route(rest),
            None if path == "/" => Target::Page,
            None => Target::Outside,
        }
    }
}

/// Takes the prefix off a request, and puts it on redirects.
pub(super) async fn strip<B: MessageBody>(
    prefixes: Arc<Prefixes>,
    mut request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<EitherBody<B>>, Error> {
    let Prefixes { route, external } = &*prefixes;
    if external.is_empty() {
        return Ok(next.call(request).await?.map_into_left_body());
    }
    let answer = match prefixes.target(request.path()) {
        Target::Route(path) => {
            let path = path.to_owned();
            reroute(&mut request, &path)?;
            let mut response = next.call(request).await?;
            let location = response.headers().get(LOCATION).and_then(|to| to.to_str().ok());
            let location = location.filter(|to| to.starts_with('/'));
            if let Some(to) = location.map(|to| HeaderValue::try_from(format!("{external}{to}"))) {
                response
                    .headers_mut()
                    .insert(LOCATION, to.map_err(actix_web::error::HttpError::from)?);
            }
            return Ok(response.map_into_left_body());
        }
        Target::Page => {
            let query = request.uri().query().map(|it| format!("?{it}")).unwrap_or_default();
            let location = format!("{external}/graph{query}");
            HttpResponse::Found().insert_header((LOCATION, location)).finish()
        }
        Target::Outside => HttpResponse::NotFound()
            .content_type("text/plain; charset=utf-8")
            .body(format!("404 page not found\npaths begin with {route}/ (--web.route-prefix)\n")),
    };
    Ok(request.into_response(answer).map_into_right_body())
}

pub(super) fn reroute(request: &mut ServiceRequest, path: &str) -> Result<(), Error> {
    let uri = with_path(request.uri(), path)?;
    request.match_info_mut().get_mut().update(&uri);
    request.head_mut().uri = uri;
    Ok(())
}

fn with_path(uri: &Uri, path: &str) -> Result<Uri, actix_web::error::HttpError> {
    let mut parts = uri.clone().into_parts();
    let text = uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    parts.path_and_query = Some(text.try_into()?);
    Ok(Uri::from_parts(parts)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_parts_of_a_path_are_a_prefix() {
        for (route, path, target) in [
            ("/query", "/query/api/v1/query", Target::Route("/api/v1/query")),
            ("/query", "/query", Target::Page),
            ("/query", "/query/", Target::Page),
            ("/query", "/", Target::Page),
            ("/query", "/query2/graph", Target::Outside),
            ("/query", "/api/v1/query", Target::Outside),
            ("/query", "/-/ready", Target::Route("/-/ready")),
            ("/query", "/api/v1/granary/ring", Target::Route("/api/v1/granary/ring")),
            ("/query", "/api/v1/admin/tsdb/x", Target::Route("/api/v1/admin/tsdb/x")),
            ("/query", "/api/v1/status/top_queries", Target::Route("/api/v1/status/top_queries")),
            ("/metrics", "/metrics", Target::Route("/metrics")),
            ("/metrics", "/metrics/graph", Target::Route("/graph")),
            ("", "/graph", Target::Route("/graph")),
        ] {
            assert_eq!(Prefixes::new(route, "/x").target(path), target, "{path}");
        }
    }
}
