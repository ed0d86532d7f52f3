//! The terms of HA pairs under the operator's steps.

use cluster::state::{Pair, PairKey};
use hyper::Request;
use proto::Labels;
use proto::remote_write::RequestWriter;

use super::client::Call;
use super::{Result, Run, TENANTS};
use crate::Violation;
use crate::host::WRITE_PORT;
use crate::workload::encode::compress;

const PAIR: &str = "east";

impl Run {
    /// Gives each tenant an elected server, with a metric that no question reads.
    pub(super) fn elect_servers(&mut self) -> Result<()> {
        for host in &self.site.nodes {
            let text = "write: {default: {accept_ha_samples: true}}".to_owned();
            host.limits.replace(text).expect("valid limits");
        }
        let labels = [("__name__", "elected"), ("__replica__", "0"), ("cluster", PAIR)];
        let mut body = RequestWriter::default();
        body.series(&Labels::from_pairs(labels).expect("valid"), &[(self.site.now_ms(), 0.5)]);
        for tenant in TENANTS {
            self.site.insist(|host| {
                let head = Request::post("/api/v1/receive").header("THANOS-TENANT", tenant);
                Call::new(host, WRITE_PORT, head, compress(body.as_bytes()))
            })?;
            let pair = self.pair_of(tenant);
            let pair = pair.ok_or_else(|| Violation::new("I57", "a write elects no server"))?;
            self.model.pairs.insert(tenant, Some(pair));
        }
        self.wait_for_backup()
    }

    fn pair_of(&self, tenant: &str) -> Option<Pair> {
        self.site.state().pairs().get(&PairKey::new(tenant, PAIR)).cloned()
    }

    /// I57: a pair keeps its terms until its tenant is deleted.
    pub(super) fn check_terms(&self) -> Result<()> {
        for (tenant, expected) in &self.model.pairs {
            let found = self.pair_of(tenant);
            if found != *expected {
                let text = format!("the pair of {tenant} is {found:?}, and not {expected:?}");
                return Err(Violation::new("I57", text).into());
            }
        }
        Ok(())
    }
}
