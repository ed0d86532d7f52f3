//! Explains to a client of HTTP/2 that these ports speak only HTTP/1. Most are senders of OTLP over
//! gRPC, which is the default of OpenTelemetry's SDKs.

use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n";
const ADVICE: &str = "granary does not accept gRPC or HTTP/2 on this port. Use OTLP over HTTP: the \
    Collector's exporter otlp_http, or OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf";
const LOG_EVERY: Duration = Duration::from_secs(600);
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const HTTP_1_1_REQUIRED: u32 = 13;

static LOGGED_AT: Mutex<Option<Instant>> = Mutex::new(None);

/// Logs the client, and returns the frames that end its connection with the advice.
pub(super) fn refuse(address: Option<SocketAddr>) -> Vec<u8> {
    let mut logged_at = LOGGED_AT.lock();
    if logged_at.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
        *logged_at = Some(Instant::now());
        tracing::warn!(address = address.map(tracing::field::display), "{ADVICE}");
    }
    let last_stream = [0; 4];
    let reason = [&last_stream, &HTTP_1_1_REQUIRED.to_be_bytes(), ADVICE.as_bytes()].concat();
    [frame(SETTINGS, &[]), frame(GOAWAY, &reason)].concat()
}

/// A frame without flags, for the whole connection.
fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind], &[0; 5], payload].concat()
}
