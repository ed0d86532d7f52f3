//! The gRPC calls to a store. Responses arrive as plain bytes: generated code would allocate for
//! each label, and outside the query's memory budget.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use cluster::Channel;
use proto::TenantName;
use proto::thanos::ZLabelSet;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Request, Response, Status, Streaming};

use super::file::Owner;
use super::store::Store;
use proto::scope::TenantScope;

/// Most characters of a store's own text in a warning.
const TEXT_CHARS_MAX: usize = 500;
const UNREACHABLE: [ErrorKind; 4] = [
    ErrorKind::ConnectionRefused,
    ErrorKind::TimedOut,
    ErrorKind::HostUnreachable,
    ErrorKind::NetworkUnreachable,
];

/// The fields of Thanos' `InfoResponse` that a reader needs.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct StoreInfoReply {
    #[prost(message, repeated, tag = "1")]
    pub label_sets: Vec<ZLabelSet>,
    #[prost(string, tag = "2")]
    pub component_type: String,
    #[prost(message, optional, tag = "3")]
    pub store: Option<StoreInfo>,
    #[prost(message, optional, tag = "5")]
    pub metric_metadata: Option<()>,
    #[prost(message, optional, tag = "7")]
    pub exemplars: Option<()>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct StoreInfo {
    #[prost(int64, tag = "1")]
    pub min_time: i64,
    #[prost(int64, tag = "2")]
    pub max_time: i64,
    #[prost(message, repeated, tag = "6")]
    pub tsdb_infos: Vec<TsdbInfo>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct TsdbInfo {
    #[prost(message, optional, tag = "1")]
    pub labels: Option<ZLabelSet>,
    #[prost(int64, tag = "2")]
    pub min_time: i64,
    #[prost(int64, tag = "3")]
    pub max_time: i64,
}

pub(super) struct RawCall {
    pub path: &'static str,
    pub message: Bytes,
    /// Size limit for each message of the response.
    pub response_bytes_max: usize,
    pub time_limit: Option<Duration>,
}

impl Store {
    /// The `thanos-tenant` header, for a granary cluster that enforces tenancy.
    fn named_tenants(&self) -> Option<AsciiMetadataValue> {
        let Owner::Labeled(TenantScope::Only(tenants)) = &self.entry.spec.owner else {
            return None;
        };
        let names = Vec::from_iter(tenants.iter().map(TenantName::as_str)).join("|");
        names.parse().ok().filter(|_| self.remembered().is_some_and(|it| it.announced.is_granary()))
    }

    /// Also serves unary calls: on the wire, a single response is a stream too.
    pub(super) async fn call(&self, call: &RawCall) -> Result<Response<Streaming<Bytes>>, Status> {
        let channel = self.channel().ok_or_else(|| Status::unavailable("it is down"))?;
        match self.call_on(channel, call).await {
            // Proxies close a connection after a number of calls. The shared one may still be
            // closing, or be used up again by other calls, so the retry gets its own.
            Err(status) if status.source().is_some() => {
                self.call_on(self.connect().map_err(Status::unavailable)?, call).await
            }
            called => called,
        }
    }

    pub(super) async fn call_on(
        &self,
        channel: Channel,
        call: &RawCall,
    ) -> Result<Response<Streaming<Bytes>>, Status> {
        let mut request = Request::new(call.message.clone());
        if let Some(value) = &self.entry.spec.authorization {
            request.metadata_mut().insert("authorization", value.clone());
        }
        if let Some(value) = self.named_tenants() {
            request.metadata_mut().insert("thanos-tenant", value);
        }
        call.time_limit.into_iter().for_each(|limit| request.set_timeout(limit));
        let mut client = Grpc::new(channel).max_decoding_message_size(call.response_bytes_max);
        client.ready().await.map_err(|error| Status::from_error(error.into()))?;
        client.server_streaming(request, PathAndQuery::from_static(call.path), Raw).await
    }
}

pub(super) fn describe(status: &Status) -> String {
    let cause = std::iter::successors(status.source(), |error| Error::source(*error)).last();
    let text = shortened(&cause.map_or_else(|| status.message().to_owned(), ToString::to_string));
    if let Some((_, http)) = status.message().split_once("receiving response with status: ") {
        return format!("it, or a proxy before it, responds with HTTP {http} instead of gRPC");
    }
    let kind = cause.and_then(|it| it.downcast_ref::<io::Error>()).map(io::Error::kind);
    let is_unreachable = kind.is_some_and(|kind| UNREACHABLE.contains(&kind));
    match status.code() {
        Code::Unimplemented => format!("it does not offer this call of the StoreAPI: {text}"),
        Code::Unauthenticated => format!("it does not accept the credentials: {text}"),
        _ if text.contains("certificate") => text,
        _ if cause.is_some() && !is_unreachable => format!(
            "{text}; if this lasts, check that it is a gRPC port, and whether it needs TLS or a \
             client certificate (tls_config)"
        ),
        _ => text,
    }
}

pub(super) fn shortened(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }
}
