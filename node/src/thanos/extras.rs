//! Two fields of the StoreAPI that the generated messages lack. Those messages are released public
//! structs, so they cannot get new fields.

use std::collections::BTreeMap;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use prost::Message;
use proto::read_request::GRPC_PREFIX_BYTES;
use proto::thanos::{Label, ZLabelSet};
use proto::wire::{put_bytes_field, take_field};
use tonic::body::Body;
use tonic::codegen::http::Response;

/// `SeriesRequest.shard_info`.
const SHARD_INFO: u64 = 13;
/// `InfoResponse.label_sets`.
const LABEL_SETS: u64 = 1;

/// In the extensions of a `Store.Series` call for one shard of a query.
#[derive(Clone)]
pub(super) struct Sharded;

/// Whether the uncompressed body of a `Store.Series` call names a shard.
pub(super) fn is_sharded(body: &[u8]) -> bool {
    let mut message = body.get(GRPC_PREFIX_BYTES..).unwrap_or_default();
    std::iter::from_fn(|| take_field(&mut message)).any(|(number, _)| number == SHARD_INFO)
}

/// The encoded field of an `InfoResponse` that announces these labels. Empty without labels.
pub(super) fn label_set_field(labels: &BTreeMap<String, String>) -> Bytes {
    let mut field = Vec::new();
    if !labels.is_empty() {
        let labels = labels.clone().into_iter().map(|(name, value)| Label { name, value });
        let set = ZLabelSet { labels: labels.collect() };
        put_bytes_field(&mut field, LABEL_SETS, &set.encode_to_vec());
    }
    field.into()
}

/// Appends an encoded field to the only message of a response.
pub(super) async fn with_field(response: Response<Body>, field: &[u8]) -> Response<Body> {
    let (head, body) = response.into_parts();
    let collected = match body.collect().await {
        Ok(collected) => collected,
        Err(status) => return status.into_http(),
    };
    let trailers = collected.trailers().cloned().map(Ok);
    let frame = collected.to_bytes();
    // An error has no message.
    let Some(message) = frame.get(GRPC_PREFIX_BYTES..) else {
        return Response::from_parts(head, Body::empty());
    };
    let length = ((message.len() + field.len()) as u32).to_be_bytes();
    let frame = Bytes::from([&[0], &length[..], message, field].concat());
    let body = Full::new(frame).with_trailers(std::future::ready(trailers));
    Response::from_parts(head, Body::new(body))
}
