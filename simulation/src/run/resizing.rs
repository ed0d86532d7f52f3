//! An operator who keeps changing how many nodes tenants live on, so that they move during faults.

use std::time::Duration;

use serde_json::Value;
use tokio::time::sleep;

use super::SharedCell;
use crate::random::Random;

/// Changes `ingestion_tenant_shard_size` of one tenant in the files of all hosts, again and again.
pub async fn resize(shared: SharedCell, mut random: Random) {
    loop {
        sleep(Duration::from_millis(random.between(1_000, 12_000).unsigned_abs())).await;
        let shared = shared.borrow();
        if !shared.clients_run() {
            continue;
        }
        let tenants = shared.workload.tenants();
        let tenant = tenants[random.index(tenants.len())].name.as_str();
        // A tenant that comes back from the whole ring may get entirely different nodes.
        let size = random.pick([0, 1, 1, 4, 6]);
        shared.trace.event(format!("the shard size of {tenant} is {size}"));
        for host in &shared.hosts {
            let text = host.limits.text().unwrap_or_default();
            let mut file: Value = serde_json::from_str(&text).expect("the plan writes JSON");
            file["write"]["tenants"][tenant]["ingestion_tenant_shard_size"] = size.into();
            host.limits.replace(file.to_string()).expect("the text is valid");
        }
    }
}
