//! Parameters of a request and their formats.

use actix_web::http::{Method, header};
use actix_web::{HttpRequest, web};
use proto::Regexes;
use query::syntax::{
    Expr, ExprKind, ParseError, Selector, parse_duration_ms, parse_filter, parse_with,
};
use read::names::Selectors;

use super::multipart;
use super::reply::ApiError;

pub(super) mod times;

/// Most selectors (`match[]`) in a request.
const SELECTORS_MAX: usize = 10_000;

/// Parameters of the form, with POST or PUT, and then those of the URL.
pub(crate) struct Params(Vec<(String, String)>);

impl Params {
    pub fn of(request: &HttpRequest, body: &[u8]) -> Result<Params, ApiError> {
        let has_form = [Method::POST, Method::PUT].contains(request.method());
        let mut all = if has_form { form_pairs(request, body)? } else { Vec::new() };
        let query = env::server::long_urls::query_of(request).ok_or_else(|| {
            ApiError::bad_data(
                "the URL has over 1 MiB, or too many long ones are open: send a form by POST",
            )
        })?;
        all.append(&mut pairs(&query)?);
        Ok(Params(all))
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Refuses other parameters than these, empty values, and repeats of any but a list.
    pub fn check_names(&self, known: &[&str]) -> Result<(), ApiError> {
        for (name, value) in &self.0 {
            let why = if !known.contains(&name.as_str()) {
                format!("it is unknown; the parameters are {}", known.join(", "))
            } else if value.is_empty() {
                "it is empty".to_owned()
            } else if !name.ends_with("[]") && self.all(name).nth(1).is_some() {
                "it is given more than once".to_owned()
            } else {
                continue;
            };
            return Err(invalid(name, &why));
        }
        Ok(())
    }

    /// The first value of a parameter; an empty one counts as absent.
    pub fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(n, _)| n == name);
        found.map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    }

    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(n, _)| n == name).map(|(_, value)| value.as_str())
    }

    /// The query; "" if it is missing, which the parser refuses.
    pub fn query(&self) -> &str {
        self.get("query").unwrap_or("")
    }

    /// A time as milliseconds since 1970, if there is one.
    pub fn time(&self, name: &str) -> Result<Option<i64>, ApiError> {
        let parsed = self.get(name).map(times::parse_time_ms).transpose();
        parsed.map_err(|why| invalid(name, &format!("invalid time value for '{name}': {why}")))
    }

    /// A time; an error if it is missing.
    pub fn required_time(&self, name: &str) -> Result<i64, ApiError> {
        times::parse_time_ms(self.get(name).unwrap_or("")).map_err(|why| invalid(name, &why))
    }

    /// A duration in milliseconds: `5m` or seconds.
    pub fn duration(&self, name: &str) -> Result<Option<i64>, ApiError> {
        self.parsed_duration(name).map_err(|why| invalid(name, &why))
    }

    /// The same, with the plain reason as error.
    pub fn parsed_duration(&self, name: &str) -> Result<Option<i64>, String> {
        self.get(name).map(duration_ms).transpose()
    }

    /// A duration; an error if it is missing.
    pub fn required_duration(&self, name: &str) -> Result<i64, ApiError> {
        duration_ms(self.get(name).unwrap_or("")).map_err(|why| invalid(name, &why))
    }

    pub fn flag(&self, name: &str, default: bool) -> Result<bool, ApiError> {
        match self.get(name) {
            None => Ok(default),
            Some("true" | "1" | "t" | "T" | "TRUE" | "True") => Ok(true),
            Some("false" | "0" | "f" | "F" | "FALSE" | "False") => Ok(false),
            Some(other) => Err(invalid(name, &format!("{other:?} is neither true nor false"))),
        }
    }

    /// Most entries of an answer; 0 stands for no limit.
    pub fn limit(&self) -> Result<Option<usize>, ApiError> {
        let Some(text) = self.get("limit") else { return Ok(None) };
        let number: i64 = text.parse().map_err(|_| {
            invalid("limit", &format!("strconv.Atoi: parsing {text:?}: invalid syntax"))
        })?;
        let limit = usize::try_from(number);
        let limit = limit.map_err(|_| invalid("limit", "limit must be non-negative"))?;
        Ok(Some(limit).filter(|limit| *limit > 0))
    }

    /// A limit for metadata.
    pub fn number(&self, name: &str) -> Result<Option<i64>, ApiError> {
        let parsed = self.get(name).map(str::parse).transpose();
        parsed.map_err(|_| ApiError::bad_data(format!("{name} must be a number")))
    }

    pub fn selector_texts(&self) -> Result<Vec<String>, ApiError> {
        let texts: Vec<String> = self.all("match[]").map(str::to_owned).collect();
        if texts.len() > SELECTORS_MAX {
            let why = format!("there are {}; at most {SELECTORS_MAX} are taken", texts.len());
            return Err(invalid("match[]", &why));
        }
        Ok(texts)
    }
}

/// Parses the `match[]` of one request. They share a budget for regular expressions.
pub(crate) fn parse_selectors(texts: &[String]) -> Result<Selectors, ApiError> {
    let mut regexes = Regexes::default();
    texts.iter().map(|text| selector(text, parse_with(text, &mut regexes))).collect()
}

/// The same for `/federate`, where Prometheus also accepts a selector that matches all series.
pub(super) fn parse_filters(texts: &[String]) -> Result<Selectors, ApiError> {
    let mut regexes = Regexes::default();
    texts.iter().map(|text| selector(text, parse_filter(text, &mut regexes))).collect()
}

fn selector(text: &str, parsed: Result<Expr, ParseError>) -> Result<Vec<proto::Matcher>, ApiError> {
    let expr = parsed.map_err(|error| invalid("match[]", &error.to_string()))?;
    match expr.kind {
        ExprKind::Selector(Selector { matchers, shift, extension: None, .. })
            if shift.offset_ms == 0 && shift.offset.is_none() && shift.at.is_none() =>
        {
            Ok(matchers)
        }
        _ => Err(invalid("match[]", &format!("{text:?} is not a selector of series"))),
    }
}

fn duration_ms(text: &str) -> Result<i64, String> {
    let ms = times::seconds_to_ms(text).or_else(|| parse_duration_ms(text).ok());
    ms.ok_or_else(|| format!("cannot parse {text:?} to a valid duration"))
}

/// The fields of a body; none if it is no form.
fn form_pairs(request: &HttpRequest, body: &[u8]) -> Result<Vec<(String, String)>, ApiError> {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    let content_type = content_type.and_then(|value| value.to_str().ok()).unwrap_or("");
    let kind = content_type.trim_start().to_ascii_lowercase();
    let is_multipart = kind.starts_with("multipart/form-data");
    if !is_multipart && !kind.starts_with("application/x-www-form-urlencoded") {
        return Ok(Vec::new());
    }
    let body =
        std::str::from_utf8(body).map_err(|_| ApiError::bad_data("the form is not valid UTF-8"))?;
    if !is_multipart {
        return pairs(body);
    }
    multipart::fields(content_type, body)
        .map_err(|why| ApiError::bad_data(format!("the multipart form is not valid: {why}")))
}

fn pairs(encoded: &str) -> Result<Vec<(String, String)>, ApiError> {
    let parsed = web::Query::<Vec<(String, String)>>::from_query(encoded);
    let parsed = parsed.map_err(|error| ApiError::bad_data(error.to_string()))?;
    Ok(parsed.into_inner())
}

/// The error of a parameter, in Prometheus' words.
pub(crate) fn invalid(name: &str, why: &str) -> ApiError {
    ApiError::bad_data(format!("invalid parameter {name:?}: {why}"))
}
