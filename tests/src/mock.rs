//! An HTTP server that responds as a test says, and can forward requests as a proxy does.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::clock::beside;
use crate::{http, ports};

/// A request or a response.
#[derive(Clone, Debug, Default)]
pub struct Message {
    /// Its first line, such as `GET /a HTTP/1.1` or `HTTP/1.1 200 OK`.
    pub line: String,
    /// With names in lower case.
    pub headers: Vec<(String, String)>,
    /// Without any framing.
    pub body: Vec<u8>,
}

/// A server that runs until it is dropped. Each request has a thread and a connection of its own.
pub struct Mock {
    /// Where it listens.
    pub address: SocketAddr,
    stop: Arc<AtomicBool>,
}

impl Mock {
    /// Starts one on a free port.
    pub fn start(respond: impl Fn(Message) -> Message + Send + Sync + 'static) -> Mock {
        let address = ports::free();
        let listener = TcpListener::bind(address).expect("a port that was free just now");
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let respond = Arc::new(respond);
        beside(move || {
            let streams = listener.incoming().take_while(|_| !stopped.load(Ordering::SeqCst));
            for stream in streams.flatten() {
                let respond = respond.clone();
                beside(move || respond(Message::read(&stream, true)?).write(&stream));
            }
        });
        Mock { address, stop }
    }
}

impl Drop for Mock {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        // Wakes the thread, which then sees that it must stop.
        let _ = TcpStream::connect(self.address);
    }
}

impl Message {
    /// A response.
    pub fn of(status: u16, body: &str) -> Message {
        let response = Message { line: format!("HTTP/1.1 {status} -"), ..Message::default() };
        response.with_body(body.into())
    }

    /// The value of a header; "" if it is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers.iter().find(|(own, _)| own == name).map_or("", |(_, value)| value)
    }

    /// Sets a header, or with "" removes it.
    pub fn with(mut self, name: &str, value: &str) -> Message {
        self.headers.retain(|(own, _)| own != name);
        self.headers.extend((!value.is_empty()).then(|| (name.to_owned(), value.to_owned())));
        self
    }

    /// Replaces the body.
    pub fn with_body(self, body: Vec<u8>) -> Message {
        let length = body.len().to_string();
        Message { body, ..self.with("content-length", &length) }
    }

    /// Sends this request to a server, and returns its response.
    pub fn forward(&self, server: SocketAddr) -> Message {
        let response = http::connect(server).and_then(|stream| {
            // This version has no chunks.
            Message { line: self.line.replace("HTTP/1.1", "HTTP/1.0"), ..self.clone() }
                .write(&stream)?;
            Message::read(&stream, false)
        });
        response.unwrap_or_else(|error| Message::of(502, &error.to_string()))
    }

    fn read(stream: &TcpStream, is_request: bool) -> io::Result<Message> {
        let mut reader = BufReader::new(stream);
        let mut lines = reader.by_ref().lines();
        let line = lines.next().ok_or(io::ErrorKind::UnexpectedEof)??;
        let mut message = Message { line, ..Message::default() };
        while let Some((name, value)) =
            lines.next().transpose()?.unwrap_or_default().split_once(':')
        {
            message.headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
        let length = message.header("content-length").parse().unwrap_or(0);
        reader.take(if is_request { length } else { u64::MAX }).read_to_end(&mut message.body)?;
        Ok(message)
    }

    fn write(self, mut stream: &TcpStream) -> io::Result<()> {
        let Message { line, headers, body } = self.with("connection", "close");
        let headers = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n"));
        let head = format!("{line}\r\n{}\r\n", String::from_iter(headers));
        stream.write_all(&[head.as_bytes(), &body].concat())
    }
}
