//! Reads the pieces of an export from a node.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use api::query_api::remote_read::{CAVEATS_HEADER, Caveat};
use bytes::Bytes;
use prost::Message;
use proto::labels::METRIC_NAME;
use proto::remote_read::label_matcher::Type;
use proto::remote_read::read_request::ResponseType;
use proto::remote_read::{LabelMatcher, Query, ReadRequest};
use proto::{MatchOp, Matcher, TenantName};
use reqwest::header::HeaderMap;
use ruler::backfill_client::HOUR_MS;
use tokio::time::Instant;

use super::ExportFlags;
use super::state::Piece;
use crate::admin::{ApiResponse, Question};
use crate::grid::printable;
use crate::times::seconds;
use crate::{CliError, notation};

/// A larger response is abandoned, and its piece is divided.
const BODY_BYTES_MAX: usize = 256 << 20;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);
/// A read that fails after this time has probably run into a timeout.
const SLOW: Duration = Duration::from_secs(25);
const SEEK_STEP_MS: i64 = HOUR_MS / 2;
const MAY_BE_INCOMPLETE: &str =
    "the export may be incomplete, because nodes or blocks were missing";
const INCOMPLETE: &str = "--allow-incomplete exports what is available";

/// Why a piece was not exported.
pub(super) enum Miss {
    TooLarge(String),
    /// Another attempt may succeed.
    Passing(String),
    Final(String),
}

pub(super) struct Read {
    /// The frames of remote read.
    pub body: Bytes,
    /// What flags have allowed.
    pub caveats: Vec<String>,
}

pub(super) struct Source<'a> {
    flags: &'a ExportFlags,
    tenant: TenantName,
    selectors: Vec<Vec<Matcher>>,
    /// Until then, a node that cannot be reached is probably a typo.
    has_responded: Cell<bool>,
    has_skipped_warning: Cell<bool>,
}

impl<'a> Source<'a> {
    pub(super) fn new(
        flags: &'a ExportFlags,
        tenant: TenantName,
        texts: Vec<String>,
    ) -> Result<Source<'a>, CliError> {
        let each = texts.iter().map(|text| notation::matchers_of("--match", text));
        let selectors = each.collect::<Result<_, _>>()?;
        Ok(Source {
            flags,
            tenant,
            selectors,
            has_responded: Cell::new(false),
            has_skipped_warning: Cell::new(false),
        })
    }

    /// A time shortly before the first sample of these times; `None` if they have none. It looks
    /// further ahead with each step, so it is cheap if a sample is near.
    pub(super) async fn seek(&self, times: Range<i64>) -> Result<Option<i64>, Miss> {
        let mut from_ms = times.start;
        let mut step_ms = SEEK_STEP_MS;
        let mut is_near = false;
        while from_ms < times.end && step_ms >= SEEK_STEP_MS {
            let until_ms = times.end.min(from_ms.saturating_add(step_ms));
            match self.is_empty(from_ms..until_ms).await? {
                true => from_ms = until_ms,
                false => is_near = true,
            }
            step_ms = if is_near { step_ms / 2 } else { step_ms.saturating_mul(2) };
        }
        Ok((from_ms < times.end).then_some(from_ms))
    }

    async fn is_empty(&self, times: Range<i64>) -> Result<bool, Miss> {
        let ApiResponse { data, warnings } = match self.look_up(times, 1).await {
            Err(Miss::TooLarge(_)) => return Ok(false),
            found => found?,
        };
        // Without the flag, a read of these times decides on the warning.
        let is_empty = data.is_empty() && (warnings.is_empty() || self.flags.allow_incomplete);
        self.has_skipped_warning.update(|has| has || is_empty && !warnings.is_empty());
        Ok(is_empty)
    }

    /// What flags have allowed in the times that were skipped.
    pub(super) fn skipped_caveat(&self) -> Option<String> {
        self.has_skipped_warning.get().then(|| MAY_BE_INCOMPLETE.to_owned())
    }

    pub(super) async fn metrics(&self, piece: &Piece) -> Result<Vec<String>, Miss> {
        Ok(self.look_up(piece.start_ms..piece.end_ms, 0).await?.data)
    }

    async fn look_up(
        &self,
        times: Range<i64>,
        limit: usize,
    ) -> Result<ApiResponse<Vec<String>>, Miss> {
        let mut question = self.question(&["label", METRIC_NAME, "values"])?;
        question = question.with("start", &seconds(times.start));
        question = question.with("end", &seconds(times.end - 1)).with("limit", &limit.to_string());
        for matchers in &self.selectors {
            let mut matchers = matchers.clone();
            // With only a tenant matcher, the head would respond whatever the times are.
            if matchers.iter().all(|it| it.name() != METRIC_NAME) {
                matchers.extend(Matcher::new(METRIC_NAME, MatchOp::Regex, ".+"));
            }
            question = question.with("match[]", &notation::selector(&matchers));
        }
        let (_, body) = self.fetch(&question).await?;
        serde_json::from_slice(&body)
            .map_err(|error| Miss::Final(format!("--node is no granary node: {error}")))
    }

    pub(super) async fn read(&self, piece: &Piece) -> Result<Read, Miss> {
        let dedup = !self.flags.keep_replicas;
        let question = self.question(&["read"])?;
        let question = question.with("dedup", &dedup.to_string()).with_message(self.message(piece));
        let (headers, body) = self.fetch(&question).await?;
        if !headers.contains_key(CAVEATS_HEADER) {
            return Err(Miss::Final("the node runs a release that cannot export".to_owned()));
        }
        let mut caveats = Vec::new();
        for value in headers.get_all(CAVEATS_HEADER).iter().filter(|value| !value.is_empty()) {
            let (caveat, text): (Caveat, String) = serde_json::from_slice(value.as_bytes())
                .map_err(|_| {
                    Miss::Final(format!("the response has an unknown caveat: {value:?}"))
                })?;
            caveats.push(self.allow(caveat, &text)?.to_owned());
        }
        Ok(Read { body, caveats })
    }

    fn allow(&self, caveat: Caveat, text: &str) -> Result<&'static str, Miss> {
        match caveat {
            Caveat::Incomplete if self.flags.allow_incomplete => Ok(MAY_BE_INCOMPLETE),
            Caveat::NotRestored if self.flags.allow_incomplete => {
                Ok("the export ignores the deletions and corrections of an earlier cluster")
            }
            Caveat::Downsampled if self.flags.allow_downsampled => {
                Ok("some times have only the mean of each downsampled window")
            }
            Caveat::FalseResets if self.flags.allow_false_resets => {
                Ok("some counters fall or jump, because two senders disagree on them")
            }
            Caveat::FalseResets => Err(Miss::Final(format!(
                "{text}. Export each server of an HA pair with --keep-replicas, leave the series \
                 out with --match, or accept that with --allow-false-resets"
            ))),
            Caveat::Incomplete => Err(Miss::Passing(format!("{text}. {INCOMPLETE}"))),
            Caveat::Downsampled => Err(Miss::Final(
                "only downsampled data is left. Give a later --start, or --allow-downsampled for \
                 the mean of each window"
                    .to_owned(),
            )),
            Caveat::ShardsMerged => Err(Miss::Final(format!("{text}. See --keep-replicas"))),
            Caveat::NotRestored => Err(Miss::Final(format!("{text}. See --allow-incomplete"))),
        }
    }

    fn message(&self, piece: &Piece) -> Bytes {
        let metrics = piece.metrics.as_ref().map(|names| LabelMatcher {
            r#type: Type::Re.into(),
            name: METRIC_NAME.to_owned(),
            value: notation::any_metric(names),
        });
        let queries = self.selectors.iter().map(|matchers| Query {
            start_timestamp_ms: piece.start_ms,
            end_timestamp_ms: piece.end_ms - 1,
            matchers: matchers.iter().map(matcher_of).chain(metrics.clone()).collect(),
            hints: None,
        });
        let request = ReadRequest {
            queries: queries.map(|query| query.encode_to_vec().into()).collect(),
            accepted_response_types: vec![ResponseType::StreamedXorChunks.into()],
        };
        let packed = snap::raw::Encoder::new().compress_vec(&request.encode_to_vec());
        packed.expect("it is far smaller than 4 GiB").into()
    }

    fn question(&self, path: &[&str]) -> Result<Question, Miss> {
        let question = Question::below_api(&self.flags.node, path);
        let partial = self.flags.allow_incomplete.to_string();
        Ok((question.map_err(|error| Miss::Final(error.to_string()))?)
            .with("tenant", self.tenant.as_str())
            .with("tenant_label", "false")
            .with("export", "true")
            .with("count_as_read", "false")
            .with("partial_response", &partial)
            .waiting(RESPONSE_TIMEOUT))
    }

    async fn fetch(&self, question: &Question) -> Result<(HeaderMap, Bytes), Miss> {
        let began = Instant::now();
        let response = question.response().await;
        let mut response = response.map_err(|error| match self.has_responded.get() {
            true => Miss::Passing(error.to_string()),
            false => Miss::Final(error.to_string()),
        })?;
        self.has_responded.set(true);
        let mut body = Vec::new();
        let broken = |error| Miss::Passing(question.unanswered(&error).to_string());
        while let Some(part) = response.chunk().await.map_err(broken)? {
            if body.len() + part.len() > BODY_BYTES_MAX {
                return Err(Miss::TooLarge(format!("a response has over {BODY_BYTES_MAX} bytes")));
            }
            body.extend_from_slice(&part);
        }
        let status = response.status().as_u16();
        if status == 200 {
            return Ok((response.headers().clone(), body.into()));
        }
        let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let text = String::from_utf8_lossy(&body);
        let why = printable(&format!("{:.600}", json["error"].as_str().unwrap_or(text.trim())));
        Err(match status {
            // A policy that limits the length of queries gives 400.
            400 | 413 | 422 => Miss::TooLarge(why),
            503 | 504 if began.elapsed() > SLOW => Miss::TooLarge(why),
            503 if !self.flags.allow_incomplete => Miss::Passing(format!("{why}. {INCOMPLETE}")),
            429 | 502..=504 => Miss::Passing(why),
            _ if json.is_object() => Miss::Final(question.refused(status, &body).to_string()),
            _ => Miss::Final(format!("{} responds with {status}: {why}", question.origin())),
        })
    }
}

fn matcher_of(matcher: &Matcher) -> LabelMatcher {
    let kind = match matcher.op() {
        MatchOp::Equal => Type::Eq,
        MatchOp::NotEqual => Type::Neq,
        MatchOp::Regex => Type::Re,
        MatchOp::NotRegex => Type::Nre,
    };
    LabelMatcher { r#type: kind.into(), name: matcher.name().into(), value: matcher.value().into() }
}
