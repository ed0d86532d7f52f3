//! Instant queries over `/api/v1/query`.

use std::collections::BTreeMap;

use reqwest::Url;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{ClientError, lost, post_form, read_body, read_error_text};

/// Longest answer that is read.
pub(crate) const ANSWER_BYTES_MAX: usize = 64 << 20;

/// One element of an instant vector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    pub labels: BTreeMap<String, String>,
    /// The value as the server wrote it, so that nothing is lost by printing it.
    pub value: String,
}

/// An instant vector and what the server said about it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// The elements in the server's order.
    pub rows: Vec<Row>,
    /// Warnings; not empty when the answer is not complete.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    pub labels: BTreeMap<String, String>,
    /// Times in milliseconds since 1970, and values.
    pub samples: Vec<(i64, f64)>,
}

/// How the expression travels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// In the address.
    Get,
    /// In a form body.
    Post,
}

#[derive(Deserialize)]
struct Envelope<T> {
    status: String,
    data: Option<Data<T>>,
    #[serde(default)]
    error: String,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Data<T> {
    result_type: String,
    result: Vec<T>,
}

#[derive(Deserialize)]
struct Element {
    metric: BTreeMap<String, String>,
    value: (f64, String),
}

#[derive(Deserialize)]
struct Range {
    metric: BTreeMap<String, String>,
    /// A series of native histograms has none.
    #[serde(default)]
    values: Vec<(f64, String)>,
}

/// Asks `base` (`http://host:port`) for the value of `expression` now.
pub async fn instant(
    http: &reqwest::Client,
    base: &str,
    method: Method,
    expression: &str,
) -> Result<Answer, ClientError> {
    let (result, warnings) = parse(&ask(http, base, method, expression).await?, "vector")?;
    let result: Vec<Element> = result;
    let rows = result.into_iter().map(|e| Row { labels: e.metric, value: e.value.1 });
    Ok(Answer { rows: rows.collect(), warnings })
}

/// Asks for the samples that `selector`, which has a range, selects now. Returns them with the
/// warnings.
pub async fn samples(
    http: &reqwest::Client,
    base: &str,
    selector: &str,
) -> Result<(Vec<Series>, Vec<String>), ClientError> {
    let (result, warnings) = parse(&ask(http, base, Method::Get, selector).await?, "matrix")?;
    let result: Vec<Range> = result;
    let mut all = Vec::with_capacity(result.len());
    for Range { metric: labels, values } in result {
        let mut samples = Vec::with_capacity(values.len());
        for (seconds, value) in values {
            let value = value.parse();
            let value =
                value.map_err(|_| ClientError::Answer("a value is no number".to_owned()))?;
            samples.push(((seconds * 1000.0).round() as i64, value));
        }
        all.push(Series { labels, samples });
    }
    Ok((all, warnings))
}

async fn ask(
    http: &reqwest::Client,
    base: &str,
    method: Method,
    expression: &str,
) -> Result<Vec<u8>, ClientError> {
    let address = format!("{base}/api/v1/query");
    let mut url = Url::parse(&address)
        .map_err(|error| ClientError::Setup(format!("{address:?} is no address: {error}")))?;
    url.query_pairs_mut().append_pair("query", expression);
    let request = match method {
        Method::Get => http.get(url),
        Method::Post => {
            let form = url.query().unwrap_or_default().to_owned();
            url.set_query(None);
            post_form(http, url, form)
        }
    };
    let response = request.send().await.map_err(|error| lost(&error))?;
    let status = response.status();
    if status.is_success() {
        return read_body(response, ANSWER_BYTES_MAX).await;
    }
    let body = read_error_text(response).await;
    Err(ClientError::Refused { status: status.as_u16(), body })
}

/// The elements of a result, and the warnings.
fn parse<T: DeserializeOwned>(
    body: &[u8],
    expected: &str,
) -> Result<(Vec<T>, Vec<String>), ClientError> {
    let envelope: Envelope<T> =
        serde_json::from_slice(body).map_err(|error| ClientError::Answer(error.to_string()))?;
    if envelope.status != "success" {
        return Err(ClientError::Answer(format!("{}: {}", envelope.status, envelope.error)));
    }
    let data = envelope.data.ok_or_else(|| ClientError::Answer("it has no data".to_owned()))?;
    if data.result_type != expected {
        return Err(ClientError::Answer(format!("it is a {}, not a {expected}", data.result_type)));
    }
    Ok((data.result, envelope.warnings))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vector_is_read_with_its_warnings() {
        let body = br#"{"status":"success","warnings":["one node is missing"],"data":
            {"resultType":"vector","result":[{"metric":{"tenant_id":"a"},"value":[1.5,"1"]}]}}"#;
        let (rows, warnings) = parse::<Element>(body, "vector").unwrap();
        assert_eq!(warnings, ["one node is missing"]);
        assert_eq!((rows[0].metric["tenant_id"].as_str(), rows[0].value.1.as_str()), ("a", "1"));
    }

    #[test]
    fn a_series_of_histograms_has_no_floats() {
        let body = br#"{"status":"success","data":{"resultType":"matrix",
            "result":[{"metric":{},"histograms":[[1.5,{"count":"0","sum":"0"}]]}]}}"#;
        assert_eq!(parse::<Range>(body, "matrix").unwrap().0[0].values, []);
    }

    #[test]
    fn what_is_no_vector_is_an_error() {
        for body in [
            &b"<html>"[..],
            b"{}",
            br#"{"status":"error","error":"parse error"}"#,
            br#"{"status":"success"}"#,
            br#"{"status":"success","data":{"resultType":"matrix","result":[]}}"#,
        ] {
            assert!(matches!(parse::<Element>(body, "vector"), Err(ClientError::Answer(_))));
        }
    }
}
