//! Lets through the URLs that Prometheus takes and actix would refuse without a word: those with a
//! plain `"`, `<`, `>` or UTF-8, as `curl -g` sends them, and those over 64 KiB.
//!
//! Request lines of HTTP/1 are rewritten before actix reads them. If it is in any way unclear where
//! the next request begins, the rest of the connection passes unchanged.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, BytesMut};
use percent_encoding::{AsciiSet, percent_encode};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::http2;
use super::long_urls::{self, LongUrls, Permit};

/// Longest URL that actix takes.
const URL_BYTES_MAX: usize = 65_534;
/// Longest head of a request that actix takes.
const LINE_BYTES_MAX: usize = 128 << 10;

/// Finds the request lines in the bytes of a connection.
struct Rewriter {
    urls: Rc<LongUrls>,
    line: Vec<u8>,
    /// For a request line that is longer than others may be.
    permit: Option<Permit>,
    /// Whether the rest of the request line is skipped.
    is_too_long: bool,
    is_in_head: bool,
    /// The length that the current head has announced.
    announced: Option<u64>,
    body_left: u64,
}

impl Rewriter {
    fn new(is_on: bool) -> Rewriter {
        let urls = Rc::new(LongUrls::default());
        urls.is_rewriting.set(is_on);
        Rewriter {
            urls,
            line: Vec::new(),
            permit: None,
            is_too_long: false,
            is_in_head: false,
            announced: None,
            body_left: 0,
        }
    }

    fn is_on(&self) -> bool {
        self.urls.is_rewriting.get()
    }

    fn push(&mut self, mut bytes: &[u8], out: &mut BytesMut) {
        while self.is_on() && !bytes.is_empty() {
            if self.body_left > 0 {
                let count = bytes.len().min(usize::try_from(self.body_left).unwrap_or(usize::MAX));
                out.put_slice(&bytes[..count]);
                self.body_left -= count as u64;
                bytes = &bytes[count..];
                continue;
            }
            let count = bytes.iter().position(|b| *b == b'\n').map_or(bytes.len(), |end| end + 1);
            let (piece, rest) = bytes.split_at(count);
            bytes = rest;
            if !self.is_too_long {
                self.line.extend_from_slice(piece);
            }
            let is_text = piece.iter().all(|b| !b.is_ascii_control() || b"\r\n\t".contains(b));
            if !is_text || self.line.len() > LINE_BYTES_MAX && !self.extend_limit() {
                self.stop(out);
            } else if piece.ends_with(b"\n") {
                self.end_line(out);
            }
        }
        out.put_slice(bytes);
    }

    /// Whether the line may go on. If it is too long, only its path is kept, so that the client
    /// gets an error with a reason.
    fn extend_limit(&mut self) -> bool {
        let Some(end) = self.line.iter().take(URL_BYTES_MAX).position(|b| *b == b'?') else {
            return false;
        };
        if self.is_in_head || !takes_long_urls(&String::from_utf8_lossy(&self.line[..end])) {
            return false;
        }
        self.permit = self.permit.take().or_else(Permit::acquire);
        if self.permit.is_none() || self.line.len() > long_urls::URL_BYTES_MAX {
            self.line = [&self.line[..end], b"? HTTP/1.1\r\n"].concat();
            self.is_too_long = true;
            self.permit = None;
        }
        true
    }

    fn stop(&mut self, out: &mut BytesMut) {
        self.urls.is_rewriting.set(false);
        self.permit = None;
        out.put_slice(&std::mem::take(&mut self.line));
    }

    fn end_line(&mut self, out: &mut BytesMut) {
        let is_clear = if self.is_in_head { self.header(out) } else { self.request_line(out) };
        if is_clear.is_some() {
            self.line.clear();
            self.line.shrink_to(URL_BYTES_MAX);
        } else {
            self.stop(out);
        }
    }

    fn request_line(&mut self, out: &mut BytesMut) -> Option<()> {
        let mut words = self.line.splitn(3, |byte| *byte == b' ');
        let (method, url, version) = (words.next()?, words.next()?, words.next()?);
        if !version.starts_with(b"HTTP/1.") || method == b"CONNECT" {
            return None;
        }
        let url = escaped(url);
        let is_too_long = std::mem::take(&mut self.is_too_long);
        let permit = self.permit.take();
        let is_long = is_too_long || url.len() > URL_BYTES_MAX;
        let long = url.split_once('?').filter(|(path, _)| is_long && takes_long_urls(path));
        let target = long.map_or(url.as_str(), |(path, _)| path);
        for piece in [method, b" ", target.as_bytes(), b" ", version] {
            out.put_slice(piece);
        }
        if let Some((_, query)) = long {
            let number = self.urls.keep((!is_too_long).then(|| query.to_owned()), permit);
            out.put_slice(format!("{}: {number}\r\n", long_urls::HEADER).as_bytes());
        }
        self.is_in_head = true;
        Some(())
    }

    fn header(&mut self, out: &mut BytesMut) -> Option<()> {
        if self.line == b"\r\n" || self.line == b"\n" {
            self.is_in_head = false;
            self.body_left = self.announced.take().unwrap_or(0);
        } else {
            let (name, value) = self.line.split_at(self.line.iter().position(|b| *b == b':')?);
            let name = name.trim_ascii();
            let unclear = ["transfer-encoding", "upgrade", long_urls::HEADER];
            if unclear.iter().any(|other| name.eq_ignore_ascii_case(other.as_bytes())) {
                return None;
            }
            if name.eq_ignore_ascii_case(b"content-length") {
                let length = str::from_utf8(value[1..].trim_ascii()).ok()?.parse().ok()?;
                if self.announced.replace(length).is_some() {
                    return None;
                }
            }
        }
        out.put_slice(&self.line);
        Some(())
    }
}

/// Only the query API looks for their parameters.
fn takes_long_urls(path: &str) -> bool {
    let is_query_api = path.contains("/api/v1/") && !path.contains("/v1/granary/");
    (is_query_api || path.ends_with("/federate")) && !path.contains("//")
}

fn escaped(url: &[u8]) -> String {
    const REFUSED: &AsciiSet = &AsciiSet::EMPTY.add(b'"').add(b'<').add(b'>').add(b'`');
    percent_encode(url, REFUSED).to_string()
}

/// A connection whose request lines are rewritten.
pub(super) struct LenientStream<S> {
    pub(super) inner: S,
    rewriter: Rewriter,
    rewritten: BytesMut,
    peer: Option<SocketAddr>,
    has_read: bool,
}

impl<S> LenientStream<S> {
    /// If it is not on, all bytes pass unchanged.
    pub(super) fn new(inner: S, is_on: bool, peer: Option<SocketAddr>) -> LenientStream<S> {
        let rewriter = Rewriter::new(is_on);
        LenientStream { inner, rewriter, rewritten: BytesMut::new(), peer, has_read: false }
    }

    /// For the data of the connection.
    pub(super) fn long_urls(&self) -> Rc<LongUrls> {
        self.rewriter.urls.clone()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> LenientStream<S> {
    /// Ends the connection if it begins as HTTP/2.
    fn poll_inner(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(cx, buffer))?;
        let is_first = !std::mem::replace(&mut self.has_read, true);
        if is_first && buffer.filled()[before..].starts_with(http2::PREFACE) {
            buffer.set_filled(before);
            // A new connection has room for these few bytes.
            let _ = Pin::new(&mut self.inner).poll_write(cx, &http2::refuse(self.peer));
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for LenientStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.rewritten.is_empty() {
            if !this.rewriter.is_on() {
                return this.poll_inner(cx, buffer);
            }
            let before = buffer.filled().len();
            ready!(this.poll_inner(cx, buffer))?;
            if buffer.filled().len() == before {
                return Poll::Ready(Ok(()));
            }
            this.rewriter.push(&buffer.filled()[before..], &mut this.rewritten);
            buffer.set_filled(before);
        }
        let count = this.rewritten.len().min(buffer.remaining());
        buffer.put_slice(&this.rewritten[..count]);
        this.rewritten.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for LenientStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    /// The output, and whether the rewriter is still on.
    fn rewrite(bytes: &[u8], piece_bytes: usize) -> (Vec<u8>, bool) {
        let mut rewriter = Rewriter::new(true);
        let mut out = BytesMut::new();
        bytes.chunks(piece_bytes).for_each(|piece| rewriter.push(piece, &mut out));
        ([&out[..], &rewriter.line].concat(), rewriter.is_on())
    }

    #[test]
    fn after_anything_unclear_nothing_is_changed() {
        for head in [
            "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n",
            "POST / HTTP/1.1\r\nContent-Length: 0\r\ncontent-length: 0\r\n\r\n",
            "POST / HTTP/1.1\r\nContent-Length: 0x1\r\n\r\n",
            "GET / HTTP/1.1\r\nGranary-Long-Query: match[]=up\r\n\r\n",
            "PRI * HTTP/2.0\r\n\r\n",
            "\u{16}\u{3}\u{1}",
            &"G".repeat(LINE_BYTES_MAX + 1),
        ] {
            let sent = format!("{head}GET /?q=\"a\" HTTP/1.1\r\n\r\n").into_bytes();
            assert_eq!(rewrite(&sent, 7), (sent, false));
        }
    }

    #[test]
    fn a_long_url_leaves_a_short_request_and_the_connection_goes_on() {
        for length in [URL_BYTES_MAX, 900 << 10, 5 << 20] {
            let line = format!("GET /api/v1/labels?{} HTTP/1.1\r\n\r\n", "a".repeat(length));
            let (found, is_on) = rewrite(line.repeat(2).as_bytes(), 8_000);
            let expected = [1, 2].map(|number| {
                format!("GET /api/v1/labels HTTP/1.1\r\n{}: {number}\r\n\r\n", long_urls::HEADER)
            });
            assert_eq!((String::from_utf8(found).unwrap(), is_on), (expected.concat(), true));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn only_urls_change(
            bodies in prop::collection::vec("(GET /\" HTTP/1.1\r\n|\r\n|.){0,9}", 1..5),
            piece_bytes in 1..99_usize,
        ) {
            let requests = |url: &str| -> Vec<u8> {
                let each = bodies.iter().map(|body| {
                    format!("POST {url} HTTP/1.1\r\nContent-Length: {}\r\n\r\n{body}", body.len())
                });
                each.collect::<String>().into_bytes()
            };
            let found = rewrite(&requests("/?q=\"\u{e4}\">0"), piece_bytes);
            prop_assert_eq!(found, (requests("/?q=%22%C3%A4%22%3E0"), true));
        }

        #[test]
        fn bytes_that_are_no_request_pass(bytes: Vec<u8>, piece_bytes in 1..99_usize) {
            prop_assert_eq!(rewrite(&bytes, piece_bytes).0, bytes);
        }
    }
}
