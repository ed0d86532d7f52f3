//! `granary bucket own`.

use std::collections::BTreeMap;
use std::io::IsTerminal;

use clap::ArgMatches;
use query::functions::rfc3339;
use serde::Deserialize;
use storage::survey::{Amount, ForeignSummary};

use crate::cli::CliError;
use crate::cli::admin::Question;
use crate::cli::cluster::is_confirmed;
use crate::cli::grid::{Grid, printable};

/// The part of `/api/v1/granary/bucket/plan` about the blocks of others.
#[derive(Deserialize)]
struct Plan {
    /// Nodes of earlier releases do not send it.
    own: Option<Preview>,
}

#[derive(Deserialize)]
struct Preview {
    refusal: Option<String>,
    delete_delay: String,
    tenants: BTreeMap<String, ForeignSummary>,
}

pub(super) fn text_of(arguments: &ArgMatches) -> Result<String, CliError> {
    // Not `own?dry_run=true`: a node of an earlier release would ignore the parameter.
    let plan = Question::get(arguments, &["bucket", "plan"])?;
    if arguments.get_flag("dry-run") {
        return plan.ask(|plan: &Plan| plan.text() + "Nothing was changed.\n");
    }
    let plan: Plan = plan.answer_of()?;
    // The request below fails with the reason.
    if plan.own.as_ref().is_none_or(|preview| preview.refusal.is_none()) {
        eprint!("{}", plan.text());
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

impl Plan {
    fn text(&self) -> String {
        let Some(Preview { refusal, delete_delay, tenants }) = &self.own else {
            return "This node runs an earlier release, which has no preview.\n".to_owned();
        };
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
