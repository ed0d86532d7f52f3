//! `granary bucket compact`.

use std::time::Duration;

use api::responses::bucket::{DueJob, JobPlan, ListRequested};
use clap::Args;
use query::functions::rfc3339;

use crate::CliError;
use crate::admin::Question;
use crate::arguments::{AdminFlags, example};
use crate::grid::{Grid, printable};

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Show pending compaction jobs, and blocks that compaction could not read
#[derive(Args)]
#[command(after_long_help = example("  granary bucket compact --now"))]
pub(crate) struct CompactFlags {
    #[command(flatten)]
    admin: AdminFlags,
    /// List the bucket now, and wait until no compaction job is pending
    #[arg(long)]
    now: bool,
}

pub(super) fn text_of(flags: &CompactFlags) -> Result<String, CliError> {
    let admin = &flags.admin;
    let question = Question::get(admin, &["bucket", "plan"])?;
    if flags.now {
        let asked: ListRequested = Question::post(admin, &["bucket", "compact"])?.answer_of()?;
        wait(&question, asked.since_ms.unwrap_or(0))?;
    }
    question.ask(admin.output, text)
}

/// Waits until a list that began after the question leaves nothing to do.
fn wait(question: &Question, since_ms: i64) -> Result<(), CliError> {
    let mut last = String::new();
    loop {
        let plan: JobPlan = question.answer_of()?;
        let progress = match plan.idle {
            Some(why) => return Err(CliError::Failed(format!("no job runs: {}", printable(&why)))),
            None if plan.listed_ms < since_ms => "waits for a list of the bucket".to_owned(),
            None if plan.jobs == 0 => return Ok(()),
            None => format!("{}waits for {} jobs", problems(&plan), plan.jobs),
        };
        if progress != last {
            eprintln!("{progress}. Ctrl-C stops only this message");
            last = progress;
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

fn problems(plan: &JobPlan) -> String {
    plan.problems.iter().map(|problem| printable(problem) + "\n").collect()
}

fn text(plan: &JobPlan) -> String {
    let mut text = match &plan.idle {
        Some(why) => format!("no job runs: {}\n", printable(why)),
        None => format!("{} jobs are due\n", plan.jobs),
    };
    text += &problems(plan);
    if plan.retention_agreed == Some(false) {
        text += "nothing expires: the nodes differ in their retention flags or limits files\n";
    }
    let foreign: u64 = plan.own.tenants.values().map(|summary| summary.all.blocks).sum();
    if foreign > 0 && !plan.owned {
        text += &format!(
            "{foreign} blocks of Prometheus or Thanos are neither compacted nor expired: see \
             `granary bucket own --dry-run`\n"
        );
    }
    let mixed: u64 = plan.own.tenants.values().map(|summary| summary.mixed.blocks).sum();
    if mixed > 0 {
        text += &format!(
            "{mixed} blocks mix samples of granary and Thanos, and are never compacted or expired\n"
        );
    }
    if plan.mixed > 0 {
        text += &format!(
            "{} blocks are never merged and never expire: another compactor has mixed samples of \
             granary with others\n",
            plan.mixed
        );
    }
    for block in &plan.set_aside {
        text += &format!("block {} is set aside: jobs could not read it\n", printable(block));
    }
    if plan.next.is_empty() {
        return text;
    }
    let mut grid = Grid::new(&["JOB", "TENANT", "FROM", "BLOCKS"]);
    for DueJob { kind, tenant, start_ms, blocks } in &plan.next {
        let from = rfc3339(start_ms.div_euclid(1000));
        grid.row(vec![kind.clone(), tenant.clone(), from, blocks.to_string()]);
    }
    text + "\n" + &grid.render()
}
