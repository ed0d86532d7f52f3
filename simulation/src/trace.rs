//! The trace of a run: a hash over everything that happened, and the last events as text.

use std::collections::VecDeque;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// Events that the report of a failure shows.
pub const EVENTS_MAX: usize = 40;

#[derive(Default)]
pub struct Trace {
    hash: Xxh3,
    events: VecDeque<String>,
}

impl Trace {
    /// Adds an event to the hash and to the last events.
    pub fn event(&mut self, event: String) {
        self.number(event.len() as u64);
        self.hash.update(event.as_bytes());
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(event);
    }

    /// Adds a number to the hash.
    pub fn number(&mut self, number: u64) {
        self.hash.update(&number.to_le_bytes());
    }

    /// Adds bytes to the hash.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.hash.update(bytes);
    }

    /// Adds delivered bytes to the hash. The order of the header lines of an HTTP/1 response does
    /// not count: the server keeps them in a map whose order depends on memory addresses.
    fn delivered(&mut self, bytes: &[u8]) {
        let head = head_length(bytes);
        let lines = bytes[..head].split(|byte| *byte == b'\n');
        self.number(lines.map(xxh3_64).fold(0, u64::wrapping_add));
        self.bytes(&bytes[head..]);
    }

    /// The hash of everything so far (xxh3, 64 bits).
    pub fn hash(&self) -> u64 {
        self.hash.digest()
    }

    /// The last events, oldest first.
    pub fn last_events(&self) -> impl Iterator<Item = &str> {
        self.events.iter().map(String::as_str)
    }
}

/// How many of the bytes are the head of an HTTP/1 response.
fn head_length(bytes: &[u8]) -> usize {
    if !bytes.starts_with(b"HTTP/1.") {
        return 0;
    }
    let end = bytes.windows(4).position(|four| four == b"\r\n\r\n");
    end.map_or(bytes.len(), |end| end + 2)
}

/// The trace that everything in a run shares.
#[derive(Clone, Default)]
pub struct SharedTrace {
    trace: Arc<Mutex<Trace>>,
}

impl fmt::Debug for SharedTrace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SharedTrace({:016x})", self.hash())
    }
}

impl SharedTrace {
    /// Adds an event to the hash and to the last events.
    pub fn event(&self, event: String) {
        tracing::debug!(target: "simulation::trace", "{event}");
        self.trace.lock().event(event);
    }

    /// Adds bytes that a connection delivered to the hash.
    pub fn delivered(&self, link: u64, bytes: &[u8]) {
        tracing::trace!(target: "simulation::trace", link, bytes = bytes.len(), "delivered");
        let mut trace = self.trace.lock();
        trace.number(link);
        trace.delivered(bytes);
    }

    /// Adds a change of a disk to the hash.
    pub fn file_operation(&self, disk: u64, kind: u64, path: &Path, number: u64) {
        tracing::trace!(target: "simulation::trace", kind, path = %path.display(), number, "file");
        let mut trace = self.trace.lock();
        trace.number(disk);
        trace.number(kind);
        trace.bytes(path.as_os_str().as_encoded_bytes());
        trace.number(number);
    }

    /// The hash of everything so far.
    pub fn hash(&self) -> u64 {
        self.trace.lock().hash()
    }

    /// The last events, oldest first.
    pub fn last_events(&self) -> Vec<String> {
        self.trace.lock().last_events().map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash_of(events: &[&str]) -> u64 {
        let mut trace = Trace::default();
        for event in events {
            trace.event((*event).to_owned());
        }
        trace.hash()
    }

    fn hash_delivered(bytes: &[u8]) -> u64 {
        let mut trace = Trace::default();
        trace.delivered(bytes);
        trace.hash()
    }

    #[test]
    fn order_and_borders_of_events_count() {
        assert_eq!(hash_of(&["a", "b"]), hash_of(&["a", "b"]));
        assert_ne!(hash_of(&["a", "b"]), hash_of(&["b", "a"]));
        assert_ne!(hash_of(&["ab", "c"]), hash_of(&["a", "bc"]));
    }

    #[test]
    fn headers_have_no_order_but_bodies_have() {
        let ok = hash_delivered(b"HTTP/1.1 200 OK\r\na: 1\r\nb: 2\r\n\r\nx\ny");
        assert_eq!(ok, hash_delivered(b"HTTP/1.1 200 OK\r\nb: 2\r\na: 1\r\n\r\nx\ny"));
        assert_ne!(ok, hash_delivered(b"HTTP/1.1 200 OK\r\na: 1\r\nb: 3\r\n\r\nx\ny"));
        assert_ne!(ok, hash_delivered(b"HTTP/1.1 200 OK\r\na: 1\r\nb: 2\r\n\r\ny\nx"));
        assert_ne!(hash_delivered(b"a: 1\nb: 2\n"), hash_delivered(b"b: 2\na: 1\n"));
    }

    #[test]
    fn only_the_last_events_are_kept() {
        let mut trace = Trace::default();
        (0..EVENTS_MAX + 3).for_each(|number| trace.event(number.to_string()));
        assert_eq!(trace.last_events().next(), Some("3"));
        assert_eq!(trace.last_events().count(), EVENTS_MAX);
    }
}
