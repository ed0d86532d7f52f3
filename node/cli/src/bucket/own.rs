//! `granary bucket own`.

use std::io::IsTerminal;

use api::responses::bucket::{JobPlan, OwnPreview};
use clap::Args;
use query::functions::rfc3339;
use storage::survey::Amount;

use crate::CliError;
use crate::admin::Question;
use crate::arguments::{AdminFlags, example};
use crate::cluster::is_confirmed;
use crate::grid::{Grid, printable};

/// Let the nodes compact, downsample and expire blocks from other programs
#[derive(Args)]
#[command(after_long_help = example("  granary bucket own --dry-run"))]
pub(crate) struct OwnFlags {
    #[command(flatten)]
    admin: AdminFlags,
    /// Only show which blocks would be handed over, and which of them would be deleted
    #[arg(long)]
    dry_run: bool,
    /// Skip confirmation
    #[arg(long)]
    yes: bool,
}

pub(super) fn text_of(flags: &OwnFlags) -> Result<String, CliError> {
    let admin = &flags.admin;
    let plan = Question::get(admin, &["bucket", "plan"])?;
    if flags.dry_run {
        return plan
            .ask(admin.output, |plan: &JobPlan| preview_text(plan) + "Nothing was changed.\n");
    }
    let plan: JobPlan = plan.answer_of()?;
    // The request below fails with the reason.
    if plan.own.refusal.is_none() {
        eprint!("{}", preview_text(&plan));
        if std::io::stdin().is_terminal() && !flags.yes && !is_confirmed()? {
            return Err(CliError::Failed("nothing was changed".to_owned()));
        }
    }
    Question::post(admin, &["bucket", "own"])?.ask(admin.output, |_: &serde_json::Value| {
        "the nodes now merge, downsample and expire the blocks of others, too: see \
         `granary bucket compact`\n"
            .to_owned()
    })
}

fn row(tenant: &str, effect: &str, amount: Amount) -> Vec<String> {
    vec![
        tenant.to_owned(),
        effect.to_owned(),
        amount.blocks.to_string(),
        amount.bytes.to_string(),
        rfc3339(amount.from_ms.div_euclid(1_000)),
        rfc3339(amount.until_ms.div_euclid(1_000)),
    ]
}

fn preview_text(plan: &JobPlan) -> String {
    let OwnPreview { refusal, delete_delay, tenants } = &plan.own;
    let mut grid = Grid::new(&["TENANT", "EFFECT", "BLOCKS", "BYTES", "FROM", "UNTIL"]);
    for (tenant, summary) in tenants {
        for (effect, amount) in [
            ("handed over", summary.all),
            ("of these, kept only downsampled", summary.downsampled),
            ("of these, deleted", summary.deleted),
            ("left alone: mixed with granary's samples", summary.mixed),
        ] {
            if amount.blocks > 0 {
                grid.row(row(tenant, effect, amount));
            }
        }
    }
    let mut text = if tenants.is_empty() {
        "No tenant has blocks of Prometheus or Thanos.\n".to_owned()
    } else {
        format!(
            "Owning the bucket applies compaction and retention to the blocks of Prometheus \
             and Thanos:\n\n{}\nA longer retention brings expired blocks back within {}. Those \
             of a deleted tenant go at once.\n",
            grid.render(),
            printable(delete_delay)
        )
    };
    if let Some(why) = refusal {
        text += &format!("The bucket cannot be owned now: {}\n", printable(why));
    }
    text
}
