//! Generates the gRPC code that is private to this crate. See ADR 0042.

use tonic_build::manual::{self, Method, MethodBuilder, Service};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    println!("cargo:rerun-if-changed=../proto/proto/node.proto");
    let files = protox::compile(["peer.proto"], ["proto", "../proto/proto"])?;
    let builder = tonic_prost_build::configure().extern_path(".granary.rpc.v1", "::proto::rpc");
    builder.bytes(".").compile_fds(files)?;
    manual::Builder::new().build_client(false).compile(&[thanos_store(), thanos_info()]);
    Ok(())
}

/// Thanos fixes the names of these two services. A `.proto` file that imports the released messages
/// could not declare them again.
fn thanos_store() -> Service {
    let series = method("series", "Series").server_streaming();
    let service = Service::builder().package("thanos").name("Store").method(series.build());
    let service = service.method(method("label_names", "LabelNames").build());
    service.method(method("label_values", "LabelValues").build()).build()
}

fn thanos_info() -> Service {
    let service = Service::builder().package("thanos.info").name("Info");
    service.method(method("info", "Info").build()).build()
}

/// A call whose messages are in `src/thanos/rpc.rs`.
fn method(function: &str, call: &str) -> MethodBuilder {
    Method::builder()
        .name(function)
        .route_name(call)
        .input_type(format!("super::{call}Request"))
        .output_type(format!("super::{call}Response"))
        .codec_path("tonic_prost::ProstCodec")
}
