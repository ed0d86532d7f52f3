//! A Kubernetes API server that has PrometheusRule objects, and its faults.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use env::{Kubernetes, KubernetesBody};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::sleep;

/// How often a watch looks for changes.
const LOOK_EVERY: Duration = Duration::from_millis(500);
const LOOKS_OF_A_WATCH: usize = 120;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    #[default]
    Up,
    Refusing,
    /// Requests and watches get no more bytes.
    Hanging,
    /// Watches fail, and so does each page of a list but the first.
    PartialLists,
}

/// Clones share it. Each page of a list has one object.
#[derive(Clone, Debug, Default)]
pub struct ApiServer(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// An event's version is its number, from 1.
    changes: Vec<Value>,
    /// Watches from before this version have expired.
    compacted: usize,
    condition: Condition,
    posted: Vec<Value>,
}

impl State {
    fn objects_at(&self, version: usize) -> BTreeMap<String, Value> {
        let mut objects = BTreeMap::new();
        for change in &self.changes[..version] {
            let name = change["object"]["metadata"]["name"].as_str().unwrap_or_default().to_owned();
            match change["type"] == "DELETED" {
                true => objects.remove(&name),
                false => objects.insert(name, change["object"].clone()),
            };
        }
        objects
    }

    fn record(&mut self, kind: &str, mut object: Value) {
        let version = self.changes.len() + 1;
        object["metadata"]["resourceVersion"] = json!(version.to_string());
        object["metadata"]["generation"] = json!(version);
        self.changes.push(json!({"type": kind, "object": object}));
    }

    /// A token is the version of the list and the number of the page.
    fn page(&self, token: &str) -> Result<Value, String> {
        let parsed = token.split_once('-').and_then(|(a, b)| a.parse().ok().zip(b.parse().ok()));
        let (version, number): (usize, usize) = parsed.unwrap_or((self.changes.len(), 0));
        if number > 0 && self.condition == Condition::PartialLists {
            return Err("the list has expired".to_owned());
        }
        let objects = self.objects_at(version);
        let next = (number + 1 < objects.len()).then(|| format!("{version}-{}", number + 1));
        let metadata =
            json!({"resourceVersion": version.to_string(), "continue": next.unwrap_or_default()});
        Ok(json!({"metadata": metadata, "items": Vec::from_iter(objects.values().nth(number))}))
    }

    /// The lines after `version`, which advances.
    fn changes_after(&self, version: &mut usize) -> Result<Bytes, String> {
        match self.condition {
            Condition::Up if *version < self.compacted => {
                Ok(format!("{}\n", json!({"type": "ERROR", "object": {"code": 410}})).into())
            }
            Condition::Up => {
                let new = &self.changes[std::mem::replace(version, self.changes.len())..];
                Ok(new.iter().map(|change| format!("{change}\n")).collect::<String>().into())
            }
            Condition::Hanging => Ok(Bytes::new()),
            Condition::Refusing | Condition::PartialLists => Err("connection reset".to_owned()),
        }
    }
}

impl ApiServer {
    /// Makes these the objects of a namespace, each with its `spec`. Deletions come last.
    pub fn apply(&self, namespace: &str, specs: &BTreeMap<String, Value>) {
        let mut state = self.0.lock();
        let mut old = state.objects_at(state.changes.len());
        for (name, spec) in specs {
            let before = old.remove(name);
            if before.as_ref().is_none_or(|before| before["spec"] != *spec) {
                let metadata = json!({"namespace": namespace, "name": name, "uid": name});
                let kind = if before.is_some() { "MODIFIED" } else { "ADDED" };
                state.record(kind, json!({"metadata": metadata, "spec": spec}));
            }
        }
        old.into_values().for_each(|object| state.record("DELETED", object));
    }

    /// Each change of the condition also ends the history that watches can resume from.
    pub fn set(&self, condition: Condition) {
        let mut state = self.0.lock();
        state.condition = condition;
        state.compacted = state.changes.len();
    }

    /// The events that nodes have created.
    pub fn posted(&self) -> Vec<Value> {
        self.0.lock().posted.clone()
    }

    async fn admit(&self) -> Result<(), String> {
        let condition = self.0.lock().condition;
        match condition {
            Condition::Refusing => Err("connection refused".to_owned()),
            Condition::Hanging => std::future::pending().await,
            Condition::Up | Condition::PartialLists => Ok(()),
        }
    }
}

fn parameter<'p>(path: &'p str, name: &str) -> Option<&'p str> {
    path.split(['?', '&']).find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

#[async_trait]
impl Kubernetes for ApiServer {
    async fn get(&self, path: &str) -> Result<KubernetesBody, String> {
        self.admit().await?;
        let Some(version) = parameter(path, "resourceVersion") else {
            let page = self.0.lock().page(parameter(path, "continue").unwrap_or_default())?;
            return Ok(stream::iter([Ok(page.to_string().into())]).boxed());
        };
        let version: usize = version.parse().map_err(|_| format!("no version in {path}"))?;
        let looks = stream::unfold((self.clone(), version), |(server, mut version)| async move {
            sleep(LOOK_EVERY).await;
            let lines = server.0.lock().changes_after(&mut version);
            Some((lines, (server, version)))
        });
        Ok(looks.take(LOOKS_OF_A_WATCH).boxed())
    }

    async fn post(&self, _: &str, json: String) -> Result<(), String> {
        self.admit().await?;
        self.0.lock().posted.push(serde_json::from_str(&json).map_err(|it| it.to_string())?);
        Ok(())
    }
}
