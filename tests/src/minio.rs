//! MinIO as a real S3 server. Unlike SeaweedFS it checks regions, and encrypts.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::clock::wait_for;
use crate::process::Process;
use crate::tls::Ca;
use crate::{http, ports};

/// Longest wait for the server to take requests.
const READY_LIMIT: Duration = Duration::from_secs(60);
/// The key that may do everything.
pub const ACCESS_KEY: &str = "granary-tests";
/// Its secret, which looks like a number.
pub const SECRET_KEY: &str = "00112233";
/// Name of the bucket.
pub const BUCKET: &str = "metrics.example";
/// Name of the key for SSE-KMS.
pub const KMS_KEY: &str = "tests";

/// A running server in the region eu-west-1, with an empty bucket, behind TLS of its own CA.
pub struct Minio {
    /// Where it speaks S3.
    pub s3: SocketAddr,
    /// The certificate of its CA.
    pub ca_file: PathBuf,
    pub process: Process,
    data: PathBuf,
}

impl Minio {
    /// Starts `minio` with its files below `folder`, and waits until it takes requests.
    pub fn start(minio: &Path, folder: &Path) -> Minio {
        let home = folder.join("minio");
        let data = home.join("data");
        let certificates = home.join("certificates");
        for folder in [&data.join(BUCKET), &certificates] {
            std::fs::create_dir_all(folder).expect("room for a bucket");
        }
        let ca = Ca::create(&home);
        ca.sign("127.0.0.1").save(&home, "server");
        for (from, to) in [("server.crt", "public.crt"), ("server.key", "private.key")] {
            std::fs::rename(home.join(from), certificates.join(to)).expect("the files are there");
        }
        let s3 = ports::free();
        let mut command = Command::new(minio);
        command.args(["server", "--quiet", &format!("--address={s3}"), "--certs-dir"]);
        command.arg(&certificates).arg(&data).env_clear().env("HOME", &home).envs([
            ("MINIO_ROOT_USER", ACCESS_KEY),
            ("MINIO_ROOT_PASSWORD", SECRET_KEY),
            ("MINIO_SITE_REGION", "eu-west-1"),
            ("MINIO_KMS_SECRET_KEY", &format!("{KMS_KEY}:{}=", "A".repeat(43))),
            ("MINIO_UPDATE", "off"),
            ("MINIO_BROWSER", "off"),
        ]);
        let mut process = Process::start("minio", &mut command, &home.join("log"));
        let client = ca.client(None);
        let request = http::Request {
            method: "GET",
            path: "/minio/health/cluster",
            headers: &[],
            body: &[],
            framing: http::Framing::Length,
        };
        wait_for("MinIO to be ready", READY_LIMIT, || {
            process.assert_runs();
            let response = crate::tls::send(&client, s3, &request)?;
            if response.is_success() { Ok(()) } else { Err(format!("{response:?}")) }
        });
        Minio { s3, ca_file: home.join("ca.crt"), process, data }
    }

    /// Objstore YAML without region, credentials and CA. `keys` are added to `config`.
    pub fn yaml(&self, keys: &str, prefix: &str) -> String {
        let s3 = self.s3;
        format!(
            "{{type: S3, prefix: {prefix}, config: {{bucket: {BUCKET}, endpoint: '{s3}', {keys}}}}}"
        )
    }

    /// The keys for a bucket file, of credentials that may do only what this policy allows.
    pub fn keys_with(&self, policy: &str) -> String {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--cacert"]).arg(&self.ca_file);
        curl.args(["--aws-sigv4", "aws:amz:eu-west-1:sts", "--user"]);
        curl.arg(format!("{ACCESS_KEY}:{SECRET_KEY}"));
        curl.args(["--data", "Action=AssumeRole&Version=2011-06-15", "--data-urlencode"]);
        curl.arg(format!("Policy={policy}")).arg(format!("https://{}/", self.s3));
        let response = String::from_utf8(curl.output().expect("curl can be run").stdout);
        let response = response.expect("the response is text");
        let [id, secret, token] = ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| {
            let rest = response.split_once(&format!("<{name}>")).expect(&response).1;
            rest.split('<').next().unwrap_or_default()
        });
        format!("access_key: '{id}', secret_key: '{secret}', session_token: '{token}'")
    }

    /// Copies the blocks below a prefix into a folder, with curl.
    pub fn download_blocks(&self, prefix: &str, to: &Path) {
        for block in std::fs::read_dir(self.folder_of(prefix)).into_iter().flatten().flatten() {
            // An upload could add `meta.json` after the chunks were missed.
            if !block.path().join("meta.json").exists() {
                continue;
            }
            let name = block.file_name().to_string_lossy().into_owned();
            for file in ["chunks/000001", "index", "deletion-mark.json", "meta.json"] {
                if !block.path().join(file).exists() {
                    continue;
                }
                let mut curl = Command::new("curl");
                curl.args(["--silent", "--fail", "--create-dirs", "--noproxy", "*", "--cacert"]);
                curl.arg(&self.ca_file).args(["--aws-sigv4", "aws:amz:eu-west-1:s3", "--user"]);
                curl.arg(format!("{ACCESS_KEY}:{SECRET_KEY}"));
                curl.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--output"]);
                curl.arg(to.join(&name).join(file));
                // A job may delete the block meanwhile.
                curl.arg(format!("https://{}/{BUCKET}/{prefix}/{name}/{file}", self.s3));
                curl.status().expect("curl can be run");
            }
        }
    }

    /// The folder in which the server keeps an object, or all objects of a prefix.
    pub fn folder_of(&self, key: &str) -> PathBuf {
        self.data.join(BUCKET).join(key)
    }
}
