//! HTTP clients of commands, and the Prometheus API of a server that need not be granary.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use bytes::{Buf, Bytes};
use client::login::Http;
use client::{cause_of, post_form};
use env::server::tenancy::TENANT_HEADERS;
use flate2::write::MultiGzDecoder;
use reqwest::header::{ACCEPT_ENCODING, CONTENT_ENCODING, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Client, ClientBuilder, RequestBuilder, Response, Url};

use super::CliError;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A server may search for long before the first byte.
const READ_TIMEOUT: Duration = Duration::from_secs(600);
const BODY_BYTES_MAX: usize = 256 << 20;
/// What is shown of the start and of the end of a long error, in bytes. The cause comes last.
const ERROR_ENDS: [usize; 2] = [200, 500];

/// The address that a flag gives; `http://` may be left out.
pub(super) fn url_of(flag: &str, text: &str) -> Result<Url, CliError> {
    let with_scheme = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    match Url::parse(&with_scheme) {
        Ok(url) if url.has_host() && ["http", "https"].contains(&url.scheme()) => Ok(url),
        _ => Err(CliError::Usage(format!(
            "{flag}: {text:?} is no HTTP address; write it like {flag}=http://10.0.0.1:10902"
        ))),
    }
}

/// A client that sends these headers. `login` is the name of a flag and its file.
pub(super) fn client_for(
    headers: HeaderMap,
    login: Option<(&str, &Path)>,
) -> Result<Http, CliError> {
    // Credentials in the file replace those in the headers.
    Http::of_file(move || builder().default_headers(headers.clone()), login)
        .map_err(CliError::Usage)
}

/// The headers with which Mimir, Thanos and granary name a tenant.
pub(super) fn naming(tenant: Option<&str>) -> Result<HeaderMap, CliError> {
    let Some(tenant) = tenant else { return Ok(HeaderMap::new()) };
    let value = HeaderValue::from_str(tenant).ok().filter(|value| !value.is_empty());
    let value = value.ok_or_else(|| CliError::Usage(format!("{tenant:?} is no tenant")))?;
    let names = TENANT_HEADERS.iter().filter_map(|name| name.parse::<HeaderName>().ok());
    Ok(names.map(|name| (name, value.clone())).collect())
}

fn builder() -> ClientBuilder {
    Client::builder()
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(READ_TIMEOUT)
        .no_proxy()
        .user_agent(concat!("granary/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none())
}

#[derive(Clone)]
pub(super) struct Remote {
    url: Url,
    http: Http,
}

/// Why there is no result.
pub(super) struct Failure {
    /// `None` without a response.
    pub status: Option<u16>,
    pub text: String,
}

impl Remote {
    /// `file` has the credentials, and is the value of `flag`.
    pub(super) fn new(
        url: Url,
        headers: HeaderMap,
        flag: &str,
        file: Option<&str>,
    ) -> Result<Remote, CliError> {
        let file = file.filter(|path| !path.is_empty());
        let http = client_for(headers, file.map(|path| (flag, Path::new(path))))?;
        Ok(Remote { url, http })
    }

    pub(super) fn below(&self, path: &str) -> Remote {
        let mut url = self.url.clone();
        url.set_path(&format!("{}/{path}", self.url.path().trim_end_matches('/')));
        Remote { url, http: self.http.clone() }
    }

    /// Its address without credentials and parameters.
    pub(super) fn name(&self) -> String {
        format!("{}{}", self.url.origin().ascii_serialization(), self.url.path())
    }

    pub(super) fn url(&self) -> &Url {
        &self.url
    }

    /// Posts a form, and returns the body of a response with status 200.
    pub(super) async fn post(&self, form: &[(&str, String)]) -> Result<Body, Failure> {
        let mut encoded = self.url.clone();
        encoded.query_pairs_mut().clear().extend_pairs(form);
        let form = encoded.query().unwrap_or_default().to_owned();
        let client = self.http.client().await.map_err(|error| broken(&self.name(), &error))?;
        self.send(post_form(&client, self.url.clone(), form)).await
    }

    /// The whole body from a path that accepts only GET.
    pub(super) async fn get(&self, form: &[(&str, String)]) -> Result<Vec<u8>, Failure> {
        let mut url = self.url.clone();
        url.query_pairs_mut().extend_pairs(form);
        let client = self.http.client().await.map_err(|error| broken(&self.name(), &error))?;
        self.send(client.get(url)).await?.whole().await
    }

    async fn send(&self, request: RequestBuilder) -> Result<Body, Failure> {
        // vmauth ends a response normally when its backend dies. Only gzip's trailer shows that.
        let sent = request.header(ACCEPT_ENCODING, "gzip").send().await;
        let response = sent.map_err(|error| broken(&self.name(), &error.without_url()))?;
        let status = response.status().as_u16();
        let body = Body::of(response, self.name());
        if status == 200 {
            return Ok(body);
        }
        let body = body.whole().await.unwrap_or_default();
        let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let body = String::from_utf8_lossy(&body);
        let why = json["error"].as_str().unwrap_or(body.trim()).replace('\n', "; ");
        let text = format!("{} responds with {status}: {}", self.name(), shortened(why));
        Err(Failure { status: Some(status), text })
    }

    /// Posts a form, and returns the whole body.
    pub(super) async fn fetch(&self, form: &[(&str, String)]) -> Result<Vec<u8>, Failure> {
        self.post(form).await?.whole().await
    }
}

/// The body of a response, which is unpacked in small pieces.
pub(super) struct Body {
    server: String,
    response: Response,
    gzip: Option<MultiGzDecoder<Vec<u8>>>,
    unread: Bytes,
}

impl Body {
    fn of(response: Response, server: String) -> Body {
        let encoding = response.headers().get(CONTENT_ENCODING);
        let gzip = encoding.filter(|it| *it == "gzip").map(|_| MultiGzDecoder::new(Vec::new()));
        Body { server, response, gzip, unread: Bytes::new() }
    }

    /// The next piece, which may be empty. `None` after the last.
    pub(super) async fn piece(&mut self) -> Result<Option<Bytes>, Failure> {
        while self.unread.is_empty() {
            let next = self.response.chunk().await;
            let Some(next) = next.map_err(|it| broken(&self.server, &it.without_url()))? else {
                let rest = self.gzip.take().map(|gzip| gzip.finish().map(Bytes::from));
                let cause = io::Error::other("it ends early, or is damaged");
                return rest.transpose().map_err(|_| broken(&self.server, &cause));
            };
            self.unread = next;
        }
        let Some(gzip) = &mut self.gzip else { return Ok(Some(std::mem::take(&mut self.unread))) };
        // These unpack to at most a thousand times their size.
        let length = self.unread.len().min(4_096);
        gzip.write_all(&self.unread[..length]).map_err(|error| broken(&self.server, &error))?;
        self.unread.advance(length);
        Ok(Some(std::mem::take(gzip.get_mut()).into()))
    }

    async fn whole(mut self) -> Result<Vec<u8>, Failure> {
        let mut body = Vec::new();
        while let Some(piece) = self.piece().await? {
            if body.len() + piece.len() > BODY_BYTES_MAX {
                let text = format!("the response of {} has over 256 MiB", self.server);
                return Err(Failure { status: Some(self.response.status().as_u16()), text });
            }
            body.extend_from_slice(&piece);
        }
        Ok(body)
    }
}

fn broken(server: &str, error: &dyn std::error::Error) -> Failure {
    let text = format!("no whole response from {server}: {}", cause_of(error));
    Failure { status: None, text }
}

fn shortened(mut text: String) -> String {
    let start = text.floor_char_boundary(ERROR_ENDS[0]);
    let end = text.floor_char_boundary(text.len().saturating_sub(ERROR_ENDS[1]));
    if start < end {
        text.replace_range(start..end, " ... ");
    }
    text
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    #[tokio::test]
    async fn a_packed_body_that_is_cut_anywhere_is_an_error() {
        let text = b"a line\n".repeat(10_000);
        let mut packed = GzEncoder::new(Vec::new(), Compression::default());
        packed.write_all(&text).unwrap();
        packed.flush().unwrap();
        let packed = packed.finish().unwrap();
        for length in 0..=packed.len() {
            let response = hyper::Response::builder().header(CONTENT_ENCODING, "gzip");
            let response = response.body(packed[..length].to_vec()).unwrap();
            let body = Body::of(response.into(), String::new()).whole().await.ok();
            assert_eq!(body.as_ref(), (length == packed.len()).then_some(&text), "{length}");
        }
    }
}
