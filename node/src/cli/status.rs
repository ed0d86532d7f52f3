//! `granary status`.

use std::collections::{BTreeMap, BTreeSet};

use clap::ArgMatches;
use serde::Deserialize;

use super::CliError;
use super::admin::{Id, Question};
use super::grid::{Grid, printable};
use crate::config::TimeBound;
use crate::snapshot::Folder;

/// Answer of `/api/v1/granary/status`.
#[derive(Deserialize)]
struct Status {
    node: Node,
    cluster: Cluster,
    head: Head,
    blocks: Blocks,
    /// Nodes of earlier builds do not say.
    #[serde(default)]
    bucket: Option<Bucket>,
    #[serde(default)]
    hashrings: BTreeMap<String, RingHealth>,
    routes: Option<Routes>,
    #[serde(default)]
    refused_files: BTreeMap<String, String>,
    #[serde(default)]
    warnings: Vec<String>,
    #[serde(default)]
    endpoints: Vec<Endpoint>,
    #[serde(default)]
    snapshots: Vec<Folder>,
}

#[derive(Deserialize)]
struct Endpoint {
    address: String,
    tenants: String,
    up: bool,
    component: Option<String>,
    label_sets: Vec<BTreeMap<String, String>>,
    label_set_count: usize,
    min_time_ms: Option<i64>,
}

#[derive(Deserialize)]
struct Routes {
    waits: Option<String>,
}

#[derive(Deserialize)]
struct RingHealth {
    takes_writes: bool,
    problems: Vec<String>,
}

#[derive(Deserialize)]
struct Node {
    id: Id,
    name: String,
    version: String,
    ready: bool,
    phase: String,
    hashring: String,
}

#[derive(Deserialize)]
struct Cluster {
    /// None until the node has joined.
    id: Option<Id>,
    leader: Option<Id>,
    term: u64,
    applied: Option<u64>,
    lease_valid: bool,
    cluster_time_ms: Option<i64>,
    members: Vec<Member>,
}

#[derive(Deserialize)]
struct Member {
    id: Id,
    name: String,
    address: String,
    hashring: String,
    state: String,
    live: bool,
    /// Short hashes; none from an earlier build.
    #[serde(default)]
    files: BTreeMap<String, String>,
}

impl Member {
    fn hash_of(&self, file: &str) -> String {
        self.files.get(file).map_or("?", String::as_str).to_owned()
    }
}

#[derive(Deserialize)]
struct Head {
    series: u64,
    samples_appended: u64,
}

#[derive(Deserialize)]
struct Blocks {
    local: u64,
    unshipped: u64,
}

#[derive(Deserialize)]
struct Bucket {
    blocks: u64,
    listed_seconds_ago: Option<u64>,
    error: Option<String>,
}

impl Bucket {
    fn text(&self) -> String {
        let listed = match self.listed_seconds_ago {
            Some(seconds) => format!("{} blocks, listed {seconds} s ago", self.blocks),
            None => "not listed yet".to_owned(),
        };
        match &self.error {
            Some(error) => format!("{listed}: {error}"),
            None => listed,
        }
    }
}

/// What `granary status` prints.
pub(super) fn show(arguments: &ArgMatches) -> Result<String, CliError> {
    Question::get(arguments, &["status"])?.ask(table)
}

fn table(status: &Status) -> String {
    format!("{}\n{}{}", facts(status), members(&status.cluster), endpoints(&status.endpoints))
        + &super::snapshot::table(&status.snapshots)
}

fn endpoints(all: &[Endpoint]) -> String {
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

fn facts(status: &Status) -> String {
    let Status { node, cluster, head, blocks, bucket, hashrings, routes, .. } = status;
    let leader = cluster.leader.as_ref().map_or("none", Id::as_str);
    let lease = if cluster.lease_valid { "valid" } else { "not valid: writes are refused" };
    let mut state =
        if node.ready { "ready".to_owned() } else { format!("not ready, {}", node.phase) };
    for (name, _) in hashrings.iter().filter(|(_, health)| !health.takes_writes) {
        state += &format!("; hashring {name} takes no writes");
    }
    let applied = cluster.applied.map_or("none".to_owned(), |index| index.to_string());
    let time =
        cluster.cluster_time_ms.map_or("none".to_owned(), |ms| TimeBound::At(ms).to_string());
    let facts = [
        ("node", format!("{} ({}), granary {}", node.name, node.id.as_str(), node.version)),
        ("state", state),
        ("hashring", node.hashring.clone()),
        ("cluster", cluster.id.as_ref().map_or("none yet", Id::as_str).to_owned()),
        ("leader", format!("{leader}, term {}, applied {applied}", cluster.term)),
        ("lease", lease.to_owned()),
        ("cluster time", time),
        ("head", format!("{} series, {} samples appended", head.series, head.samples_appended)),
        ("blocks", format!("{} local, {} not in the bucket yet", blocks.local, blocks.unshipped)),
        ("bucket", bucket.as_ref().map_or("none".to_owned(), Bucket::text)),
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
fn refused_files(status: &Status) -> impl Iterator<Item = String> {
    let has_warning = status.routes.as_ref().is_some_and(|routes| routes.waits.is_some());
    let files = status.refused_files.iter();
    files.filter(move |(file, _)| !has_warning || *file != "hashrings").map(|(file, reason)| {
        format!("the {file} file is refused, and its last valid version stays in effect: {reason}")
    })
}

/// The files without a column, where they differ.
fn different_files(members: &[Member]) -> impl Iterator<Item = String> {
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

fn members(cluster: &Cluster) -> String {
    let mut grid = Grid::new(&[
        "NODE", "NAME", "ADDRESS", "HASHRING", "STATE", "LIVE", "USERS", "LIMITS", "SECRET",
    ]);
    for member in &cluster.members {
        grid.row(vec![
            member.id.as_str().to_owned(),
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
            member.hash_of("users"),
            member.hash_of("limits"),
            member.hash_of("secret"),
        ]);
    }
    grid.render()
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
        let status: Status = serde_json::from_str(
            r#"{"node":{"id":"n1","name":"granary-0","version":"0.1.0","ready":true,
            "phase":"serving","hashring":"default"},
            "cluster":{"id":"c1","leader":null,"term":3,"applied":41,"lease_valid":false,
            "cluster_time_ms":1769862615250,"members":[{"id":"n1","name":"granary-0",
            "address":"a:1","hashring":"default","state":"voter","live":true,
            "files":{"users":"1a2b3c4d","limits":"none"}}]},
            "head":{"series":12,"samples_appended":345},"blocks":{"local":2,"unshipped":1},
            "bucket":{"blocks":7,"listed_seconds_ago":5,"error":"no route"},
            "warnings":["granary-0 cannot reach granary-1"],
            "hashrings":{"h0":{"takes_writes":false,"problems":["too few"]}}}"#,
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
