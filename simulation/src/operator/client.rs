//! The operator's requests. The simulation goes on while they wait for their responses.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use hyper::http::request::Builder;
use serde_json::Value;
use tokio::sync::mpsc;

use super::Result;
use super::site::Site;
use crate::client;
use crate::fleet::Fleet;
use crate::host::{HTTP_PORT, Host};
use crate::trace::SharedTrace;

const LIMIT: Duration = Duration::from_secs(60);

/// A request to a port of a host.
pub struct Call {
    host: String,
    port: u16,
    request: Request<Full<Bytes>>,
}

impl Call {
    pub fn new(host: &Host, port: u16, head: Builder, body: Bytes) -> Call {
        let request = head.body(Full::new(body)).expect("a valid request");
        Call { host: host.name.clone(), port, request }
    }
}

#[derive(Debug)]
pub struct Reply {
    /// 0 if there was no response.
    pub status: u16,
    pub body: Bytes,
}

impl Reply {
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Whether the node has refused the request as it is. Then nothing may have changed.
    pub fn is_refusal(&self) -> bool {
        (400..500).contains(&self.status) && !self.text().contains("try again")
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    pub fn text(&self) -> String {
        format!("{} {}", self.status, String::from_utf8_lossy(&self.body).trim())
    }
}

type Slot = Rc<RefCell<Option<Reply>>>;

/// One host for all requests: each further one would slow down every tick.
pub struct Client(mpsc::UnboundedSender<(Call, Slot)>);

impl Client {
    pub fn start(fleet: &mut Fleet, trace: &SharedTrace) -> Client {
        let (sender, mut calls) = mpsc::unbounded_channel();
        let trace = trace.clone();
        fleet.sim.client("operator", async move {
            while let Some((call, slot)) = calls.recv().await {
                tokio::task::spawn_local(send(call, slot, trace.clone()));
            }
            Ok(())
        });
        Client(sender)
    }
}

async fn send(call: Call, slot: Slot, trace: SharedTrace) {
    let reply = match client::send(&call.host, call.port, call.request, LIMIT, &trace).await {
        Ok(response) => Reply { status: response.status, body: response.body },
        Err(error) => Reply { status: 0, body: error.to_string().into() },
    };
    if !reply.is_success() {
        trace.event(reply.text());
    }
    *slot.borrow_mut() = Some(reply);
}

impl Site {
    /// Sends requests side by side.
    pub fn send_all(&mut self, calls: Vec<Call>) -> Result<Vec<Reply>> {
        let slots = Vec::from_iter(calls.into_iter().map(|call| self.begin(call)));
        self.replies(&slots)
    }

    /// Sends a request without waiting for its response.
    pub fn begin(&self, call: Call) -> Slot {
        let slot = Slot::default();
        let sent = self.client.0.send((call, slot.clone()));
        assert!(sent.is_ok(), "the operator's host never ends");
        slot
    }

    pub fn replies(&mut self, slots: &[Slot]) -> Result<Vec<Reply>> {
        while slots.iter().any(|slot| slot.borrow().is_none()) {
            self.pass(1)?;
        }
        Ok(slots.iter().filter_map(|slot| slot.take()).collect())
    }

    pub fn send(&mut self, call: Call) -> Result<Reply> {
        Ok(self.send_all(vec![call])?.remove(0))
    }

    /// Sends a command to one node, once.
    pub fn command_at(&mut self, host: &Host, path: &str) -> Result<Reply> {
        self.send(Call::new(host, HTTP_PORT, Request::post(path), Bytes::new()))
    }

    /// Repeats a request on any nodes until it succeeds or is refused.
    pub fn insist(&mut self, call: impl Fn(&Host) -> Call) -> Result<Reply> {
        let until_ms = self.deadline_ms();
        loop {
            let host = self.any_node();
            if host.running().is_none() {
                self.pass_before(until_ms, 200, "no node runs")?;
                continue;
            }
            let reply = self.send(call(&host))?;
            if reply.is_success() || reply.is_refusal() {
                return Ok(reply);
            }
            let path = call(&host).request.uri().path().to_owned();
            self.pass_before(until_ms, 1_000, &format!("{path} gets {}", reply.text()))?;
        }
    }

    /// Sends a command that may be refused.
    pub fn try_command(&mut self, path: &str) -> Result<Reply> {
        self.insist(|host| Call::new(host, HTTP_PORT, Request::post(path), Bytes::new()))
    }

    /// Repeats a command until it succeeds.
    pub fn command(&mut self, path: &str) -> Result<Reply> {
        let until_ms = self.deadline_ms();
        loop {
            let reply = self.try_command(path)?;
            if reply.is_success() {
                return Ok(reply);
            }
            self.pass_before(until_ms, 2_000, &format!("{path} gets {}", reply.text()))?;
        }
    }
}
