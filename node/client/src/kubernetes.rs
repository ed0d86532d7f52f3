//! Asks Kubernetes, from inside a pod, for the replicas of its StatefulSet, its zone and its keys,
//! and sends the requests about PrometheusRule objects.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use config::{read_bytes, read_file};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, Method, Response, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::tls::{Trust, certificates};
use super::{describe, read_body, read_error_text};

/// Where Kubernetes mounts the files of the pod's service account.
pub const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Time limit of one request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Requests until it gives up. Each restart of a pod waits for them while the API server is down.
const ATTEMPTS_MAX: u32 = 6;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const ANSWER_BYTES_MAX: usize = 1 << 20;
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

#[derive(Debug, PartialEq, Eq)]
pub struct Pod {
    pub stateful_set: String,
    pub ordinal: u32,
}

#[derive(Deserialize)]
struct Scale {
    spec: ScaleSpec,
}

#[derive(Deserialize)]
struct ScaleSpec {
    /// Absent at 0.
    #[serde(default)]
    replicas: u32,
}

#[derive(Deserialize)]
struct Machine {
    metadata: Metadata,
}

#[derive(Deserialize)]
struct Metadata {
    #[serde(default)]
    labels: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Status {
    message: String,
}

impl Pod {
    pub fn of_name(name: &str) -> Option<Pod> {
        let (stateful_set, ordinal) = name.rsplit_once('-').filter(|(set, _)| is_name(set))?;
        Some(Pod { stateful_set: stateful_set.to_owned(), ordinal: ordinal.parse().ok()? })
    }

    /// Without any replica the StatefulSet only pauses, or is deleted: no node could take over.
    pub fn is_scaled_away(&self, replicas: u32) -> bool {
        (1..=self.ordinal).contains(&replicas)
    }

    /// The replicas of its StatefulSet; 0 if that is deleted.
    pub async fn replicas(&self, account: &Path) -> Result<u32, String> {
        let server = ApiServer::of_pod(account)?;
        let (namespace, name) = (&server.namespace, &self.stateful_set);
        let path = format!("apis/apps/v1/namespaces/{namespace}/statefulsets/{name}/scale");
        let needs = format!("a Role with get on statefulsets/scale of {name}");
        let scale: Option<Scale> = server.get(&path, &needs).await?;
        Ok(scale.map_or(0, |scale| scale.spec.replicas))
    }
}

/// The zone in the label of a Kubernetes node.
pub async fn zone_of(account: &Path, name: &str) -> Result<String, String> {
    if !is_name(name) {
        return Err("that is not the name of a Kubernetes node".to_owned());
    }
    let server = ApiServer::of_pod(account)?;
    let path = format!("api/v1/nodes/{name}");
    let machine: Option<Machine> = server.get(&path, "a ClusterRole with get on nodes").await?;
    let mut labels = machine.ok_or("Kubernetes has no node of that name")?.metadata.labels;
    let zone = labels.remove(ZONE_LABEL).filter(|zone| !zone.is_empty());
    zone.ok_or_else(|| format!("that Kubernetes node has no label {ZONE_LABEL}"))
}

/// The JWKS that verifies the tokens of service accounts. It is requested only once.
pub async fn token_keys(account: &Path) -> Result<String, String> {
    let server = ApiServer::of_pod(account)?;
    let needs = "the ClusterRole system:service-account-issuer-discovery";
    match server.get_once::<serde_json::Value>("openid/v1/jwks", needs).await {
        Ok(keys) => Ok(keys.ok_or("the API server has no /openid/v1/jwks")?.to_string()),
        Err(Failure::Transient(text) | Failure::Permanent(text)) => Err(text),
    }
}

/// Whether a text is safe as a part of a path.
fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
}

enum Failure {
    Transient(String),
    Permanent(String),
}

pub struct ApiServer {
    client: Client,
    url: String,
    namespace: String,
    token: String,
}

impl ApiServer {
    pub fn of_pod(account: &Path) -> Result<ApiServer, String> {
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        let token = account_file(account.join("token"), read_file)?;
        let namespace = account_file(account.join("namespace"), read_file)?;
        let ca = account_file(account.join("ca.crt"), read_bytes)?;
        let ca = certificates("ca.crt of the service account", &String::from_utf8_lossy(&ca))?;
        let client = Client::builder()
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .timeout(ANSWER_TIMEOUT)
            .connect_timeout(CONNECT_TIMEOUT)
            .tls_backend_preconfigured(Trust::Only(ca).config(rustls::ALL_VERSIONS, None)?)
            .build();
        Ok(ApiServer {
            client: client.map_err(|error| describe(&error))?,
            url: format!("https://{host}:{port}"),
            namespace: namespace.trim().to_owned(),
            token: token.trim().to_owned(),
        })
    }

    /// Sends one request with a time limit of its own. Any status but 2xx is an error.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        json: String,
        limit: Duration,
    ) -> Result<Response, String> {
        let request = self.client.request(method, format!("{}/{path}", self.url)).timeout(limit);
        let request = request.bearer_auth(&self.token).header(CONTENT_TYPE, "application/json");
        let response = request.body(json).send().await;
        let response = response.map_err(|error| {
            format!(
                "cannot reach the API server at {}: {}",
                self.url,
                describe(&error.without_url())
            )
        })?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let text = read_error_text(response).await;
        let text = match serde_json::from_str::<Status>(&text) {
            Ok(Status { message }) => message,
            Err(_) if status == StatusCode::NOT_FOUND => {
                "the resource definitions of the Prometheus Operator are not installed".to_owned()
            }
            Err(_) => text,
        };
        Err(format!("the API server answers {status}: {text}"))
    }

    /// An object, or `None` if it does not exist. `needs` names the permission for that.
    async fn get<T: DeserializeOwned>(&self, path: &str, needs: &str) -> Result<Option<T>, String> {
        let mut attempts = 1;
        loop {
            match self.get_once(path, needs).await {
                Err(Failure::Transient(_)) if attempts < ATTEMPTS_MAX => attempts += 1,
                Err(Failure::Transient(text) | Failure::Permanent(text)) => return Err(text),
                Ok(object) => return Ok(object),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn get_once<T: DeserializeOwned>(
        &self,
        path: &str,
        needs: &str,
    ) -> Result<Option<T>, Failure> {
        let request = self.client.get(format!("{}/{path}", self.url));
        let sent = request.bearer_auth(&self.token).send().await;
        let response = sent.map_err(|error| Failure::Transient(describe(&error)))?;
        match response.status() {
            StatusCode::OK => {}
            StatusCode::NOT_FOUND => return Ok(None),
            status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                return Err(Failure::Permanent(format!(
                    "the API server answers {status}: the pod's service account needs {needs}"
                )));
            }
            status => return Err(Failure::Transient(format!("the API server answers {status}"))),
        }
        let body = read_body(response, ANSWER_BYTES_MAX).await;
        let body = body.map_err(|error| Failure::Transient(error.to_string()))?;
        let object = serde_json::from_slice(&body).map(Some);
        object.map_err(|error| Failure::Permanent(format!("its answer: {error}")))
    }
}

fn variable(name: &str) -> Result<String, String> {
    std::env::var(name).map_err(|_| format!("{name} is not set: this works only in a pod"))
}

fn account_file<T>(path: PathBuf, read: fn(&Path) -> std::io::Result<T>) -> Result<T, String> {
    read(&path).map_err(|error| {
        format!("{}: {error}; the pod needs automountServiceAccountToken: true", path.display())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_is_scaled_away_if_fewer_stay_than_its_ordinal_needs() {
        let pod = Pod::of_name("granary-hashring-0-3").unwrap();
        assert_eq!(pod, Pod { stateful_set: "granary-hashring-0".to_owned(), ordinal: 3 });
        assert_eq!(
            [0, 1, 3, 4].map(|replicas| pod.is_scaled_away(replicas)),
            [false, true, true, false]
        );
        for name in ["granary", "granary-7d9f8-x2v4k", "-1", "../a-1", "a/b-1"] {
            assert_eq!(Pod::of_name(name), None, "{name}");
        }
    }
}
