//! The small key-value store for metadata that can be rebuilt: a trait with an implementation over
//! sled and one in memory.
//!
//! sled opens damaged files without an error and then lacks keys. So values are checked when they
//! are read, and a store that lost keys is recognised at open and moved aside. Store nothing here
//! that cannot be rebuilt.

use std::fmt::Debug;
use std::io;

#[cfg(test)]
mod conformance;
pub mod memory;
pub(crate) mod sled_store;

pub use memory::MemoryStore;
pub use sled_store::SledStore;

/// Longest key in bytes.
pub(crate) const KEY_BYTES_MAX: usize = 1024;
/// Longest value in bytes.
pub(crate) const VALUE_BYTES_MAX: usize = 64 << 20;

pub type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Put(Vec<u8>, Vec<u8>),
    Delete(Vec<u8>),
}

/// A small ordered store of bytes. Calls may block for a moment. Changes are durable after
/// [`flush`].
///
/// [`flush`]: KeyValue::flush
pub trait KeyValue: Send + Sync + Debug {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>>;
    /// Pairs whose key starts with `prefix`, in key order.
    fn scan_prefix(&self, prefix: &[u8]) -> io::Result<Pairs>;
    /// Applies all changes or none. Of two changes of a key the later one wins.
    fn apply_batch(&self, ops: Vec<Op>) -> io::Result<()>;
    /// Makes all changes durable.
    fn flush(&self) -> io::Result<()>;

    fn put(&self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.apply_batch(vec![Op::Put(key.to_vec(), value.to_vec())])
    }

    /// Removes a key, if it is there.
    fn delete(&self, key: &[u8]) -> io::Result<()> {
        self.apply_batch(vec![Op::Delete(key.to_vec())])
    }
}

/// Refuses keys and values over the limits.
fn check(ops: &[Op]) -> io::Result<()> {
    let fits = ops.iter().all(|op| match op {
        Op::Put(key, value) => key.len() <= KEY_BYTES_MAX && value.len() <= VALUE_BYTES_MAX,
        Op::Delete(key) => key.len() <= KEY_BYTES_MAX,
    });
    if fits {
        return Ok(());
    }
    let text = format!(
        "a key over {KEY_BYTES_MAX} bytes (KEY_BYTES_MAX) or a value over {VALUE_BYTES_MAX} bytes \
         (VALUE_BYTES_MAX)"
    );
    Err(io::Error::new(io::ErrorKind::InvalidInput, text))
}
