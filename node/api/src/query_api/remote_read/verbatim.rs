//! What `export=true` changes for `granary export`: the queries are one selection, deltas stay as
//! they are, and a header says why the response may not have all raw samples.

use actix_web::http::header::HeaderValue;
use read::export::ExportRequest;
use read::notices::{Notice, NoticeEffect, Notices, ReaderKind};
use serde::{Deserialize, Serialize};

/// Each value is a JSON array of a [`Caveat`] and a text. Without caveats, one value is empty.
pub const CAVEATS_HEADER: &str = "x-granary-caveats";
/// `granary export` of 0.7.0 warns if it is missing.
pub(crate) const VERBATIM_HEADER: &str = "x-granary-verbatim";
const TEXT_CHARS_MAX: usize = 400;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Caveat {
    Incomplete,
    Downsampled,
    ShardsMerged,
    NotRestored,
    FalseResets,
}

/// A series that matches several selectors must appear once.
pub(super) fn joined(all: Vec<ExportRequest>) -> Option<ExportRequest> {
    let mut joined = all.into_iter().reduce(|mut joined, next| {
        joined.selectors.extend(next.selectors);
        joined
    })?;
    joined.keeps_deltas = true;
    Some(joined)
}

pub(super) fn caveats(notices: &Notices) -> Vec<HeaderValue> {
    let mut values = Vec::new();
    let missing = notices.iter().filter(|notice| notice.is_missing_data());
    for notice in missing.chain(notices.with(NoticeEffect::Warn, ReaderKind::Export)) {
        let caveat = match notice {
            Notice::ShardsAgree { .. } | Notice::ShardsMerged { .. } => Caveat::ShardsMerged,
            Notice::NotRestored { .. } => Caveat::NotRestored,
            Notice::ServersDisagree { .. } => Caveat::FalseResets,
            _ if notice.is_coarser() => Caveat::Downsampled,
            _ => Caveat::Incomplete,
        };
        let text = notice.to_string();
        let plain = text.chars().map(|it| if it.is_ascii_graphic() { it } else { ' ' });
        let value = serde_json::json!([caveat, String::from_iter(plain.take(TEXT_CHARS_MAX))]);
        values.extend(HeaderValue::try_from(value.to_string()));
    }
    if values.is_empty() {
        values.push(HeaderValue::from_static(""));
    }
    values
}
