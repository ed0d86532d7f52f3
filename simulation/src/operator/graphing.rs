//! Keeps a dashboard open on every node while the operator works.

use bytes::Bytes;
use hyper::Request;

use super::checking::{DAY_MS, seconds};
use super::client::Call;
use super::judging::has_warned;
use super::{Result, Run};
use crate::client::percent_encoded;
use crate::host::{HTTP_PORT, Host};
use crate::world::clock::EPOCH_MS;
use crate::{Violation, refreshing};

/// A node may list the bucket between two queries, but a stale entry stays so.
const ATTEMPTS: usize = 3;

impl Run {
    /// I58, for two readers of tenant `a`, of which one has a label policy.
    pub(super) fn check_graphs(&mut self) -> Result<()> {
        for _ in 1..ATTEMPTS {
            if self.refresh()?.is_ok() {
                return Ok(());
            }
            self.site.pass(1_000)?;
        }
        Ok(self.refresh()??)
    }

    fn refresh(&mut self) -> Result<std::result::Result<(), Violation>> {
        let hosts = self.site.nodes.clone();
        for (is_restricted, hosts) in [(false, &hosts[..]), (true, &hosts[..1])] {
            let calls =
                hosts.iter().flat_map(|host| [0, 1].map(|it| graph(host, is_restricted, it)));
            let replies = self.site.send_all(calls.collect())?;
            for (host, [cached, fresh]) in hosts.iter().zip(replies.as_chunks().0) {
                let both = [cached, fresh].map(|reply| reply.json());
                if cached.is_success()
                    && fresh.is_success()
                    && !both.iter().any(has_warned)
                    && let Err(found) = refreshing::judge(&both[0], &both[1])
                {
                    let text = format!("a graph on {} {}", host.name, found.evidence);
                    return Ok(Err(Violation::new(found.invariant, text)));
                }
            }
        }
        if !self.has_hit {
            let call = Call::new(&hosts[0], HTTP_PORT, Request::get("/metrics"), Bytes::new());
            self.has_hit = refreshing::has_hit(&self.site.send(call)?.body);
        }
        Ok(Ok(()))
    }
}

fn graph(host: &Host, is_restricted: bool, nocache: u8) -> Call {
    let query = percent_encoded("sum by (tenant_id, user, series) (sum_over_time(m[6h]))");
    let [start, end] = [EPOCH_MS - 9 * DAY_MS, EPOCH_MS + DAY_MS].map(seconds);
    let path = format!("/api/v1/query_range?query={query}&start={start}&end={end}&step=6h");
    let mut request = Request::get(format!("{path}&tenant=a&nocache={nocache}"));
    if is_restricted {
        request = request.header("X-Prom-Label-Policy", "a:{series='0'}");
    }
    Call::new(host, HTTP_PORT, request, Bytes::new())
}
