//! A mock of the XML API of Google Cloud Storage: one bucket in memory, with short pages of lists.
//!
//! It takes each bearer token that looks like a signed JWT, and checks no signature.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use crate::clock::beside;
use crate::ports;

/// Name of the bucket.
pub const BUCKET: &str = "metrics";
const PAGE_OBJECTS: usize = 7;

/// A server that runs until it is dropped.
pub struct Gcs {
    /// The value for `STORAGE_EMULATOR_HOST`.
    pub address: SocketAddr,
    stop: Arc<AtomicBool>,
    objects: Arc<Mutex<Objects>>,
}

struct Request {
    method: String,
    bucket: String,
    key: String,
    parameters: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

struct Response {
    status: u16,
    more_headers: String,
    body: Vec<u8>,
}

#[derive(Default)]
struct Objects {
    whole: BTreeMap<String, Vec<u8>>,
    /// Of unfinished uploads, by key and number.
    parts: BTreeMap<String, BTreeMap<u32, Vec<u8>>>,
    uploads: usize,
    /// The end of the keys that cannot be deleted.
    refused: Option<&'static str>,
    /// Uploads with this text wait in `held`.
    holds: Option<&'static str>,
    held: Vec<(Request, TcpStream)>,
    faults: usize,
}

impl Gcs {
    /// Starts one on a free port.
    pub fn start() -> Gcs {
        let address = ports::free();
        let listener = TcpListener::bind(address).expect("a port that was free just now");
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let objects = Arc::new(Mutex::new(Objects::default()));
        let served = objects.clone();
        beside(move || {
            for stream in listener.incoming().take_while(|_| !stopped.load(Ordering::SeqCst)) {
                // A client whose connection broke tries again.
                let _ = stream.and_then(|stream| {
                    let request = Request::read(&stream)?;
                    lock(&served).serve(request, stream)
                });
            }
        });
        Gcs { address, stop, objects }
    }

    /// Number of objects that came in parts.
    pub fn uploads_in_parts(&self) -> usize {
        lock(&self.objects).uploads
    }

    /// The keys of all objects.
    pub fn keys(&self) -> Vec<String> {
        lock(&self.objects).whole.keys().cloned().collect()
    }

    /// Stores an object.
    pub fn put(&self, key: &str, bytes: &[u8]) {
        lock(&self.objects).whole.insert(key.to_owned(), bytes.to_vec());
    }

    /// Refuses to delete objects whose keys end with `suffix`.
    pub fn refuse_deletions_of(&self, suffix: Option<&'static str>) {
        lock(&self.objects).refused = suffix;
    }

    /// Lets uploads that contain `text` wait until the next call.
    pub fn hold_uploads_with(&self, text: Option<&'static str>) {
        let mut objects = lock(&self.objects);
        objects.holds = text;
        for (request, stream) in std::mem::take(&mut objects.held) {
            // The client may have given up.
            let _ = objects.serve(request, stream);
        }
    }

    /// Number of requests that were refused or held.
    pub fn faults(&self) -> usize {
        lock(&self.objects).faults
    }
}

fn lock(objects: &Mutex<Objects>) -> MutexGuard<'_, Objects> {
    objects.lock().expect("the mock has not panicked")
}

impl Drop for Gcs {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        // Wakes the thread, which then sees that it must stop.
        let _ = TcpStream::connect(self.address);
    }
}

impl Request {
    fn read(stream: &TcpStream) -> io::Result<Request> {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let lines: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let first: Vec<&str> = lines.first().into_iter().flat_map(|line| line.split(' ')).collect();
        let [method, target, _] = first[..] else { return Err(io::Error::other("no request")) };
        let headers = lines.iter().filter_map(|line| line.split_once(": "));
        let headers: BTreeMap<_, _> =
            headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
        let length = headers.get("content-length").and_then(|length| length.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body)?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let (bucket, key) = path[1..].split_once('/').unwrap_or((&path[1..], ""));
        let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        Ok(Request {
            method: method.to_owned(),
            bucket: decoded(bucket),
            key: decoded(key),
            parameters: pairs.map(|(name, value)| (name.to_owned(), decoded(value))).collect(),
            headers,
            body,
        })
    }

    fn parameter(&self, name: &str) -> &str {
        self.parameters.get(name).map_or("", String::as_str)
    }
}

fn decoded(text: &str) -> String {
    let mut pieces = text.split('%');
    let mut bytes = Vec::from(pieces.next().unwrap_or_default());
    for piece in pieces {
        bytes.push(u8::from_str_radix(&piece[..2], 16).expect("two hex digits"));
        bytes.extend(piece[2..].bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

impl Response {
    fn new(status: u16, body: impl Into<Vec<u8>>) -> Response {
        Response { status, more_headers: String::new(), body: body.into() }
    }

    fn error(status: u16, code: &str) -> Response {
        Response::new(status, format!("<Error><Code>{code}</Code></Error>"))
    }
}

impl Objects {
    fn serve(&mut self, request: Request, mut stream: TcpStream) -> io::Result<()> {
        if self.holds.is_some_and(|text| String::from_utf8_lossy(&request.body).contains(text)) {
            self.faults += 1;
            self.held.push((request, stream));
            return Ok(());
        }
        let is_head = request.method == "HEAD";
        let Response { status, more_headers, body } = self.answer(request);
        let head = format!(
            "HTTP/1.1 {status} -\r\nConnection: close\r\nETag: \"1\"\r\n{more_headers}\
             Last-Modified: Mon, 05 Jan 2026 00:00:00 GMT\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        stream.write_all(&[head.as_bytes(), if is_head { &[] } else { &body }].concat())
    }

    fn answer(&mut self, request: Request) -> Response {
        let token = request.headers.get("authorization");
        if !token.is_some_and(|t| t.starts_with("Bearer ey") && t.split('.').count() == 3) {
            return Response::error(403, "AccessDenied");
        }
        if request.bucket != BUCKET {
            return Response::error(404, "NoSuchBucket");
        }
        if request.method == "DELETE" && self.refused.is_some_and(|end| request.key.ends_with(end))
        {
            self.faults += 1;
            return Response::error(403, "RetentionPolicyNotMet");
        }
        if request.parameters.keys().any(|name| name.starts_with("upload")) {
            return self.upload_in_parts(request);
        }
        let found = match request.method.as_str() {
            "GET" if request.key.is_empty() => Some(self.list(&request)),
            "GET" | "HEAD" => self.whole.get(&request.key).map(|bytes| read(bytes, &request)),
            "DELETE" => self.whole.remove(&request.key).map(|_| Response::new(204, "")),
            "PUT" => {
                self.whole.insert(request.key, request.body);
                Some(Response::new(200, ""))
            }
            _ => Some(Response::error(405, "MethodNotAllowed")),
        };
        found.unwrap_or_else(|| Response::error(404, "NoSuchKey"))
    }

    fn upload_in_parts(&mut self, request: Request) -> Response {
        if let Ok(number) = request.parameter("partNumber").parse() {
            self.parts.entry(request.key).or_default().insert(number, request.body);
            return Response::new(200, "");
        }
        let parts = self.parts.remove(&request.key).unwrap_or_default();
        if request.method == "POST" && request.parameters.contains_key("uploadId") {
            self.whole.insert(request.key, parts.into_values().flatten().collect());
            self.uploads += 1;
        }
        Response::new(200, "<Result><UploadId>1</UploadId><ETag>1</ETag></Result>")
    }

    fn list(&self, request: &Request) -> Response {
        let prefix = request.parameter("prefix");
        let after = request.parameter("continuation-token").max(request.parameter("start-after"));
        let all = self.whole.iter().filter(|(key, _)| key.starts_with(prefix) && ***key > *after);
        let mut text = "<ListBucketResult>".to_owned();
        for (number, (key, bytes)) in (1..=PAGE_OBJECTS).zip(all) {
            let slash = key[prefix.len()..].find('/');
            let _ = match slash.filter(|_| request.parameter("delimiter") == "/") {
                Some(at) => {
                    let folder = &key[..=prefix.len() + at];
                    write!(text, "<CommonPrefixes><Prefix>{folder}</Prefix></CommonPrefixes>")
                }
                None => write!(
                    text,
                    "<Contents><Key>{key}</Key><Size>{}</Size>\
                     <LastModified>2026-01-05T00:00:00Z</LastModified></Contents>",
                    bytes.len()
                ),
            };
            if number == PAGE_OBJECTS {
                let _ = write!(text, "<NextContinuationToken>{key}</NextContinuationToken>");
            }
        }
        Response::new(200, text + "</ListBucketResult>")
    }
}

fn read(bytes: &[u8], request: &Request) -> Response {
    let range = request.headers.get("range").and_then(|range| {
        let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
        Some(first.parse::<usize>().ok()?..last.parse().map_or(usize::MAX, |last: usize| last + 1))
    });
    let Some(range) = range else { return Response::new(200, bytes) };
    let end = range.end.min(bytes.len());
    if range.start >= end {
        return Response::error(416, "InvalidRange");
    }
    let more_headers =
        format!("Content-Range: bytes {}-{}/{}\r\n", range.start, end - 1, bytes.len());
    Response { status: 206, more_headers, body: bytes[range.start..end].to_vec() }
}
