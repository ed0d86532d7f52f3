//! Decodes the requests of remote read and of Thanos' StoreAPI.
//!
//! Sizes and counts are checked first: an empty message takes two bytes on the wire, and a hundred
//! in memory.

use std::io::Read;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};

use crate::remote_read::read_request::ResponseType;
use crate::remote_read::{Query, ReadRequest};
use crate::{MatchOp, Matcher, MatcherError, Regexes, thanos};

/// Most bytes of a request, compressed or not.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Most fields of a call or a query. Each matcher and each replica label is one.
pub const FIELDS_MAX: usize = 1024;
/// Most queries in a remote read.
pub const QUERIES_MAX: usize = 128;
/// Bytes before a gRPC message: whether it is compressed, and its length.
pub const GRPC_PREFIX_BYTES: usize = 5;

/// Why a request is refused. A retry does not help.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// Over [`REQUEST_BYTES_MAX`].
    #[error("the request has more than {REQUEST_BYTES_MAX} bytes")]
    TooLarge,
    /// Over [`FIELDS_MAX`].
    #[error("the request has more than {FIELDS_MAX} matchers, labels and other fields")]
    TooManyFields,
    /// Over [`QUERIES_MAX`].
    #[error("the request has {0} queries; at most {QUERIES_MAX} are taken")]
    TooManyQueries(usize),
    /// The compression is damaged, or is not snappy.
    #[error("the request is not valid snappy: {0}")]
    Snappy(String),
    /// The message is damaged, or of another type.
    #[error("the request is not valid protobuf: {0}")]
    Protobuf(#[from] prost::DecodeError),
    /// The body of a gRPC call is cut short, or has several messages.
    #[error("the call must have exactly one gRPC message")]
    Framing,
    /// The client takes neither samples nor chunks.
    #[error("accepted_response_types has neither SAMPLES nor STREAMED_XOR_CHUNKS")]
    ResponseType,
    /// A selector would select all series.
    #[error("a selector needs at least one matcher")]
    NoMatchers,
    /// A matcher has an operator that does not exist.
    #[error("the matcher type {0} is unknown")]
    MatcherType(i32),
    /// A regular expression is invalid or too large.
    #[error(transparent)]
    Matcher(#[from] MatcherError),
}

#[derive(Debug)]
pub struct RemoteRead {
    /// The queries, in the order of their answers.
    pub queries: Vec<RemoteQuery>,
    pub response_type: ResponseType,
}

#[derive(Debug)]
pub struct RemoteQuery {
    /// A series must match all of them.
    pub matchers: Vec<Matcher>,
    /// First timestamp, inclusive.
    pub start_ms: i64,
    /// Last timestamp, inclusive.
    pub end_ms: i64,
    /// The function around the selector; `series` if the client needs only labels.
    pub function: String,
}

/// Decodes the compressed body of a remote read. Its regular expressions may take long to compile.
pub fn decode_remote_read(body: &[u8]) -> Result<RemoteRead, RequestError> {
    if snap::raw::decompress_len(body).map_err(snappy_error)? > REQUEST_BYTES_MAX {
        return Err(RequestError::TooLarge);
    }
    let message = snap::raw::Decoder::new().decompress_vec(body).map_err(snappy_error)?;
    check_fields(&message)?;
    let request = ReadRequest::decode(Bytes::from(message))?;
    if request.queries.len() > QUERIES_MAX {
        return Err(RequestError::TooManyQueries(request.queries.len()));
    }
    // Clients from before the streamed form name no type.
    let oldest = request.accepted_response_types.is_empty().then_some(ResponseType::Samples);
    let response_type = request.accepted_response_types().next().or(oldest);
    let response_type = response_type.ok_or(RequestError::ResponseType)?;
    let mut regexes = Regexes::default();
    let queries = request.queries.into_iter().map(|query| decode_query(query, &mut regexes));
    Ok(RemoteRead { queries: queries.collect::<Result<_, _>>()?, response_type })
}

fn decode_query(message: Bytes, regexes: &mut Regexes) -> Result<RemoteQuery, RequestError> {
    check_fields(&message)?;
    let query = Query::decode(message)?;
    if query.matchers.is_empty() {
        return Err(RequestError::NoMatchers);
    }
    let mut matchers = Vec::new();
    for matcher in &query.matchers {
        matchers.push(regexes.matcher(&matcher.name, op_of(matcher.r#type)?, &matcher.value)?);
    }
    let mut start_ms = query.start_timestamp_ms;
    let mut end_ms = query.end_timestamp_ms;
    let hints = query.hints.unwrap_or_default();
    // The query has the time of a whole expression, and the hints that of this selector.
    if hints.end_ms != 0 {
        start_ms = start_ms.max(hints.start_ms);
        end_ms = end_ms.min(hints.end_ms);
    }
    Ok(RemoteQuery { matchers, start_ms, end_ms, function: hints.func })
}

/// Checks the body of a gRPC call, and returns it without compression. A compressed message must
/// be in snappy's framed format, which Thanos uses.
pub fn plain_grpc_body(body: Bytes) -> Result<Bytes, RequestError> {
    let ([flag, length @ ..], message) =
        body.split_first_chunk::<GRPC_PREFIX_BYTES>().ok_or(RequestError::Framing)?;
    if *flag > 1 || u32::from_be_bytes(*length) as usize != message.len() {
        return Err(RequestError::Framing);
    }
    let plain = if *flag == 1 { decompress_grpc(message)? } else { body };
    if plain.len() > GRPC_PREFIX_BYTES + REQUEST_BYTES_MAX {
        return Err(RequestError::TooLarge);
    }
    check_fields(&plain[GRPC_PREFIX_BYTES..])?;
    Ok(plain)
}

/// Stops one byte after the limit.
fn decompress_grpc(message: &[u8]) -> Result<Bytes, RequestError> {
    let mut plain = vec![0; GRPC_PREFIX_BYTES];
    let mut decoder = snap::read::FrameDecoder::new(message).take(REQUEST_BYTES_MAX as u64 + 1);
    let length = decoder.read_to_end(&mut plain).map_err(snappy_error)? as u32;
    plain[1..GRPC_PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    Ok(plain.into())
}

/// Compiles the matchers of a call of the StoreAPI. That may take long.
pub fn thanos_matchers(sent: &[thanos::LabelMatcher]) -> Result<Vec<Matcher>, RequestError> {
    let mut regexes = Regexes::default();
    let mut matchers = Vec::new();
    for matcher in sent {
        matchers.push(regexes.matcher(&matcher.name, op_of(matcher.r#type)?, &matcher.value)?);
    }
    Ok(matchers)
}

/// Both protocols have the same numbers.
fn op_of(number: i32) -> Result<MatchOp, RequestError> {
    match number {
        0 => Ok(MatchOp::Equal),
        1 => Ok(MatchOp::NotEqual),
        2 => Ok(MatchOp::Regex),
        3 => Ok(MatchOp::NotRegex),
        _ => Err(RequestError::MatcherType(number)),
    }
}

fn check_fields(mut message: &[u8]) -> Result<(), RequestError> {
    for _ in 0..FIELDS_MAX {
        if message.is_empty() {
            break;
        }
        let (number, wire_type) = decode_key(&mut message)?;
        skip_field(wire_type, number, &mut message, DecodeContext::default())?;
    }
    if message.is_empty() { Ok(()) } else { Err(RequestError::TooManyFields) }
}

fn snappy_error(error: impl ToString) -> RequestError {
    RequestError::Snappy(error.to_string())
}

#[cfg(test)]
mod tests;
