//! `granary status`.

use std::collections::BTreeSet;

use api::responses::status::{ClusterSummary, MemberStatus, NodeStatus};
use blocks::listings::BucketStatus;
use config::TimeBound;
use read::sources::endpoints::EndpointStatus;

use super::CliError;
use super::admin::Question;
use super::arguments::AdminFlags;
use super::grid::{Grid, printable};

pub(super) fn show(admin: &AdminFlags) -> Result<String, CliError> {
    Question::get(admin, &["status"])?.ask(admin.output, table)
}

fn table(status: &NodeStatus) -> String {
    format!("{}\n{}{}", facts(status), members(&status.cluster), endpoints(&status.endpoints))
        + &super::snapshot::table(&status.snapshots)
}

fn endpoints(all: &[EndpointStatus]) -> String {
    let mut grid = Grid::new(&["ENDPOINT", "TYPE", "STATE", "TENANTS", "SINCE", "LABELS"]);
    for endpoint in all {
        let first = endpoint.label_sets.first().into_iter().flatten();
        let mut labels = Vec::from_iter(first.map(|(name, value)| format!("{name}={value:?}")));
        let more = endpoint.label_set_count.saturating_sub(1);
        labels.extend((more > 0).then(|| format!("and {more} more sets")));
        grid.row(vec![
            endpoint.address.clone(),
            endpoint.component.clone().unwrap_or_else(|| "?".to_owned()),
            if endpoint.up { "up" } else { "down" }.to_owned(),
            endpoint.tenants.clone(),
            endpoint.min_time_ms.map_or("-".to_owned(), |ms| TimeBound::At(ms).to_string()),
            labels.join(" "),
        ]);
    }
    if all.is_empty() { String::new() } else { format!("\n{}", grid.render()) }
}

fn facts(status: &NodeStatus) -> String {
    let NodeStatus { node, cluster, head, blocks, bucket, hashrings, routes, .. } = status;
    let leader = cluster.leader.as_ref().map_or("none", String::as_str);
    let lease = if cluster.lease_valid { "valid" } else { "not valid: writes are refused" };
    let mut state =
        if node.ready { "ready".to_owned() } else { format!("not ready, {}", node.phase) };
    for (name, _) in hashrings.iter().filter(|(_, health)| !health.takes_writes) {
        state += &format!("; hashring {name} takes no writes");
    }
    let time =
        cluster.cluster_time_ms.map_or("none".to_owned(), |ms| TimeBound::At(ms).to_string());
    let facts = [
        ("node", format!("{} ({}), granary {}", node.name, node.id, node.version)),
        ("state", state),
        ("hashring", node.hashring.clone()),
        ("cluster", cluster.id.as_ref().map_or("none yet", String::as_str).to_owned()),
        ("leader", format!("{leader}, term {}, applied {}", cluster.term, cluster.applied)),
        ("lease", lease.to_owned()),
        ("cluster time", time),
        ("head", format!("{} series, {} samples appended", head.series, head.samples_appended)),
        ("blocks", format!("{} local, {} not in the bucket yet", blocks.local, blocks.unshipped)),
        ("bucket", bucket.as_ref().map_or("none".to_owned(), bucket_text)),
    ];
    let warnings = hashrings.iter().flat_map(|(name, health)| {
        health
            .problems
            .iter()
            .map(move |problem| ("warning", format!("hashring {name}: {problem}")))
    });
    let of_routes = routes.as_ref().and_then(|routes| Some(("warning", routes.waits.clone()?)));
    let of_files = refused_files(status).chain(different_files(&cluster.members));
    let of_files = of_files.map(|text| ("warning", text));
    let of_nodes = status.warnings.iter().map(|text| ("warning", text.clone()));
    let lines = facts.into_iter().chain(of_nodes).chain(warnings).chain(of_routes).chain(of_files);
    lines.map(|(name, value)| format!("{name:14}{}\n", printable(&value))).collect()
}

/// A refused hashrings file already has a warning about the routes.
fn refused_files(status: &NodeStatus) -> impl Iterator<Item = String> {
    let has_warning = status.routes.as_ref().is_some_and(|routes| routes.waits.is_some());
    let files = status.refused_files.iter();
    files.filter(move |(file, _)| !has_warning || *file != "hashrings").map(|(file, reason)| {
        format!("the {file} file is refused, and its last valid version stays in effect: {reason}")
    })
}

/// The files without a column, where they differ.
fn different_files(members: &[MemberStatus]) -> impl Iterator<Item = String> {
    let mut files = BTreeSet::from_iter(members.iter().flat_map(|member| member.files.keys()));
    files.retain(|file| !["users", "limits", "secret"].contains(&file.as_str()));
    files.into_iter().filter_map(|file| {
        let known = members.iter().filter_map(|member| Some((member, member.files.get(file)?)));
        // Nodes without rule files have no say in them.
        let known = known.filter(|(_, hash)| file != "rules" || *hash != "none");
        let hashes = BTreeSet::from_iter(known.clone().map(|(_, hash)| hash));
        let each = Vec::from_iter(known.map(|(member, hash)| format!("{} {hash}", member.name)));
        (hashes.len() > 1).then(|| format!("the {file} files differ: {}", each.join(", ")))
    })
}

fn members(cluster: &ClusterSummary) -> String {
    let mut grid = Grid::new(&[
        "NODE", "NAME", "ADDRESS", "HASHRING", "STATE", "LIVE", "USERS", "LIMITS", "SECRET",
    ]);
    for member in &cluster.members {
        grid.row(vec![
            member.id.clone(),
            member.name.clone(),
            member.address.clone(),
            member.hashring.clone(),
            member.state.clone(),
            match (member.live, cluster.lease_valid) {
                (true, _) => "yes",
                (false, true) => "no",
                // Only the leader tells a node who is up.
                (false, false) => "?",
            }
            .to_owned(),
            hash_of(member, "users"),
            hash_of(member, "limits"),
            hash_of(member, "secret"),
        ]);
    }
    grid.render()
}

fn hash_of(member: &MemberStatus, file: &str) -> String {
    member.files.get(file).map_or("?", String::as_str).to_owned()
}

fn bucket_text(bucket: &BucketStatus) -> String {
    let listed = match bucket.listed_seconds_ago {
        Some(seconds) => format!("{} blocks, listed {seconds} s ago", bucket.blocks),
        None => "not listed yet".to_owned(),
    };
    match &bucket.error {
        Some(error) => format!("{listed}: {error}"),
        None => listed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_without_a_column_are_named_where_they_differ() {
        let members = [("a", "1", "2"), ("b", "none", "none")].map(|(name, otlp, rules)| {
            let member = serde_json::json!({
                "id": name, "name": name, "address": "", "hashring": "", "state": "", "live": true,
                "files": {
                    "hashrings": "3", "otlp": otlp, "relabel": name, "rules": rules, "users": name,
                },
            });
            serde_json::from_str(&member.to_string()).unwrap()
        });
        let lines = Vec::from_iter(different_files(&members));
        let wanted = ["the otlp files differ: a 1, b none", "the relabel files differ: a a, b b"];
        assert_eq!(lines, wanted);
    }

    #[test]
    fn status_shows_the_node_and_its_cluster() {
        let status: NodeStatus = serde_json::from_str(
            r#"{"node":{"id":"n1","name":"granary-0","version":"0.1.0","ready":true,
            "phase":"serving","hashring":"default"},
            "cluster":{"id":"c1","leader":null,"term":3,"applied":41,"lease_valid":false,"lease_left_ms":0,
            "cluster_time_ms":1769862615250,"members":[{"id":"n1","name":"granary-0",
            "address":"a:1","hashring":"default","state":"voter","live":true,
            "files":{"users":"1a2b3c4d","limits":"none"}}]},
            "head":{"series":12,"samples_appended":345},"blocks":{"local":2,"unshipped":1},
            "refused_files":{},"endpoints":[],"snapshots":[],
            "bucket":{"bucket":"b","left_out":0,"damaged":[],"partial":0,"marked":0,
            "blocks":7,"listed_seconds_ago":5,"error":"no route"},
            "warnings":["granary-0 cannot reach granary-1"],
            "hashrings":{"h0":{"takes_writes":false,"disks_spare":0,"problems":["too few"]}}}"#,
        )
        .expect("valid");
        assert_eq!(
            table(&status),
            "node          granary-0 (n1), granary 0.1.0\n\
             state         ready; hashring h0 takes no writes\n\
             hashring      default\n\
             cluster       c1\n\
             leader        none, term 3, applied 41\n\
             lease         not valid: writes are refused\n\
             cluster time  2026-01-31T12:30:15.250Z\n\
             head          12 series, 345 samples appended\n\
             blocks        2 local, 1 not in the bucket yet\n\
             bucket        7 blocks, listed 5 s ago: no route\n\
             warning       granary-0 cannot reach granary-1\n\
             warning       hashring h0: too few\n\
             \n\
             NODE  NAME       ADDRESS  HASHRING  STATE  LIVE  USERS     LIMITS  SECRET\n\
             n1    granary-0  a:1      default   voter  yes   1a2b3c4d  none    ?\n"
        );
    }
}
