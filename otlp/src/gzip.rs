//! Decompresses a body, within the memory that the sink grants.

use std::io::Read;

use flate2::bufread::MultiGzDecoder;

use crate::{Error, Sink};

/// Deflate cannot compress by more than this factor.
const RATIO_MAX: usize = 1032;
const STEP_BYTES: usize = 32 << 10;

pub(crate) fn inflate(body: &[u8], sink: &mut dyn Sink) -> Result<Vec<u8>, Error> {
    // The announced size refuses a bomb before any work. A size that lies only costs the work up
    // to the limit.
    let mut reserved = announced_bytes(body).unwrap_or(0);
    sink.reserve_body(reserved)?;
    let mut inflated = Vec::with_capacity(reserved);
    let mut decoder = MultiGzDecoder::new(body);
    let mut step = vec![0; STEP_BYTES];
    loop {
        let read = decoder
            .read(&mut step)
            .map_err(|error| Error::Invalid(format!("the body is not gzip: {error}")))?;
        if read == 0 {
            return Ok(inflated);
        }
        let needed = inflated.len() + read;
        if needed > reserved {
            sink.reserve_body(needed - reserved)?;
            reserved = needed;
        }
        inflated.extend_from_slice(&step[..read]);
    }
}

/// The size in the trailer of the last member, if it can be true.
fn announced_bytes(body: &[u8]) -> Option<usize> {
    let trailer = body.strip_prefix(&[0x1f, 0x8b])?.last_chunk()?;
    let bytes = u32::from_le_bytes(*trailer) as usize;
    (bytes / RATIO_MAX <= body.len()).then_some(bytes)
}
