//! Azurite, Microsoft's emulator of Azure Blob Storage.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::clock::wait_for;
use crate::process::Process;
use crate::{http, ports};

/// Longest wait for the server to take requests.
const READY_LIMIT: Duration = Duration::from_secs(90);
/// The key of the account `tests`.
pub const KEY: &str = "Z3JhbmFyeSB0ZXN0cw==";

/// A running server with an account and no container.
pub struct Azurite {
    address: SocketAddr,
    _process: Process,
}

impl Azurite {
    /// Starts `azurite-blob` with its log in `folder`, and waits until it takes requests.
    pub fn start(program: &Path, folder: &Path) -> Azurite {
        let address = ports::free();
        let mut command = Command::new(program);
        command.args(["--blobHost=127.0.0.1", &format!("--blobPort={}", address.port())]);
        command.args(["--inMemoryPersistence", "--disableTelemetry", "--silent"]);
        command.current_dir(folder).env("AZURITE_ACCOUNTS", format!("tests:{KEY}"));
        let mut process = Process::start("azurite", &mut command, &folder.join("azurite.log"));
        wait_for("Azurite to be ready", READY_LIMIT, || {
            process.assert_runs();
            http::get(address, "/")
        });
        Azurite { address, _process: process }
    }

    /// Objstore YAML with the key.
    pub fn yaml(&self, prefix: &str) -> String {
        let url = format!("http://{}/tests", self.address);
        let connection = format!("AccountName=tests;AccountKey={KEY};BlobEndpoint={url}");
        let config = format!("container: metrics, storage_connection_string: '{connection}'");
        format!("{{type: AZURE, prefix: {prefix}, config: {{{config}}}}}")
    }
}
