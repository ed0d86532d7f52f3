//! What `granary ring show` prints.

use api::responses::ring::{Ring, Rings};
use cluster::state::{DEFAULT_HASHRING, GlobRoute};

use super::when;
use crate::grid::{Grid, printable};

pub(super) fn table(rings: &Rings) -> String {
    let texts: Vec<String> = rings.hashrings.iter().map(|one| ring(one, rings)).collect();
    match texts.is_empty() {
        true => "no hashrings yet\n".to_owned(),
        false => texts.join("\n"),
    }
}

/// `None` if no node names a zone.
fn failure_domain(ring: &Ring) -> Option<String> {
    let domain = &ring.failure_domain;
    if ring.nodes.iter().all(|node| node.zone.is_empty()) {
        return None;
    }
    Some(match (&ring.failure_domain_reason, ring.disks_spare) {
        (Some(reason), _) => format!("{domain}, not zone: {reason}"),
        (None, 0) => format!("{domain}; no other zone may fail now"),
        (None, 1) => format!("{domain}; 1 whole zone may fail"),
        (None, zones) => format!("{domain}; {zones} whole zones may fail"),
    })
}

pub(super) fn tenants_of(ring: &Ring, all: &Rings) -> String {
    const REST: &str = "every tenant that is not routed elsewhere";
    let routed = [&ring.tenants[..], &ring.tenant_globs].concat().join(", ");
    let mut globs = all.hashrings.iter().flat_map(|ring| &ring.tenant_globs);
    let has_rest = ring.name == DEFAULT_HASHRING && globs.all(|glob| glob != GlobRoute::ALL);
    match (routed.is_empty(), ring.has_tenants) {
        (true, false) => "none".to_owned(),
        (true, true) => REST.to_owned(),
        (false, _) if has_rest => format!("{routed}, and {REST}"),
        (false, _) => routed,
    }
}

fn ring(ring: &Ring, all: &Rings) -> String {
    let tenants = tenants_of(ring, all);
    let spare = match ring.disks_spare {
        0 => "no disk may be lost now".to_owned(),
        1 => "1 disk may be lost".to_owned(),
        disks => format!("{disks} disks may be lost"),
    };
    let name = printable(&ring.name);
    let mut text = format!(
        "hashring {name}: epoch {}, replication factor {}, {} shards; {spare}; tenants: {}\n",
        ring.epoch,
        ring.replication_factor,
        ring.shards.len(),
        printable(&tenants)
    );
    if let Some(domain) = failure_domain(ring) {
        text += &format!("Failure domain: {}\n", printable(&domain));
    }
    for problem in &ring.problems {
        text += &format!("Warning: {}\n", printable(problem));
    }
    for (node, time_ms) in ring.nodes.iter().filter_map(|node| Some((node, node.removal_ms?))) {
        text += &format!("{} is removed {}\n", printable(&node.name), when(time_ms));
    }
    if let Some(loss) = &ring.loss {
        let nodes = printable(&Vec::from_iter(loss.nodes.iter().cloned()).join(", "));
        text += &format!(
            "It may have lost samples with the disks of {nodes}: granary ring accept-loss {name}\n"
        );
    }
    let headings =
        ["NODE", "ID", "ADDRESS", "ZONE", "STATE", "LIVE", "VOTES", "SHARDS", "PRIMARY", "UPLOADS"];
    let mut grid = Grid::new(&headings);
    let word = |is_so: bool| if is_so { "yes" } else { "no" }.to_owned();
    for node in &ring.nodes {
        let owned = ring.shards.iter().filter(|owners| owners.contains(&node.id)).count();
        let primary = ring.shards.iter().filter(|owners| owners.first() == Some(&node.id)).count();
        grid.row(vec![
            node.name.clone(),
            node.id.clone(),
            node.address.clone(),
            node.zone.clone(),
            node.state.clone(),
            word(node.live),
            word(node.votes),
            owned.to_string(),
            primary.to_string(),
            word(node.uploads),
        ]);
    }
    text + &grid.render()
}
