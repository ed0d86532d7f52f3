//! `granary bucket claim`.

use std::collections::BTreeMap;
use std::io::{IsTerminal, stderr, stdin};

use api::responses::bucket::{ClaimPreview, Claimed};
use clap::Args;
use config::TimeBound;

use crate::CliError;
use crate::admin::Question;
use crate::arguments::{AdminFlags, example};
use crate::cluster::is_confirmed;
use crate::grid::printable;
use crate::restore::{TO_BE_DELETED, section};
use crate::retention::table;

const PATH: [&str; 2] = ["bucket", "claim"];
const OTHER_BUCKET: &str = "The cluster has recently used another bucket without trouble, and \
    other nodes may still use it.\nThe likely cause is --objstore.config on this node, or an \
    unfinished move. Neither needs a claim.\n";
const UNKNOWN: &str = "This node cannot tell which blocks the bucket lacks: it has no earlier \
    list, or listing took too long.\n";
const GIVEN_UP: &str = "Nodes upload the blocks that they still have. The claim gives up the rest, \
    and queries stop failing.\n";

/// Take over the bucket of a cluster whose nodes are all gone
#[derive(Args)]
#[command(long_about = "\
    Take over the bucket of a cluster whose nodes are all gone. If one of them is\n\
    still running, it stops uploading and keeps its blocks on disk.\n\n\
    Without a cluster, accept the loss of the blocks that the bucket lacks. The command\n\
    lists them first, and asks for confirmation on a terminal.")]
#[command(after_long_help = example("  granary bucket claim 0123456789abcdef0123456789abcdef"))]
pub(crate) struct ClaimFlags {
    #[command(flatten)]
    admin: AdminFlags,
    /// ID of that cluster, from the log or `/-/ready`
    cluster: Option<String>,
    /// Only show what would be given up
    #[arg(long)]
    dry_run: bool,
    /// Skip confirmation
    #[arg(long)]
    yes: bool,
}

pub(super) fn text_of(flags: &ClaimFlags) -> Result<String, CliError> {
    let admin = &flags.admin;
    let preview = Question::get(admin, &PATH)?.with_all("from", &flags.cluster);
    let question = Question::post(admin, &PATH)?.with_all("from", &flags.cluster);
    if flags.dry_run {
        return preview
            .ask(admin.output, |it: &ClaimPreview| preview_text(it) + "Nothing was changed.\n");
    }
    let warning = match preview.answer_of::<ClaimPreview>() {
        Ok(preview) if is_harmless(&preview) => None,
        Ok(preview) => Some(preview_text(&preview)),
        Err(CliError::Failed(why)) => Some(format!("The claim cannot be previewed: {why}\n")),
        Err(error) => return Err(error),
    };
    if let Some(warning) = warning {
        eprint!("{warning}");
        let asks = stdin().is_terminal() && stderr().is_terminal() && !flags.yes;
        if asks && !is_confirmed()? {
            return Err(CliError::Failed("nothing was changed".to_owned()));
        }
    }
    question.ask(admin.output, |claimed: &Claimed| {
        "the bucket is this cluster's now\nto bring back the rules and routes of a lost \
             cluster too, run `granary cluster restore`\n"
            .to_owned()
            + &section("Missing", &claimed.missing)
            + &section(TO_BE_DELETED, &claimed.to_be_deleted)
    })
}

fn is_harmless(preview: &ClaimPreview) -> bool {
    preview.lacking.as_ref().is_some_and(BTreeMap::is_empty)
        && !preview.other_bucket_in_use
        && preview.from.is_none()
}

/// A takeover accepts no loss of blocks, so queries go on warning of those.
fn preview_text(preview: &ClaimPreview) -> String {
    let bucket = printable(&preview.bucket);
    let effect = if preview.from.is_some() { "" } else { GIVEN_UP };
    let cause = if preview.other_bucket_in_use { OTHER_BUCKET } else { "" };
    let lacking = match &preview.lacking {
        None => format!("{UNKNOWN}{effect}"),
        Some(tenants) if tenants.is_empty() => {
            "It lacks no block that this node knew.\n".to_owned()
        }
        Some(tenants) => {
            let rows = tenants.iter().map(|(name, amount)| (name.as_str(), amount));
            format!("It lacks blocks that the cluster had:\n{}{effect}", table("TENANT", rows))
        }
    };
    let owner = preview.from.as_deref().map_or_else(String::new, |from| {
        let time = preview
            .ran_until_ms
            .map_or("an unknown time".into(), |ms| TimeBound::At(ms).to_string());
        format!(
            "The claim takes it from cluster {}, last seen at {time}.\n\
             That cluster can then no longer use it, and its deletions apply here too.\n\
             The samples that it had not uploaded are given up. To have queries fail for\n\
             them, run `granary cluster restore` instead.\n",
            printable(from)
        )
    });
    format!("This node's bucket is {bucket}.\n{owner}{lacking}{cause}")
        + &section(
            "These deletions also erase matching samples of this cluster",
            &preview.deletions,
        )
}
