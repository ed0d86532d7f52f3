//! A whole node in the process of the test, and the command line.

mod bucket;
mod cli;
mod entries;
mod fsync;

fn install_tls_provider() {
    rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
}
