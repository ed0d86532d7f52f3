//! `granary ring ...`.

use std::fmt::Write;
use std::time::Duration;

use api::responses::ring::{AcceptedLoss, ChangedNode, Ring, Rings};
use clap::ArgMatches;
use cluster::state::{DEFAULT_HASHRING, GlobRoute};
use config::TimeBound;

use super::admin::Question;
use super::grid::{Grid, printable};
use super::{CliError, chosen};

/// Pause between two looks at a node that is being removed.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What `granary ring ...` prints.
pub(super) fn text_of(arguments: &ArgMatches) -> Result<String, CliError> {
    match chosen(arguments) {
        ("show", arguments) => Question::get(arguments, &["ring"])?.ask(table),
        ("accept-loss", arguments) => {
            let path = ["ring", argument(arguments, "HASHRING"), "accept-loss"];
            Question::post(arguments, &path)?.ask(|accepted: &AcceptedLoss| {
                let hashring = printable(&accepted.hashring);
                if accepted.damaged {
                    return format!(
                        "queries still fail for the damage in hashring {hashring}: a \
                         node is down, busy or cannot write; check \
                         `granary status`, and repeat this command\n"
                    );
                }
                let mut text =
                    format!("queries no longer fail for the loss in hashring {hashring}\n");
                if accepted.damaged_in_bucket > 0 {
                    text += "they still fail for blocks in the bucket: see `granary bucket show`\n";
                }
                text
            })
        }
        ("set", arguments) => {
            let copies = arguments.get_one::<u32>("replication-factor").copied().unwrap_or(0);
            set(argument(arguments, "HASHRING"), copies, arguments)
        }
        ("undrain", arguments) => {
            let path = ["nodes", argument(arguments, "NODE"), "undrain"];
            Question::post(arguments, &path)?.ask(|changed: &ChangedNode| {
                format!("node {} joins its hashring again\n", printable(&changed.id))
            })
        }
        (change, arguments) => remove(change, arguments),
    }
}

fn argument<'a>(arguments: &'a ArgMatches, name: &str) -> &'a str {
    arguments.get_one::<String>(name).map(String::as_str).unwrap_or_default()
}

/// Changes the copies that a hashring keeps, and waits until all nodes go by that.
fn set(name: &str, copies: u32, arguments: &ArgMatches) -> Result<String, CliError> {
    let question = Question::post(arguments, &["ring", name])?;
    question.with("replication_factor", &copies.to_string()).answer_of::<serde_json::Value>()?;
    let look = Question::get(arguments, &["ring"])?;
    let copies = if copies == 1 { "one copy".to_owned() } else { format!("{copies} copies") };
    let mut is_told = false;
    loop {
        let rings: Rings = look.answer_of()?;
        let ring = rings.hashrings.iter().find(|ring| ring.name == name);
        if ring.is_none_or(|ring| ring.ack_copies == ring.read_copies) {
            let name = printable(name);
            return Ok(format!("hashring {name} keeps {copies} of each new sample\n"));
        }
        if let Some(time_ms) = ring.and_then(|ring| ring.copies_settle_ms) {
            return Ok(format!(
                "hashring {} keeps {copies} of each new sample. There is no bucket, so older \
                 samples keep fewer: queries of their times rely on the new number {}\n",
                printable(name),
                when(time_ms)
            ));
        }
        if !std::mem::replace(&mut is_told, true) {
            eprintln!(
                "waits until all nodes know that, and the bucket has the samples with fewer copies. \
                 Ctrl-C stops only this message"
            );
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

/// Asks for the removal of nodes, and waits until it is done.
fn remove(change: &str, arguments: &ArgMatches) -> Result<String, CliError> {
    let names = arguments.get_many::<String>("NODE").into_iter().flatten();
    // A node may be given by its ID, but a loss is recorded under its name.
    let before: Rings = Question::get(arguments, &["ring"])?.answer_of()?;
    let mut removed = Vec::new();
    for name in names {
        let ChangedNode { id, .. } =
            Question::post(arguments, &["nodes", name, change])?.answer_of()?;
        let node = before.hashrings.iter().flat_map(|ring| &ring.nodes).find(|it| it.id == id);
        removed.push((node.map_or(name, |node| &node.name), id));
    }
    let texts = removed.iter().map(|(name, id)| wait_removed(change, name, id, arguments));
    texts.collect()
}

fn wait_removed(
    change: &str,
    name: &str,
    id: &str,
    arguments: &ArgMatches,
) -> Result<String, CliError> {
    let look = Question::get(arguments, &["ring"])?;
    let name = printable(name);
    let mut last = String::new();
    let mut has_begun = false;
    loop {
        let rings: Rings = look.answer_of()?;
        match progress(&rings, id) {
            Progress::Removed => return removed(change, &name, &rings),
            Progress::Expires(time_ms) => return expiring(change, &name, id, &rings, time_ms),
            Progress::TakesPart if has_begun => {
                return Err(CliError::Failed(format!(
                    "{name} takes part again: it has restarted, or somebody cancelled its drain"
                )));
            }
            // Behind a load balancer, the next node may not know of the change yet.
            Progress::TakesPart => {}
            Progress::Waits(text) => {
                has_begun = true;
                if text != last {
                    eprintln!("{name}: {text}. Ctrl-C stops only this message");
                    last = text;
                }
            }
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

/// What a finished removal says. Its uploads may have found damage. A drain then fails, since a
/// script would go on to delete the disk.
fn removed(change: &str, name: &str, rings: &Rings) -> Result<String, CliError> {
    let warning = loss_with(name, rings).map(|loss| format!("{name} is removed, but {loss}"));
    match (warning, change) {
        (Some(warning), "drain") => Err(CliError::Failed(warning)),
        (Some(warning), _) => Ok(warning + "\n"),
        (None, "drain") => Ok(format!(
            "{name} is removed, and no sample is missing without it: it can be stopped\n"
        )),
        (None, _) => {
            Ok(format!("{name} is removed, and the bucket has all samples of the other nodes\n"))
        }
    }
}

/// What a removal says that waits for samples to expire. A drain fails as in [`removed`].
fn expiring(
    change: &str,
    name: &str,
    id: &str,
    rings: &Rings,
    time_ms: i64,
) -> Result<String, CliError> {
    let remedy = match change {
        "drain" => format!("Keep it running; `granary ring undrain {name}` cancels the drain"),
        _ => "Until then some samples have one copy fewer".to_owned(),
    };
    let own = rings.hashrings.iter().filter(|it| it.nodes.iter().any(|it| it.id == id));
    let problems = own.flat_map(|ring| &ring.problems).map(|text| printable(text));
    let loss = loss_with(name, rings);
    let fails = change == "drain" && loss.is_some();
    let warnings = loss.into_iter().chain(problems).map(|text| format!("\nWarning: {text}"));
    let text = format!(
        "There is no bucket, so {name} is removed {}. {remedy}{}",
        when(time_ms),
        String::from_iter(warnings)
    );
    if fails { Err(CliError::Failed(text)) } else { Ok(text + "\n") }
}

/// What to say if samples may be lost with this node.
fn loss_with(name: &str, rings: &Rings) -> Option<String> {
    let mut losses = rings.hashrings.iter().filter_map(|ring| ring.loss.as_ref());
    let loss = losses.find(|loss| loss.nodes.iter().any(|node| printable(node) == name))?;
    Some(format!(
        "samples may be lost with the disks of {}. If its disk still exists, keep it: it may have \
         the only copy. See `granary ring show`",
        printable(&Vec::from_iter(loss.nodes.iter().cloned()).join(", "))
    ))
}

/// The end of a wait for samples to expire.
fn when(time_ms: i64) -> String {
    match time_ms {
        i64::MAX => "only once there is a bucket, since --tsdb.retention is 0".to_owned(),
        _ => format!("at {}, after --tsdb.retention", TimeBound::At(time_ms)),
    }
}

/// How far the removal of a node is.
#[derive(Debug, PartialEq, Eq)]
enum Progress {
    TakesPart,
    Waits(String),
    /// It waits until this time, when its samples have expired.
    Expires(i64),
    Removed,
}

fn progress(rings: &Rings, id: &str) -> Progress {
    let found = rings
        .hashrings
        .iter()
        .find_map(|ring| Some((ring, ring.nodes.iter().find(|node| node.id == id)?)));
    if rings.node == id && rings.has_left {
        return Progress::Removed;
    }
    let Some((ring, node)) = found else {
        let text = match (rings.lease_valid, rings.members.iter().any(|it| it == id)) {
            (true, false) => return Progress::Removed,
            (true, true) => "waits until all nodes know of that",
            (false, _) => "waits until the asked node is in touch with the cluster",
        };
        return Progress::Waits(text.to_owned());
    };
    if !["leaving", "lost"].contains(&node.state.as_str()) {
        return Progress::TakesPart;
    }
    if let Some(time_ms) = node.removal_ms {
        return Progress::Expires(time_ms);
    }
    let uploading: Vec<&str> =
        ring.nodes.iter().filter(|node| node.uploads).map(|node| node.name.as_str()).collect();
    Progress::Waits(if uploading.is_empty() {
        "waits until all nodes know of that and have listed the bucket, usually 15 s".to_owned()
    } else {
        format!(
            "waits until the bucket has the blocks of {}; `granary status` there shows how many \
             are left, and errors of the bucket",
            printable(&uploading.join(", "))
        )
    })
}

fn table(rings: &Rings) -> String {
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

fn tenants_of(ring: &Ring, all: &Rings) -> String {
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
    let mut text = String::new();
    writeln!(
        text,
        "hashring {}: epoch {}, replication factor {}, {} shards; {spare}; tenants: {}",
        printable(&ring.name),
        ring.epoch,
        ring.replication_factor,
        ring.shards.len(),
        printable(&tenants)
    )
    .expect("writing to a text cannot fail");
    if let Some(domain) = failure_domain(ring) {
        writeln!(text, "Failure domain: {}", printable(&domain))
            .expect("writing to a text cannot fail");
    }
    for problem in &ring.problems {
        writeln!(text, "Warning: {}", printable(problem)).expect("writing to a text cannot fail");
    }
    for (node, time_ms) in ring.nodes.iter().filter_map(|node| Some((node, node.removal_ms?))) {
        writeln!(text, "{} is removed {}", printable(&node.name), when(time_ms))
            .expect("writing to a text cannot fail");
    }
    if let Some(loss) = &ring.loss {
        let nodes = printable(&Vec::from_iter(loss.nodes.iter().cloned()).join(", "));
        let name = printable(&ring.name);
        writeln!(
            text,
            "It may have lost samples with the disks of {nodes}: granary ring accept-loss {name}"
        )
        .expect("writing to a text cannot fail");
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

#[cfg(test)]
mod tests {
    use super::*;

    fn rings() -> Rings {
        let text = r#"{"node":"n1","lease_valid":true,"has_left":false,"members":[],
            "hashrings":[{"name":"default","epoch":7,
            "ack_copies":2,"read_copies":2,"failure_domain":"node","takes_writes":true,"problems":[],
            "tenant_globs":[],"has_tenants":true,"failure_domain_reason":"a has none",
            "replication_factor":2,"disks_spare":0,"loss":null,"tenants":[],"nodes":[
            {"id":"n1","name":"a","address":"a:1","zone":"","state":"active","live":true,
            "votes":true,"uploads":true,"uploaded":false},
            {"id":"n2","name":"b","address":"b:1","zone":"z","state":"lost","live":false,
            "votes":false,"uploads":false,"uploaded":false}],
            "shards":[["n1","n2"],["n2","n1"],["n1","n2"]]},
            {"name":"h0","epoch":1,
            "ack_copies":2,"read_copies":2,"failure_domain":"node","takes_writes":true,"problems":[],
            "tenant_globs":[],"has_tenants":true,"replication_factor":1,"disks_spare":1,
            "loss":{"times":{"from_ms":1,"to_ms":2},"nodes":["x","y"]},"tenants":["a","b"],
            "nodes":[],"shards":[]}]}"#;
        serde_json::from_str(text).expect("valid")
    }

    #[test]
    fn a_node_without_a_hashring_is_removed_once_it_is_no_member() {
        assert_eq!(progress(&rings(), "q"), Progress::Removed);
        let rings = Rings { members: vec!["q".to_owned()], ..rings() };
        assert!(matches!(progress(&rings, "q"), Progress::Waits(_)));
    }

    #[test]
    fn a_removal_that_may_have_lost_samples_says_so() {
        let text = |name| removed("remove", name, &rings()).unwrap();
        assert!(text("b").contains("the bucket has all samples"));
        assert!(text("y").contains("lost with the disks of x, y"));
        assert!(removed("drain", "y", &rings()).is_err());
    }

    #[test]
    fn a_drain_without_a_bucket_fails_if_samples_may_be_lost() {
        let text = |change, name| expiring(change, name, "q", &rings(), 5);
        assert!(text("drain", "b").unwrap().contains("Keep it running"));
        let error = text("drain", "y").unwrap_err().to_string();
        assert!(error.contains("Keep it running") && error.contains("may be lost"), "{error}");
        assert!(text("remove", "y").unwrap().contains("may be lost"));
    }

    #[test]
    fn a_route_to_the_default_ring_does_not_hide_its_other_tenants() {
        let mut all = rings();
        all.hashrings[0].tenants.push("c".to_owned());
        assert!(tenants_of(&all.hashrings[0], &all).starts_with("c, and every tenant"));
        all.hashrings[1].tenant_globs.push("*".to_owned());
        assert_eq!(tenants_of(&all.hashrings[0], &all), "c");
    }

    #[test]
    fn a_ring_shows_who_owns_how_much() {
        assert_eq!(
            table(&rings()),
            "hashring default: epoch 7, replication factor 2, 3 shards; no disk may be lost now; \
             tenants: every tenant that is not routed elsewhere\n\
             Failure domain: node, not zone: a has none\n\
             NODE  ID  ADDRESS  ZONE  STATE   LIVE  VOTES  SHARDS  PRIMARY  UPLOADS\n\
             a     n1  a:1      -     active  yes   yes    3       2        yes\n\
             b     n2  b:1      z     lost    no    no     3       1        no\n\
             \n\
             hashring h0: epoch 1, replication factor 1, 0 shards; 1 disk may be lost; \
             tenants: a, b\n\
             It may have lost samples with the disks of x, y: granary ring accept-loss h0\n\
             NODE  ID  ADDRESS  ZONE  STATE  LIVE  VOTES  SHARDS  PRIMARY  UPLOADS\n"
        );
    }

    #[test]
    fn the_removal_of_a_node_ends_when_it_is_in_no_ring() {
        let mut rings = rings();
        let waits = |rings: &Rings, node| match progress(rings, node) {
            Progress::Waits(text) => text,
            other => panic!("{node}: {other:?}"),
        };
        assert!(waits(&rings, "n2").contains("blocks of a"));
        assert_eq!(progress(&rings, "n1"), Progress::TakesPart);
        assert_eq!(progress(&rings, "n3"), Progress::Removed);
        rings.lease_valid = false;
        assert!(waits(&rings, "n3").contains("in touch"), "it may know of no removal");
        rings.hashrings[0].nodes[0].state = "leaving".to_owned();
        assert!(waits(&rings, "n1").contains("blocks of a"), "it has not uploaded all");
        rings.hashrings[0].nodes[0].uploaded = true;
        assert!(waits(&rings, "n1").contains("waits"), "a lost lease is no removal");
        rings.has_left = true;
        assert_eq!(progress(&rings, "n1"), Progress::Removed);
        rings.hashrings[0].nodes[1].removal_ms = Some(5);
        assert_eq!(progress(&rings, "n2"), Progress::Expires(5));
    }
}
