//! SeaweedFS as a real S3 server.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::clock::wait_for;
use crate::http::{self, Framing, Request};
use crate::ports;
use crate::process::Process;

/// Longest wait for the server to take requests.
const READY_LIMIT: Duration = Duration::from_secs(60);
/// The key that may do everything.
const ACCESS_KEY: &str = "granary-tests";
pub const SECRET_KEY: &str = "the-right-secret";
/// Name of the bucket.
pub const BUCKET: &str = "metrics";

/// A running S3 server with an empty bucket.
pub struct Seaweed {
    /// Where it speaks S3.
    pub s3: SocketAddr,
    filer: SocketAddr,
    pub process: Process,
    command: Command,
    log: PathBuf,
}

impl Seaweed {
    /// Where it keeps the bucket, if it is started with this folder.
    pub fn data(folder: &Path) -> PathBuf {
        folder.join("seaweed/data")
    }

    /// Starts `weed` with its files below `folder`.
    pub fn start(weed: &Path, folder: &Path) -> Seaweed {
        let home = folder.join("seaweed");
        std::fs::create_dir_all(Seaweed::data(folder)).expect("room for a bucket");
        let identities = home.join("s3.json");
        std::fs::write(&identities, identities_json()).expect("room for a configuration");
        let s3 = ports::free();
        let filer = ports::free();
        let mut command = Command::new(weed);
        command.current_dir(&home).args(["server", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"]);
        command.arg("-dir=data").args(["-filer", "-s3", "-volume.max=20"]);
        command.arg("-master.volumeSizeLimitMB=256");
        // By default it refuses writes below 1% of free space, which may be many gigabytes.
        command.arg("-volume.minFreeSpace=64MiB");
        // Its default port would keep a second server from starting.
        command.arg("-s3.port.iceberg=0");
        command.arg(format!("-s3.config={}", identities.display()));
        command.arg(format!("-s3.port={}", s3.port()));
        command.arg(format!("-filer.port={}", filer.port()));
        for flag in ["master.port", "volume.port"] {
            command.arg(format!("-{flag}={}", ports::free().port()));
        }
        for flag in ["master.port.grpc", "volume.port.grpc", "filer.port.grpc", "s3.port.grpc"] {
            command.arg(format!("-{flag}={}", ports::free().port()));
        }
        let log = home.join("log");
        let process = Process::start("seaweed", &mut command, &log);
        Seaweed { s3, filer, process, command, log }
    }

    /// Starts it again after its process was killed.
    pub fn restart(&mut self) {
        self.process = Process::start("seaweed", &mut self.command, &self.log);
        self.wait_answer();
    }

    /// Waits until it takes requests, and makes the bucket.
    pub fn wait_ready(&mut self) {
        let path = format!("/buckets/{BUCKET}/");
        let filer = self.filer;
        wait_for("the bucket to be made", READY_LIMIT, || {
            self.process.assert_runs();
            let request = Request {
                method: "POST",
                path: &path,
                headers: &[],
                body: &[],
                framing: Framing::Length,
            };
            let response = http::send(filer, &request)?;
            if response.is_success() { Ok(()) } else { Err(response.body) }
        });
        self.wait_answer();
    }

    fn wait_answer(&self) {
        let s3 = self.s3;
        // Any answer will do: without a signature the server refuses the request.
        wait_for("the S3 server to answer", READY_LIMIT, || http::get(s3, "/").map(|_| ()));
    }

    /// Objstore YAML of the bucket with this secret, which may be wrong.
    pub fn yaml(&self, secret: &str) -> String {
        format!(
            "{{type: S3, config: {{bucket: {BUCKET}, endpoint: \"{}\", region: us-east-1, \
             access_key: {ACCESS_KEY}, secret_key: {secret}, insecure: true}}}}",
            self.s3
        )
    }

    /// Names below a folder of the bucket, as the file server lists them.
    pub fn names(&self, folder: &str) -> Vec<String> {
        let path = format!("/buckets/{BUCKET}/{folder}?limit=10000");
        let headers = [("Accept", "application/json")];
        let request = Request {
            method: "GET",
            path: &path,
            headers: &headers,
            body: &[],
            framing: Framing::Length,
        };
        let Ok(response) = http::send(self.filer, &request) else { return Vec::new() };
        let value: serde_json::Value = serde_json::from_str(&response.body).unwrap_or_default();
        let entries = value["Entries"].as_array().cloned().unwrap_or_default();
        entries
            .iter()
            .filter_map(|entry| entry["FullPath"].as_str()?.rsplit('/').next().map(str::to_owned))
            .collect()
    }
}

fn identities_json() -> String {
    format!(
        r#"{{"identities":[{{"name":"granary","credentials":[{{"accessKey":"{ACCESS_KEY}",
        "secretKey":"{SECRET_KEY}"}}],"actions":["Admin","Read","Write","List","Tagging"]}}]}}"#
    )
}
