//! `granary ring ...`.

use std::time::Duration;

use api::responses::ring::{AcceptedLoss, ChangedNode, Rings};
use clap::Subcommand;
use config::TimeBound;

use super::admin::Question;
use super::arguments::{AdminFlags, NodeFlags, example};
use super::grid::printable;
use table::table;

mod table;
use super::CliError;

/// Pause between two looks at a node that is being removed.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Inspect and change the hashrings
#[derive(Subcommand)]
#[command(after_long_help = example("  granary ring show"))]
pub(super) enum RingCommand {
    /// Show the hashrings with their nodes and shard ownership
    #[command(after_long_help = example("  granary ring show -o json"))]
    Show(AdminFlags),
    /// Decommission a running node: it uploads its data, and can then be stopped
    #[command(after_long_help = example("  granary ring drain granary-3"))]
    Drain {
        #[command(flatten)]
        admin: AdminFlags,
        /// Names or IDs of the nodes
        #[arg(value_name = "NODE", required = true)]
        names: Vec<String>,
    },
    /// Cancel a drain, so that the node accepts writes again
    #[command(after_long_help = example("  granary ring undrain granary-3"))]
    Undrain {
        #[command(flatten)]
        admin: AdminFlags,
        /// Name or ID of the node
        #[arg(value_name = "NODE")]
        name: String,
    },
    /// Remove a node whose disk is lost: the other nodes upload their copies
    #[command(long_about = "\
        Remove a node whose disk is lost: the other nodes upload their copies.\n\n\
        This happens automatically when an empty node starts with its name, or after\n\
        --cluster.replace-after. If a hashring has lost so many disks that samples\n\
        may be gone, you must confirm which disks will not come back: name all of\n\
        their nodes in one command.")]
    #[command(after_long_help = example("  granary ring remove 5d1f02aa00c4e1b7"))]
    Remove {
        #[command(flatten)]
        admin: AdminFlags,
        /// Names or IDs of the nodes
        #[arg(value_name = "NODE", required = true)]
        names: Vec<String>,
    },
    /// Change a hashring's replication factor for new samples
    #[command(after_long_help = example("  granary ring set default --replication-factor=3"))]
    Set {
        #[command(flatten)]
        admin: AdminFlags,
        /// Name of the hashring
        hashring: String,
        /// Copies of each sample. Writes wait for all of 1 or 2, else for a majority
        #[arg(long = "replication-factor")]
        copies: u32,
    },
    /// Clear the warnings about samples that a hashring has lost
    #[command(after_long_help = example("  granary ring accept-loss default"))]
    AcceptLoss {
        #[command(flatten)]
        admin: AdminFlags,
        /// Name of the hashring
        hashring: String,
    },
}

pub(super) fn text_of(command: RingCommand) -> Result<String, CliError> {
    match command {
        RingCommand::Show(admin) => Question::get(&admin, &["ring"])?.ask(admin.output, table),
        RingCommand::AcceptLoss { admin, hashring } => {
            let question = Question::post(&admin, &["ring", &hashring, "accept-loss"])?;
            question.ask(admin.output, |accepted: &AcceptedLoss| {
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
        RingCommand::Set { admin, hashring, copies } => set(&hashring, copies, &admin),
        RingCommand::Undrain { admin, name } => {
            let question = Question::post(&admin, &["nodes", &name, "undrain"])?;
            question.ask(admin.output, |changed: &ChangedNode| {
                format!("node {} joins its hashring again\n", printable(&changed.id))
            })
        }
        RingCommand::Drain { admin, names } => remove("drain", &names, &admin),
        RingCommand::Remove { admin, names } => remove("remove", &names, &admin),
    }
}

/// Changes the copies that a hashring keeps, and waits until all nodes go by that.
fn set(name: &str, copies: u32, asked: &NodeFlags) -> Result<String, CliError> {
    let question = Question::post(asked, &["ring", name])?;
    question.with("replication_factor", &copies.to_string()).answer_of::<serde_json::Value>()?;
    let look = Question::get(asked, &["ring"])?;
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
fn remove(change: &str, names: &[String], asked: &NodeFlags) -> Result<String, CliError> {
    // A node may be given by its ID, but a loss is recorded under its name.
    let before: Rings = Question::get(asked, &["ring"])?.answer_of()?;
    let mut removed = Vec::new();
    for name in names {
        let ChangedNode { id, .. } =
            Question::post(asked, &["nodes", name, change])?.answer_of()?;
        let node = before.hashrings.iter().flat_map(|ring| &ring.nodes).find(|it| it.id == id);
        removed.push((node.map_or(name, |node| &node.name), id));
    }
    let texts = removed.iter().map(|(name, id)| wait_removed(change, name, id, asked));
    texts.collect()
}

fn wait_removed(change: &str, name: &str, id: &str, asked: &NodeFlags) -> Result<String, CliError> {
    let look = Question::get(asked, &["ring"])?;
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

#[cfg(test)]
mod tests;
