//! The requests of a run of restores. The simulation goes on while each waits for its response.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use hyper::http::request::Builder;
use proto::Labels;
use proto::remote_write::RequestWriter;
use serde_json::Value;

use super::{Item, Result, Run, TENANTS};
use crate::client::{self, percent_encoded};
use crate::host::{HTTP_PORT, Host, WRITE_PORT};
use crate::workload::encode::compress;

const LIMIT: Duration = Duration::from_secs(30);
/// Enough to reach every node.
const SERIES: usize = 12;

impl Run {
    /// The body of a successful response.
    pub(super) fn send(
        &mut self,
        host: &Host,
        port: u16,
        head: Builder,
        body: Bytes,
    ) -> Result<Option<Bytes>> {
        let request = head.body(Full::new(body)).expect("a valid request");
        let outcome = Rc::new(RefCell::new(None));
        let slot = outcome.clone();
        let name = host.name.clone();
        let trace = self.trace.clone();
        let client = format!("operator-{}", self.next_number());
        self.fleet.sim.client(client, async move {
            let response = client::send(&name, port, request, LIMIT, &trace).await;
            *slot.borrow_mut() = Some(response);
            Ok(())
        });
        let response = self.wait_for("a request does not end", |_| outcome.take())?;
        if let Ok(failed @ client::Answer { status: 300.., .. }) = &response {
            self.trace.event(format!("{}: {:?}", failed.status, failed.body));
            self.pass(1_000)?;
            return Ok(None);
        }
        Ok(response.ok().map(|response| response.body))
    }

    pub(super) fn post(
        &mut self,
        port: u16,
        path: &str,
        header: [&str; 2],
        body: &Bytes,
    ) -> Result<()> {
        let posted = self.retry(&format!("{path} fails"), |run| {
            let host = run.any_node();
            run.send(&host, port, Request::post(path).header(header[0], header[1]), body.clone())
        });
        posted.map(drop)
    }

    pub(super) fn change(&mut self, path: &str) -> Result<()> {
        self.post(HTTP_PORT, path, ["accept", "application/json"], &Bytes::new())
    }

    /// Sends a change once, and returns whether it succeeded.
    pub(super) fn try_change(&mut self, path: &str) -> Result<bool> {
        let host = self.any_node();
        Ok(self.send(&host, HTTP_PORT, Request::post(path), Bytes::new())?.is_some())
    }

    /// Writes one sample of a few series, and returns the number of the write.
    pub(super) fn write(&mut self, tenant: &str, metric: &str) -> Result<String> {
        let number = self.next_number();
        let mut body = RequestWriter::default();
        for series in 0..SERIES {
            let series = series.to_string();
            let pairs = [("__name__", metric), ("series", &series), ("write", &number)];
            let labels = Labels::from_pairs(pairs).expect("valid labels");
            body.series(&labels, &[(self.fleet.now_ms(), 1.0)]);
        }
        let body = compress(body.as_bytes());
        self.post(WRITE_PORT, "/api/v1/receive", ["THANOS-TENANT", tenant], &body)?;
        Ok(number)
    }

    pub(super) fn add_rules(&mut self) -> Result<()> {
        let tenant = self.random.pick(TENANTS);
        let name = format!("g{}", self.next_number());
        let group = format!("{{name: {name}, rules: [{{record: r, expr: 'sum(m)'}}]}}");
        self.post(HTTP_PORT, "/config/v1/rules/n", ["X-Scope-OrgID", tenant], &group.into())?;
        self.rule_groups.insert((tenant.to_owned(), name));
        // The backup follows a change within a second or two.
        self.pass(3_000)
    }

    /// The writes of a metric that a node returns whole; `None` unless its response is complete.
    pub(super) fn complete_writes(
        &mut self,
        host: &Host,
        metric: &str,
    ) -> Result<Option<BTreeSet<Item>>> {
        let query = format!("sum by (tenant_id, write) (count_over_time({metric}[1d]))");
        let path =
            format!("/api/v1/query?partial_response=false&query={}", percent_encoded(&query));
        let body = self.send(host, HTTP_PORT, Request::get(path), Bytes::new())?;
        let response = body.and_then(|body| serde_json::from_slice::<Value>(&body).ok());
        let rows = response.as_ref().and_then(|response| response["data"]["result"].as_array());
        Ok(rows.map(|rows| rows.iter().map(write_of).collect()))
    }
}

/// A write that is only partly there gets another name, so that it differs from the expected one.
fn write_of(row: &Value) -> Item {
    let [tenant, write, samples] =
        [&row["metric"]["tenant_id"], &row["metric"]["write"], &row["value"][1]]
            .map(|text| text.as_str().unwrap_or_default().to_owned());
    let is_whole = samples == SERIES.to_string();
    (tenant, if is_whole { write } else { format!("{write} with {samples} samples") })
}
