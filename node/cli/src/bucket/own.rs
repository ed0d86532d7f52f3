//! `granary bucket own`.

use std::io::IsTerminal;

use api::responses::bucket::{JobPlan, OwnPreview};
use clap::ArgMatches;
use query::functions::rfc3339;
use storage::survey::Amount;

use crate::CliError;
use crate::admin::Question;
use crate::cluster::is_confirmed;
use crate::grid::{Grid, printable};

pub(super) fn text_of(arguments: &ArgMatches) -> Result<String, CliError> {
    let plan = Question::get(arguments, &["bucket", "plan"])?;
    if arguments.get_flag("dry-run") {
        return plan.ask(|plan: &JobPlan| preview_text(plan) + "Nothing was changed.\n");
    }
    let plan: JobPlan = plan.answer_of()?;
    // The request below fails with the reason.
    if plan.own.refusal.is_none() {
        eprint!("{}", preview_text(&plan));
        if std::io::stdin().is_terminal() && !arguments.get_flag("yes") && !is_confirmed()? {
            return Err(CliError::Failed("nothing was changed".to_owned()));
        }
    }
    Question::post(arguments, &["bucket", "own"])?.ask(|_: &serde_json::Value| {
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
