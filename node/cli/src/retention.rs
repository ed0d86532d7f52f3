//! `granary retention apply`.

use api::responses::bucket::ExpiredBlocks;
use clap::Subcommand;
use query::functions::rfc3339;
use storage::survey::Amount;
use tenants::retention::time_text;

use super::CliError;
use super::admin::Question;
use super::arguments::{AdminFlags, example};
use super::cluster::is_confirmed;
use super::grid::{Grid, printable};

const NOTHING_EXPIRED: &str = "No block in the bucket has expired. A block expires only once the \
    coarser resolutions that are kept for longer have its samples.\n";
const PENDING_RULES: &str = "Changed rules in by_selector wait for --delete-delay, and this command \
    does not end that wait. To shorten it, remove them, lower that flag on all nodes, and add them \
    again.\n";

const EXAMPLES: &str = "  granary retention apply --dry-run\n  granary retention apply";

/// Free space after shortening a retention
#[derive(Subcommand)]
#[command(after_long_help = example(EXAMPLES))]
pub(super) enum RetentionCommand {
    /// Delete expired blocks now, without waiting for --delete-delay
    #[command(after_long_help = example(EXAMPLES))]
    Apply {
        #[command(flatten)]
        admin: AdminFlags,
        /// Only show what would be deleted
        #[arg(long)]
        dry_run: bool,
        /// Skip confirmation
        #[arg(long)]
        yes: bool,
    },
}

pub(super) fn text_of(command: RetentionCommand) -> Result<String, CliError> {
    let RetentionCommand::Apply { admin, dry_run, yes } = command;
    let path = ["retention", "apply"];
    let preview = Question::post(&admin, &path)?.with("dry_run", "true");
    let found: ExpiredBlocks = preview.answer_of()?;
    if dry_run || is_empty(&found) {
        return preview.ask(admin.output, |found: &ExpiredBlocks| {
            preview_text(found) + "Nothing was changed.\n"
        });
    }
    eprint!("{}", preview_text(&found));
    let mut apply = Question::post(&admin, &path)?;
    if !yes {
        if !is_confirmed()? {
            return Err(CliError::Failed("nothing was deleted; --yes skips the question".into()));
        }
        apply = apply.with("checksum", &found.checksum);
    }
    apply.ask(admin.output, |_: &ExpiredBlocks| {
        "the nodes now delete the expired blocks: --dry-run shows what is left\n".to_owned()
    })
}

pub(super) fn table<'a>(
    heading: &'static str,
    rows: impl IntoIterator<Item = (&'a str, &'a Amount)>,
) -> String {
    let mut grid = Grid::new(&[heading, "BLOCKS", "BYTES", "FROM", "UNTIL"]);
    for (name, amount) in rows {
        let counts = [amount.blocks, amount.bytes].map(|count| count.to_string());
        let times = [amount.from_ms, amount.until_ms].map(|ms| rfc3339(ms.div_euclid(1_000)));
        grid.row([name.to_owned()].into_iter().chain(counts).chain(times).collect());
    }
    format!("\n{}\n", grid.render())
}

/// Without a bucket, other nodes may have expired blocks even if this one has none.
fn is_empty(found: &ExpiredBlocks) -> bool {
    found.tenants.is_empty() && found.disk_retention_ms.is_empty()
}

fn preview_text(found: &ExpiredBlocks) -> String {
    blocks_text(found) + if found.has_pending_rules { PENDING_RULES } else { "" }
}

fn blocks_text(found: &ExpiredBlocks) -> String {
    if is_empty(found) {
        return NOTHING_EXPIRED.to_owned();
    }
    if !found.tenants.is_empty() {
        let tenants = found.tenants.iter().map(|(name, amount)| (name.as_str(), amount));
        let mut text = "This deletes expired blocks from the bucket for good:\n".to_owned();
        text += &table("TENANT", tenants);
        if found.blocks_left > 0 {
            text += &format!("Once they are gone, repeat it for {} more.\n", found.blocks_left);
        }
        return text;
    }
    let mut text =
        "This deletes blocks past --tsdb.retention from all disks for good:\n".to_owned();
    for (ring, kept_ms) in &found.disk_retention_ms {
        text += &format!(
            "- hashring {}: {}, the longest of its nodes\n",
            printable(ring),
            time_text(*kept_ms)
        );
    }
    text += &match &found.disk {
        Some(amount) => table("DISK", [("this node", amount)]),
        None => "No block on this node waits for --delete-delay.\n".to_owned(),
    };
    text + &super::snapshot::table(&found.snapshots)
}
