//! An operator who edits the hashrings file, and hands it to one host after the other.

use std::rc::Rc;
use std::time::Duration;

use cluster::ClusterState;
use cluster::state::FileRoutes;
use proto::TenantName;
use serde_json::json;
use tokio::time::sleep;

use super::SharedCell;
use crate::arguments::Profile;
use crate::fleet::Fleet;
use crate::host::Host;
use crate::plan::{LONG_HAUL_STRETCH, Plan};
use crate::random::Random;

/// Each file routes a tenant of this name and its own number.
const MARK: &str = "file-";
/// The tenant that no command routes at first.
const TENANT: &str = "cluster";
/// Time between two hosts that get a file, milliseconds.
const STAGGER_MS: [u64; 5] = [0, 0, 0, 300, 2_000];
/// Time between two files, milliseconds.
const EDIT_EVERY_MS: [u64; 3] = [500, 3_000, 8_000];

pub(super) async fn edit(shared: SharedCell, plan: Rc<Plan>, mut random: Random) {
    let stretch = if plan.profile == Profile::LongHaul { LONG_HAUL_STRETCH as u64 } else { 1 };
    let mut number = 0;
    loop {
        sleep(Duration::from_millis(random.pick(EDIT_EVERY_MS) * stretch)).await;
        if !shared.borrow().clients_run() {
            continue;
        }
        number += 1;
        let ring = plan.rings[random.index(plan.rings.len())].name;
        let tenants = [format!("{MARK}{number}"), random.pick([TENANT, "c*", "cl?ster"]).into()];
        let text = json!([{"hashring": ring, "tenants": tenants, "tenant_matcher_type": "glob"}]);
        let tenant = TenantName::new(TENANT).expect("a valid name");
        shared.borrow_mut().moved.insert(tenant);
        shared.borrow().trace.event(format!("hashrings file {text}"));
        let hosts = shared.borrow().hosts.clone();
        for host in hosts {
            host.hashrings.replace(text.to_string()).expect("the text is valid");
            if shared.borrow().clients_run() {
                sleep(Duration::from_millis(random.pick(STAGGER_MS))).await;
            }
        }
    }
}

/// The number of a file; 0 for none.
fn number_of(routes: &FileRoutes) -> u64 {
    let mut names = routes.names.values().flatten();
    names.find_map(|name| name.strip_prefix(MARK)?.parse().ok()).unwrap_or(0)
}

/// The number of the file whose routes are in effect.
pub(super) fn in_effect(state: &ClusterState) -> u64 {
    number_of(&state.file_routes)
}

/// Whether the newest file that a running node has is in effect on all of them.
pub(super) fn is_settled(fleet: &Fleet) -> bool {
    let running = fleet.hosts.iter().filter_map(|host| Some((host, host.running()?)));
    let newest = running.clone().filter_map(|(host, _)| own_number(host)).max().unwrap_or(0);
    running.into_iter().all(|(_, node)| in_effect(&node.cluster.state()) >= newest)
}

fn own_number(host: &Host) -> Option<u64> {
    host.hashrings.routes().as_deref().map(number_of)
}
