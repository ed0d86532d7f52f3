//! A small exporter: a real `/metrics` page over HTTP.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::clock::beside;
use crate::ports;

/// Longest wait for a request line.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// An exporter that serves until it is dropped.
pub struct Exporter {
    /// Where it serves.
    pub address: SocketAddr,
    stop: Arc<AtomicBool>,
}

impl Exporter {
    /// Starts one on a free port.
    pub fn start() -> Exporter {
        Exporter::serving("text/plain; version=0.0.4", text_page)
    }

    /// Starts one with other pages. `page` gets the number of the scrape.
    pub fn serving(content_type: &'static str, page: fn(u64) -> Vec<u8>) -> Exporter {
        let address = ports::free();
        let listener = TcpListener::bind(address).expect("a port that was free just now");
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        beside(move || serve(&listener, &stopped, content_type, page));
        Exporter { address, stop }
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        // Wakes the thread, which then sees that it must stop.
        let _ = TcpStream::connect(self.address);
    }
}

fn serve(listener: &TcpListener, stop: &AtomicBool, content_type: &str, page: fn(u64) -> Vec<u8>) {
    let scrapes = AtomicU64::new(0);
    for stream in listener.incoming() {
        if stop.load(Ordering::SeqCst) {
            return;
        }
        if let Ok(stream) = stream {
            // A scraper whose connection broke tries again.
            let _ = answer(stream, content_type, &page(scrapes.fetch_add(1, Ordering::Relaxed)));
        }
    }
}

fn answer(mut stream: TcpStream, content_type: &str, page: &[u8]) -> std::io::Result<()> {
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    let mut request = Vec::new();
    let mut piece = [0; 1024];
    while !request.windows(4).any(|four| four == b"\r\n\r\n") {
        match stream.read(&mut piece)? {
            0 => return Ok(()),
            read => request.extend_from_slice(&piece[..read]),
        }
    }
    let head = format!("HTTP/1.1 200 OK\r\nContent-Type: {content_type}\r\nConnection: close");
    write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n", page.len())?;
    stream.write_all(page)
}

fn text_page(scrapes: u64) -> Vec<u8> {
    let page = format!(
        "# HELP test_scrapes_total Scrapes answered.\n\
         # TYPE test_scrapes_total counter\n\
         test_scrapes_total {scrapes}\n\
         # HELP test_temperature_celsius A gauge with labels.\n\
         # TYPE test_temperature_celsius gauge\n\
         test_temperature_celsius{{room=\"cellar\"}} 11.5\n\
         test_temperature_celsius{{room=\"roof\"}} 23.25\n"
    );
    page.into_bytes()
}
