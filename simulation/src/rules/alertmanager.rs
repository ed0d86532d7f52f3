//! An Alertmanager that remembers what it has heard.

use std::time::Duration;

use async_trait::async_trait;
use env::{Alertmanager, PostError};
use parking_lot::Mutex;
use serde_json::Value;

use crate::world::clock::true_ms;

/// How long a request to a dead one hangs.
const TIMEOUT: Duration = Duration::from_secs(10);

/// One alert of one request.
#[derive(Clone, Debug)]
pub struct Message {
    pub heard_ms: i64,
    pub name: String,
    /// As they were sent.
    pub starts: String,
    pub ends: String,
}

#[derive(Default)]
pub struct Recorder {
    name: &'static str,
    pub messages: Mutex<Vec<Message>>,
    /// The times in which it could hear nothing.
    pub excused: Mutex<Vec<(i64, i64)>>,
    dead_until_ms: Mutex<i64>,
}

impl Recorder {
    pub fn new(name: &'static str) -> Recorder {
        Recorder { name, ..Recorder::default() }
    }

    pub fn excuse(&self, from_ms: i64, until_ms: i64) {
        self.excused.lock().push((from_ms, until_ms));
    }

    pub fn fail(&self, from_ms: i64, until_ms: i64) {
        self.excuse(from_ms, until_ms);
        *self.dead_until_ms.lock() = until_ms;
    }
}

#[async_trait]
impl Alertmanager for Recorder {
    fn url(&self) -> &str {
        self.name
    }

    async fn post(&self, alerts: Vec<u8>) -> Result<(), PostError> {
        let heard_ms = true_ms();
        if heard_ms < *self.dead_until_ms.lock() {
            tokio::time::sleep(TIMEOUT).await;
            return Err(PostError::Unavailable("no answer".to_owned()));
        }
        let alerts: Vec<Value> = serde_json::from_slice(&alerts)
            .map_err(|error| PostError::Invalid(error.to_string()))?;
        for alert in alerts {
            let texts = [&alert["labels"]["alertname"], &alert["startsAt"], &alert["endsAt"]];
            let [name, starts, ends] =
                texts.map(|text| text.as_str().unwrap_or_default().to_owned());
            self.messages.lock().push(Message { heard_ms, name, starts, ends });
        }
        Ok(())
    }

    fn serves(&self, _tenant: &proto::TenantName) -> bool {
        true
    }

    fn relabel(&self, alerts: Vec<proto::Labels>) -> Vec<Option<proto::Labels>> {
        alerts.into_iter().map(Some).collect()
    }
}
