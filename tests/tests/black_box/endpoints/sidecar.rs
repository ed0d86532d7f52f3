//! A store that announces one external label as a sidecar does, and may fail in several ways.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use futures::stream::{self, StreamExt};
use http_body_util::StreamBody;
use hyper::body::{Bytes, Frame};
use prost::Message;
use proto::thanos::info::StoreInfo;
use proto::thanos::{self as pb, AggrChunk};
use proto::wire::put_bytes_field;
use tests::clock::now_ms;
use tests::ports;
use tokio::runtime::Runtime;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    None,
    /// No call gets a response.
    Frozen,
    DamagedChunk,
    /// The stream ends without a status.
    CutShort,
    Endless,
}

/// It has one series `up`, with a sample each second of the last minutes.
pub struct Sidecar {
    pub address: SocketAddr,
    fault: Arc<Mutex<Fault>>,
    _runtime: Runtime,
}

impl Sidecar {
    pub fn start(cluster: &'static str) -> Sidecar {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().expect("a runtime");
        let address = ports::free();
        let fault = Arc::new(Mutex::new(Fault::None));
        let current = fault.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            respond(request, cluster, *current.lock().expect("no panic"))
        });
        runtime.spawn(tonic::transport::Server::builder().serve(address, service));
        Sidecar { address, fault, _runtime: runtime }
    }

    pub fn set(&self, fault: Fault) {
        *self.fault.lock().expect("no panic") = fault;
    }
}

async fn respond(
    request: Request<Body>,
    cluster: &str,
    mut fault: Fault,
) -> Result<Response<Body>, Infallible> {
    if fault == Fault::Frozen {
        std::future::pending::<()>().await;
    }
    if request.uri().path().ends_with("/LabelValues") {
        // As Prometheus 2 does for a name with a dot.
        return Ok(tonic::Status::invalid_argument("got 400: invalid label name").into_http());
    }
    let labels = [("__name__", "up"), ("cluster", cluster)]
        .map(|(name, value)| pb::Label { name: name.to_owned(), value: value.to_owned() });
    let mut message = Vec::new();
    if request.uri().path().ends_with("/Info") {
        fault = Fault::None;
        let announced = pb::ZLabelSet { labels: labels[1..].to_vec() };
        put_bytes_field(&mut message, 1, &announced.encode_to_vec());
        put_bytes_field(&mut message, 2, b"sidecar");
        let store = StoreInfo { max_time: i64::MAX, ..StoreInfo::default() };
        put_bytes_field(&mut message, 3, &store.encode_to_vec());
    } else if request.uri().path().ends_with("/Series") {
        let series = pb::Series { labels: labels.into(), chunks: vec![chunk(fault)] };
        put_bytes_field(&mut message, 1, &series.encode_to_vec());
    }
    let framed = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
    // Tiny frames would hold up the calls of Info, and the endpoint would count as down.
    let copies = if fault == Fault::Endless { (16 << 10) / framed.len() } else { 1 };
    let framed = Bytes::from(framed.repeat(copies));
    let count = if fault == Fault::Endless { usize::MAX } else { 1 };
    let mut status = HeaderMap::new();
    status.insert("grpc-status", HeaderValue::from_static("0"));
    let end = stream::iter((fault != Fault::CutShort).then(|| Frame::trailers(status)));
    let frames = stream::repeat(framed).take(count).map(Frame::data).chain(end);
    Ok(Response::new(Body::new(StreamBody::new(frames.map(Ok::<_, Infallible>)))))
}

fn chunk(fault: Fault) -> AggrChunk {
    let now_s = now_ms() / 1000;
    let samples = (now_s - 300..=now_s).map(|second| (second * 1000, 1.0));
    let mut chunk = storage::chunk::encode(samples).ok().flatten().expect("they fit");
    if fault == Fault::DamagedChunk {
        chunk.data.truncate(20);
    }
    let raw = Some(pb::Chunk { r#type: 0, data: chunk.data });
    AggrChunk { min_time: chunk.min_ms, max_time: chunk.max_ms, raw, ..AggrChunk::default() }
}
