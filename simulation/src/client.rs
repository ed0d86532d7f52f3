//! A client of the nodes' HTTP ports over the simulated network, with a connection for each
//! request.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper::{Request, http};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use turmoil::net::TcpStream;

use crate::trace::SharedTrace;
use crate::world::socket::Traced;

/// A whole answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub status: u16,
    pub headers: http::HeaderMap,
    pub body: Bytes,
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// Nothing was sent.
    #[error("not connected: {0}")]
    NotSent(String),
    /// The request may have been carried out.
    #[error("no answer: {0}")]
    NoAnswer(String),
}

/// Sends a request to a port of a host and waits for the answer.
pub async fn send(
    host: &str,
    port: u16,
    request: Request<Full<Bytes>>,
    limit: Duration,
    trace: &SharedTrace,
) -> Result<Answer, SendError> {
    let connect = timeout(limit, TcpStream::connect((host, port)));
    let stream = match connect.await {
        Ok(Ok(stream)) => Traced::new(stream, trace.clone()),
        Ok(Err(error)) => return Err(SendError::NotSent(error.to_string())),
        Err(_) => return Err(SendError::NotSent(format!("no connection in {limit:?}"))),
    };
    match timeout(limit, exchange(stream, request)).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => Err(SendError::NoAnswer(error.to_string())),
        Err(_) => Err(SendError::NoAnswer(format!("none in {limit:?}"))),
    }
}

/// A text as the value of a parameter.
pub fn percent_encoded(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' | b'-' | b'.' => {
                encoded.push(char::from(byte));
            }
            _ => encoded.push_str(&format!("%{byte:02X}")),
        }
    }
    encoded
}

async fn exchange(stream: Traced, mut request: Request<Full<Bytes>>) -> io::Result<Answer> {
    let host = http::HeaderValue::from_static("simulated");
    request.headers_mut().entry(http::header::HOST).or_insert(host);
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    let connection = tokio::task::spawn_local(async move {
        // The request sees the same error.
        let _ = connection.await;
    });
    let answer = async {
        let response = sender.send_request(request).await.map_err(io::Error::other)?;
        let (head, body) = response.into_parts();
        let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
        Ok(Answer { status: head.status.as_u16(), headers: head.headers, body })
    }
    .await;
    connection.abort();
    answer
}
