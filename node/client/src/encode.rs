//! The body of a remote-write 1.0 request: `prometheus.WriteRequest` in one snappy block.

use proto::remote_write::RequestWriter;

/// The body as it is sent; `None` when the request is larger than snappy can frame (4 GiB).
pub fn compress(request: &RequestWriter) -> Option<Vec<u8>> {
    snap::raw::Encoder::new().compress_vec(request.as_bytes()).ok()
}
