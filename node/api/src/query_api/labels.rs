//! `series`, `labels`, `label/<name>/values`, `metadata`.

use std::collections::BTreeSet;
use std::io;

use actix_web::{HttpRequest, HttpResponse, web};
use proto::{Labels, Matcher, MetadataEntry};
use read::label_sets::LabelSets;
use read::names::Found;
use read::queryable::MERGED_AT_ONCE_MAX;
use read::sources::TimeRange;
use read::{ReadError, RunningQuery};
use serde::{Serialize, Serializer};

use super::QueryApi;
use super::answer::Answer;
use super::form::Form;
use super::params::{Params, parse_selectors};
use super::reply::{ApiError, Body, SUCCESS, TRUNCATED, end_success, found, respond, written};

/// Most bytes of names or values that the thread of a request writes itself.
const WRITTEN_AT_ONCE_BYTES_MAX: usize = 128 << 10;

/// `series`.
pub async fn series(request: HttpRequest, body: Form, api: web::Data<QueryApi>) -> HttpResponse {
    respond(api.series(&request, &body).await)
}

/// `labels`.
pub(crate) async fn names(
    request: HttpRequest,
    body: Form,
    api: web::Data<QueryApi>,
) -> HttpResponse {
    respond(api.label_names(&request, &body).await)
}

/// `label/<name>/values`.
pub(crate) async fn values(
    request: HttpRequest,
    name: web::Path<String>,
    body: Form,
    api: web::Data<QueryApi>,
) -> HttpResponse {
    respond(api.label_values(&request, &name, &body).await)
}

/// `metadata`.
pub async fn metadata(request: HttpRequest, api: web::Data<QueryApi>) -> HttpResponse {
    respond(api.metadata(&request).await)
}

impl QueryApi {
    async fn series(&self, request: &HttpRequest, body: &[u8]) -> Result<HttpResponse, ApiError> {
        let params = Params::of(request, body)?;
        let texts = params.selector_texts()?;
        if texts.is_empty() {
            return Err(ApiError::bad_data("no match[] parameter provided"));
        }
        let options = self.options(request, &params)?;
        let limit = params.limit()?;
        let Some(times) = times(&params)? else { return nothing() };
        let running = self.querier.admit(options).await?;
        let selectors = screened(&running, texts, times).await?;
        let budget = running.slot().budget.clone();
        let encode = move |Found { mut items, mut warnings }: Found<LabelSets>| {
            if limit.is_some_and(|limit| items.truncate(limit)) {
                warnings.insert(TRUNCATED.to_owned());
            }
            let mut body = SUCCESS.to_vec();
            items.write_json(&budget, &mut body)?;
            Ok(end_success(&Vec::from_iter(warnings), &[], body))
        };
        let body = running.encode_label_sets(&selectors, times, encode).await?;
        Ok(self.respond_with(&running, body))
    }

    async fn label_names(
        &self,
        request: &HttpRequest,
        body: &[u8],
    ) -> Result<HttpResponse, ApiError> {
        let params = Params::of(request, body)?;
        let options = self.options(request, &params)?;
        let Some(times) = times(&params)? else { return nothing() };
        let texts = params.selector_texts()?;
        let running = self.querier.admit(options).await?;
        let selectors = screened(&running, texts, times).await?;
        let names = running.label_names(&selectors, times).await?;
        self.strings(&running, names, params.limit()?).await
    }

    async fn label_values(
        &self,
        request: &HttpRequest,
        name: &str,
        body: &[u8],
    ) -> Result<HttpResponse, ApiError> {
        let params = Params::of(request, body)?;
        let name = unescape(name);
        let options = self.options(request, &params)?;
        let Some(times) = times(&params)? else { return nothing() };
        let texts = params.selector_texts()?;
        let running = self.querier.admit(options).await?;
        let selectors = screened(&running, texts, times).await?;
        let values = running.label_values(&name, &selectors, times).await?;
        self.strings(&running, values, params.limit()?).await
    }

    async fn strings(
        &self,
        running: &RunningQuery<'_>,
        found: Found<BTreeSet<String>>,
        limit: Option<usize>,
    ) -> Result<HttpResponse, ApiError> {
        let Found { items, mut warnings } = found;
        let mut items: Vec<String> = items.into_iter().collect();
        truncate(&mut items, &mut warnings, limit);
        if items.iter().map(|text| text.len() + 3).sum::<usize>() <= WRITTEN_AT_ONCE_BYTES_MAX {
            return Ok(self.respond_with(running, written(&items, warnings)?));
        }
        self.write(running, items, move |items| written(&items, warnings)).await
    }

    /// Writes an answer of these entries. A large one must not hold up other requests.
    async fn write<T: Send + 'static>(
        &self,
        running: &RunningQuery<'_>,
        entries: Vec<T>,
        write: impl FnOnce(Vec<T>) -> Result<Body, ApiError> + Send + 'static,
    ) -> Result<HttpResponse, ApiError> {
        let body = match entries.len() <= MERGED_AT_ONCE_MAX {
            true => write(entries)?,
            false => running.compute(move || write(entries)).await??,
        };
        Ok(self.respond_with(running, body))
    }

    fn respond_with(&self, running: &RunningQuery<'_>, body: Body) -> HttpResponse {
        Answer::written(body, running.slot().clone()).response(self.parts().blocking.clone())
    }

    async fn metadata(&self, request: &HttpRequest) -> Result<HttpResponse, ApiError> {
        let params = Params::of(request, &[])?;
        let (options, omission) = self.options_and_omission(request, &params)?;
        let running = self.querier.admit(options).await?;
        let Found { items, mut warnings } = running.metadata_entries(params.get("metric")).await?;
        warnings.extend(omission);
        // As in Prometheus, `limit=0` shows no family, and `limit_per_metric=0` shows all entries.
        let limit = params.number("limit")?.and_then(|limit| usize::try_from(limit).ok());
        let limit = limit.unwrap_or(usize::MAX);
        let per_family = params.number("limit_per_metric")?.filter(|limit| *limit > 0);
        let per_family = per_family.and_then(|limit| usize::try_from(limit).ok());
        let per_family = per_family.unwrap_or(usize::MAX);
        let budget = running.slot().budget.clone();
        self.write(&running, items, move |entries| {
            let data = FamiliesObject { entries: &entries, limit, per_family };
            let mut length = Length(0);
            serde_json::to_writer(&mut length, &data)
                .map_err(|error| ApiError::internal(error.to_string()))?;
            budget.take(length.0).map_err(ReadError::from)?;
            written(&data, warnings)
        })
        .await
    }
}

/// The selectors of a call, unless the limits file blocks it.
async fn screened(
    running: &RunningQuery<'_>,
    texts: Vec<String>,
    times: TimeRange,
) -> Result<Vec<Vec<Matcher>>, ApiError> {
    running.screen_lookup(&texts, times).await?;
    let selectors = running.parse(texts, |texts| parse_selectors(&texts)).await?;
    selectors.inspect_err(|error| running.fail(error))
}

/// Metadata as an object of JSON, with the first entries of the first families.
struct FamiliesObject<'f> {
    /// Sorted by family.
    entries: &'f [MetadataEntry],
    limit: usize,
    per_family: usize,
}

impl Serialize for FamiliesObject<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let families = self.entries.chunk_by(|a, b| a.family == b.family).take(self.limit);
        serializer.collect_map(families.map(|entries| {
            (&entries[0].family, EntryList(&entries[..entries.len().min(self.per_family)]))
        }))
    }
}

struct EntryList<'e>(&'e [MetadataEntry]);

#[derive(Serialize)]
struct EntryObject<'e> {
    r#type: &'e str,
    help: &'e str,
    unit: &'e str,
}

impl Serialize for EntryList<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|entry| EntryObject {
            r#type: entry.metric_type.as_str(),
            help: &entry.help,
            unit: &entry.unit,
        }))
    }
}

/// Counts the bytes that are written to it.
struct Length(u64);

impl io::Write for Length {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) struct LabelObject<'l>(pub &'l Labels);

impl Serialize for LabelObject<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0)
    }
}

/// The time range of a request; all time if it names none. `None` if it ends before it begins,
/// which is not an error: the answer is empty.
fn times(params: &Params) -> Result<Option<TimeRange>, ApiError> {
    let start_ms = params.time("start")?.unwrap_or(i64::MIN);
    let end_ms = params.time("end")?.unwrap_or(i64::MAX);
    Ok((start_ms <= end_ms).then_some(TimeRange { start_ms, end_ms }))
}

fn nothing() -> Result<HttpResponse, ApiError> {
    found(&[(); 0], BTreeSet::new())
}

fn truncate<T>(items: &mut Vec<T>, warnings: &mut BTreeSet<String>, limit: Option<usize>) {
    if let Some(limit) = limit.filter(|limit| *limit < items.len()) {
        items.truncate(limit);
        warnings.insert(TRUNCATED.to_owned());
    }
}

/// Decodes an escaped label name (`U__…`): `__` is `_`, and `_2e_` is the character with that
/// number. A name with an invalid escape is returned as it is.
fn unescape(name: &str) -> String {
    let Some(mut rest) = name.strip_prefix("U__") else { return name.to_owned() };
    let mut out = String::new();
    while let Some(at) = rest.find('_') {
        out.push_str(&rest[..at]);
        let Some((code, after)) = rest[at + 1..].split_once('_') else { return name.to_owned() };
        match code {
            "" => out.push('_'),
            _ => match u32::from_str_radix(code, 16).ok().and_then(char::from_u32) {
                Some(character) if code.len() <= 6 => out.push(character),
                _ => return name.to_owned(),
            },
        }
        rest = after;
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::unescape;

    #[test]
    fn label_names_are_unescaped_as_prometheus_does() {
        for (escaped, name) in [
            ("job", "job"),
            ("U__http_2e_status", "http.status"),
            ("U__a__b", "a_b"),
            ("U__label_20_with_20_spaces", "label with spaces"),
            ("U__bad_zz_", "U__bad_zz_"),
            ("U__open_2e", "U__open_2e"),
        ] {
            assert_eq!(unescape(escaped), name);
        }
    }
}
