//! A client that makes the calls of Thanos Query.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::TryStreamExt;
use hyper_util::rt::TokioIo;
use prost::Message;
use proto::is_stale;
use proto::thanos::series_response::Result as SeriesResult;
use proto::thanos::store_client::StoreClient;
use proto::thanos::{self as pb, AggrChunk, LabelMatcher, Series, SeriesRequest};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use storage::Chunk;
use storage::chunk::{Value, for_each_sample};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{IntoRequest, Status};

use super::{Found, LIMIT};

fn endpoint(address: SocketAddr) -> Endpoint {
    Endpoint::from_shared(format!("http://{address}")).expect("a valid URL").timeout(LIMIT)
}

pub fn plain(address: SocketAddr) -> Channel {
    endpoint(address).connect_lazy()
}

pub fn with_tls(address: SocketAddr, mut tls: ClientConfig) -> Channel {
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let tls = TlsConnector::from(Arc::new(tls));
    endpoint(address).connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
        let tls = tls.clone();
        async move {
            let socket = TcpStream::connect(address).await?;
            let name = ServerName::IpAddress(address.ip().into());
            Ok::<_, io::Error>(TokioIo::new(tls.connect(name, socket).await?))
        }
    }))
}

pub fn equal(name: &str, value: &str) -> LabelMatcher {
    LabelMatcher { r#type: 0, name: name.to_owned(), value: value.to_owned() }
}

/// A request for all samples of a metric.
pub fn request(metric: &str) -> SeriesRequest {
    let matchers = vec![equal("__name__", metric)];
    SeriesRequest { max_time: i64::MAX, matchers, ..SeriesRequest::default() }
}

/// The answer to `Store.Series`.
#[derive(Debug, Default)]
pub struct SeriesAnswer {
    pub series: Vec<Series>,
    pub warnings: Vec<String>,
    pub batches: usize,
}

pub async fn series(
    channel: &Channel,
    request: impl IntoRequest<SeriesRequest>,
) -> Result<SeriesAnswer, Status> {
    let mut messages = StoreClient::new(channel.clone()).series(request).await?.into_inner();
    let mut answer = SeriesAnswer::default();
    let mut encoded = Vec::new();
    while let Some(message) = messages.try_next().await? {
        match message.result.expect("a result") {
            SeriesResult::Series(series) => encoded.push(series),
            SeriesResult::Warning(warning) => answer.warnings.push(warning),
            SeriesResult::Batch(batch) => {
                answer.batches += 1;
                encoded.extend(batch.series);
            }
        }
    }
    answer.series.extend(encoded.into_iter().map(|one| Series::decode(one).expect("a series")));
    assert!(answer.series.is_sorted_by_key(pairs_of), "Thanos merges only sorted series");
    Ok(answer)
}

fn pairs_of(series: &Series) -> Vec<(String, String)> {
    series.labels.iter().map(|label| (label.name.clone(), label.value.clone())).collect()
}

impl SeriesAnswer {
    /// The value of a label in each series, with spaces between.
    pub fn values_of(&self, name: &str) -> String {
        let labels = self.series.iter().flat_map(|series| &series.labels);
        let values = labels.filter(|label| label.name == name).map(|label| label.value.as_str());
        Vec::from_iter(values).join(" ")
    }

    /// The samples from `start_ms` to `end_ms`, and the mean of each downsampled window.
    pub fn samples(&self, start_ms: i64, end_ms: i64) -> Found {
        let mut found = Found::new();
        for series in &self.series {
            let chunks = &series.chunks;
            assert!(chunks.is_sorted_by(|a, b| a.max_time < b.min_time), "chunks overlap");
            let all = chunks.iter().flat_map(means_of);
            let wanted = all.filter(|(ms, v)| (start_ms..=end_ms).contains(ms) && !is_stale(*v));
            found.entry(pairs_of(series).into_iter().collect()).or_default().extend(wanted);
        }
        found.retain(|_, samples| !samples.is_empty());
        found
    }
}

fn means_of(chunk: &AggrChunk) -> Vec<(i64, f64)> {
    if let Some(raw) = &chunk.raw {
        return decode(raw);
    }
    let [sums, counts] =
        [&chunk.sum, &chunk.count].map(|part| decode(part.as_ref().expect("asked")));
    sums.into_iter().zip(counts).map(|((ms, sum), (_, count))| (ms, sum / count)).collect()
}

fn decode(chunk: &pb::Chunk) -> Vec<(i64, f64)> {
    let encoding = u8::try_from(chunk.r#type + 1).expect("a known type");
    let chunk = Chunk { min_ms: 0, max_ms: 0, encoding, data: chunk.data.clone() };
    let mut samples = Vec::new();
    let decoded = for_each_sample(&chunk, |time_ms, value| match value {
        Value::Float(value) => samples.push((time_ms, value)),
        Value::Histogram(histogram) => samples.push((time_ms, histogram.count)),
    });
    decoded.expect("a valid chunk");
    samples
}
