//! A whole node in the process of the test, and the command line.

mod bucket;
mod cli;
mod entries;
mod fsync;

#[expect(deprecated, reason = "ring has no post-quantum key exchange; see deny.toml")]
fn install_tls_provider() {
    rustls::crypto::ring::default_provider().install_default().ok();
}
