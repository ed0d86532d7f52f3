//! Compiles `proto/*.proto` without a system protoc.

const FILES: [&str; 7] =
    ["node", "peer", "raft", "thanos", "thanos_info", "remote_read", "exposition"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = protox::compile(FILES.map(|name| format!("proto/{name}.proto")), ["proto"])?;
    tonic_prost_build::configure().bytes(".").btree_map(".thanos").compile_fds(files)?;
    Ok(())
}
