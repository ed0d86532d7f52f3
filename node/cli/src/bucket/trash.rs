//! `granary bucket trash`.

use api::responses::bucket::TrashList;
use clap::Args;
use query::functions::rfc3339;
use storage::bucket::{Trash, TrashReason};

use crate::CliError;
use crate::admin::Question;
use crate::arguments::{AdminFlags, example};
use crate::grid::{Grid, printable};

/// List hidden blocks that are deleted after --delete-delay
#[derive(Args)]
#[command(after_long_help = example(
    "  granary bucket trash\n  granary bucket trash --keep=team-a"
))]
pub(crate) struct TrashFlags {
    #[command(flatten)]
    admin: AdminFlags,
    /// Keep the blocks of this deleted tenant, and let queries read them again
    #[arg(long, value_name = "TENANT")]
    keep: Option<String>,
}

pub(super) fn text_of(TrashFlags { admin, keep }: &TrashFlags) -> Result<String, CliError> {
    let Some(tenant) = keep else {
        return Question::get(admin, &["bucket", "trash"])?.ask(admin.output, table);
    };
    let question = Question::post(admin, &["bucket", "trash", "keep"])?.with("tenant", tenant);
    question.ask(admin.output, |_: &serde_json::Value| {
        format!("the blocks of {} stay, and queries read them in a moment\n", printable(tenant))
    })
}

fn table(listed: &TrashList) -> String {
    if listed.trash.is_empty() {
        return "the trash is empty\n".to_owned();
    }
    let mut grid = Grid::new(&["TENANT", "REASON", "BLOCKS", "BYTES", "FROM", "UNTIL", "DUE"]);
    for Trash { tenant, reason, amount, due_ms, .. } in &listed.trash {
        let reason = if *reason == TrashReason::Expired { "expired" } else { "deleted tenant" };
        let counts = [amount.blocks, amount.bytes].map(|count| count.to_string());
        let times =
            [amount.from_ms, amount.until_ms, *due_ms].map(|ms| rfc3339(ms.div_euclid(1_000)));
        grid.row(
            [tenant.clone(), reason.to_owned()].into_iter().chain(counts).chain(times).collect(),
        );
    }
    grid.render()
        + "\n`granary bucket trash --keep=TENANT` keeps the blocks of a deleted tenant, and a longer \
           retention keeps expired ones.\n"
}
