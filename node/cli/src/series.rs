//! `granary series ...`.

use api::query_api::deletion::ID_HEADER;
use api::responses::deletions::{CorrectionStep, DeletionPreview, ReadingRule, SeriesDeletionRow};
use clap::{Args, Subcommand};
use cluster::state::DeletionPhase;
use proto::Labels;
use proto::codes::Code;
use query::functions::rfc3339;

use super::admin::{ApiResponse, Question};
use super::arguments::{AdminFlags, NodeFlags, Output, example};
use super::cluster::is_confirmed;
use super::grid::{Grid, printable};
use super::{CliError, times};

/// Delete series, and undo or follow deletions
#[derive(Subcommand)]
#[command(after_long_help = example("  granary series ls"))]
pub(super) enum SeriesCommand {
    Delete(DeleteFlags),
    /// List deletions of series, and what still has their samples
    #[command(after_long_help = example("  granary series ls --tenant=team-a"))]
    Ls {
        #[command(flatten)]
        admin: AdminFlags,
        /// Show only the deletions of this tenant
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
    /// Take back a deletion or a correction that is still pending
    #[command(after_long_help = example("  granary series undo 5d1f02aa00c4e1b7"))]
    Undo {
        #[command(flatten)]
        admin: AdminFlags,
        /// ID of the deletion, from `granary series ls`
        id: String,
    },
}

/// Hide the samples of some series at once, and erase them after --delete-delay
#[derive(Args)]
#[command(mut_args = times::explain)]
#[command(after_long_help = example("  granary series delete --tenant=team-a '{email=~\".+\"}'"))]
pub(super) struct DeleteFlags {
    #[command(flatten)]
    admin: AdminFlags,
    /// Selectors of the series
    #[arg(value_name = "SELECTOR", required = true)]
    selectors: Vec<String>,
    /// Tenant of the series
    #[arg(long, value_name = "NAME")]
    tenant: String,
    /// First time to delete [default: the earliest]
    #[arg(long, value_name = "TIME")]
    start: Option<String>,
    /// Last time to delete, no later than now [default: now]
    #[arg(long, value_name = "TIME")]
    end: Option<String>,
    /// Whether tenant_id in a selector is the tenant, or else a label that was sent
    #[arg(long, value_name = "BOOL")]
    tenant_label: Option<bool>,
    /// Start erasing at once; the deletion cannot be undone
    #[arg(long)]
    skip_delay: bool,
    /// Only show what would be deleted
    #[arg(long)]
    dry_run: bool,
    /// Delete even if queries find no series, such as from damaged blocks
    #[arg(long)]
    allow_empty: bool,
    /// Skip confirmation
    #[arg(long)]
    yes: bool,
}

fn question(node: &NodeFlags, route: &str) -> Result<Question, CliError> {
    Question::below_api(node, &["admin", "tsdb", route])
}

/// What to print for a response without a body.
fn outcome(output: Output, id: &str, text: &str) -> String {
    match output {
        Output::Json => format!("{}\n", serde_json::json!({ "request_id": id })),
        Output::Table => format!("{text}\n"),
    }
}

pub(super) fn text_of(command: SeriesCommand, now_ms: i64) -> Result<String, CliError> {
    match command {
        SeriesCommand::Delete(flags) => delete(&flags, now_ms),
        SeriesCommand::Undo { admin, id } => {
            let question = question(&admin, "cancel_delete_request")?.with("request_id", &id);
            question.in_form().response_header(ID_HEADER)?;
            let text = "the deletion is undone, and its samples are visible again";
            Ok(outcome(admin.output, &id, text))
        }
        SeriesCommand::Ls { admin, tenant } => question(&admin, "delete_series")?
            .with_all("tenant", tenant)
            .ask(admin.output, |all: &ApiResponse<Vec<SeriesDeletionRow>>| table(&all.data)),
    }
}

fn delete(flags: &DeleteFlags, now_ms: i64) -> Result<String, CliError> {
    let admin = &flags.admin;
    let skips_delay = flags.skip_delay;
    let ask = || {
        let mut question = question(admin, "delete_series")?
            .with_all("match[]", &flags.selectors)
            .with("tenant", &flags.tenant)
            .with_all("tenant_label", flags.tenant_label.map(|it| it.to_string()));
        for (name, text) in [("start", &flags.start), ("end", &flags.end)] {
            let Some(text) = text else { continue };
            // By default it ends at the node's own time, which may be behind ours.
            if name == "end" && text == "now" {
                continue;
            }
            // The API accepts more times, such as 0.
            let time_ms = times::parse(text, now_ms);
            question = question.with(name, &time_ms.map_or_else(|| text.clone(), times::seconds));
        }
        Ok::<_, CliError>(question.with("skip_delay", &skips_delay.to_string()).in_form())
    };
    let preview = ask()?.with("dry_run", "true");
    if flags.dry_run {
        return preview
            .ask(admin.output, |found: &ApiResponse<DeletionPreview>| found.text(skips_delay));
    }
    let found: ApiResponse<DeletionPreview> = preview.answer_of()?;
    if found.data.series == Some(0)
        && !found.warnings.iter().any(|warning| is_about_own_series(warning))
        && !flags.allow_empty
    {
        let (tenant, end) = (printable(&found.data.tenant), time(found.data.end_ms));
        return Err(CliError::Failed(format!(
            "no matching series of tenant {tenant} has samples in the range that ends at {end}; \
             nothing was deleted. --allow-empty erases what journals and damaged blocks may still \
             have"
        )));
    }
    eprint!("{}", found.text(skips_delay));
    if !flags.yes && !is_confirmed()? {
        return Err(CliError::Failed("nothing was deleted; --yes skips the question".to_owned()));
    }
    let id = printable(&ask()?.response_header(ID_HEADER)?);
    let next = match skips_delay {
        true => "`granary series ls` shows the progress of erasing".to_owned(),
        false => format!("undo it with `granary series undo {id}`"),
    };
    Ok(outcome(admin.output, &id, &format!("deletion {id} has hidden the samples; {next}")))
}

/// A deletion does not reach other stores, so their warnings do not make its preview incomplete.
fn is_about_own_series(warning: &str) -> bool {
    !Code::NotDeleted.is_in(warning)
}

fn time(ms: i64) -> String {
    rfc3339(ms.div_euclid(1000))
}

impl ApiResponse<DeletionPreview> {
    fn text(&self, skips_delay: bool) -> String {
        let DeletionPreview {
            tenant, start_ms, end_ms, final_ms, metrics, examples, rules, ..
        } = &self.data;
        let series = self.data.series.map_or("very many".to_owned(), |count| count.to_string());
        let from = start_ms.map(|ms| format!(" from {}", time(ms))).unwrap_or_default();
        let mut text = format!(
            "This deletes the samples of {series} series of tenant {}{from} until {}:\n",
            printable(tenant),
            time(*end_ms)
        );
        for labels in examples.iter().filter_map(|pairs| Labels::from_pairs(pairs).ok()) {
            text += &format!("  {}\n", printable(&labels.to_string()));
        }
        match self.data.series {
            Some(count) if count > examples.len() => {
                text += &format!("  and {} more\n", count - examples.len());
            }
            Some(_) => {}
            None => {
                let metrics = printable(&metrics.join(", "));
                text +=
                    &format!("  more than one query can list (--query.max-bytes), of {metrics}\n");
                text += "Later samples are kept: stop the sender or add a relabel rule first.\n";
            }
        }
        if !rules.is_empty() {
            text += "These rules read them. Their results stay, unless a selector matches those:\n";
        }
        for ReadingRule { namespace, group, name } in rules {
            text += &format!("  {}\n", printable(&format!("{name} in {namespace}/{group}")));
        }
        if let Some(active_series @ 1..) = self.data.active_series {
            text += &format!(
                "{active_series} matching series had samples in the last two minutes. Later samples \
                 are kept, with their labels:\nstop the sender or add a relabel rule first.\n"
            );
        }
        for warning in &self.warnings {
            let meaning = if is_about_own_series(warning) { "more series may match: " } else { "" };
            text += &format!("warning: {meaning}{}\n", printable(warning));
        }
        text + &match skips_delay {
            true => "The deletion cannot be undone.\n".to_owned(),
            false => format!("The deletion can be undone until {}.\n", time(*final_ms)),
        }
    }
}

fn table(deletions: &[SeriesDeletionRow]) -> String {
    if deletions.is_empty() {
        return "no series have been deleted\n".to_owned();
    }
    let mut grid = Grid::new(&["ID", "TENANT", "STATE", "UNDO UNTIL", "START", "END", "SELECTORS"]);
    let mut waits = String::new();
    for deletion in deletions {
        let SeriesDeletionRow { request_id: id, tenant, state, correction, .. } = deletion;
        let remark = match correction {
            Some(CorrectionStep::Staging) if *state == DeletionPhase::Undone => continue,
            Some(CorrectionStep::Staging) => " (unfinished correction)",
            Some(CorrectionStep::Replacing) => " (correction)",
            Some(CorrectionStep::Withdrawing) => " (undone correction)",
            None => "",
        };
        let can_undo = *state == DeletionPhase::Pending
            && correction.is_none_or(|step| step == CorrectionStep::Replacing);
        let state = format!("{state:?}{remark}").to_lowercase();
        let undo = if can_undo { time(deletion.final_ms) } else { String::new() };
        let times = [deletion.start_ms.map(time).unwrap_or_default(), time(deletion.end_ms)];
        let cells = [id.clone(), tenant.clone(), state, undo].into_iter().chain(times);
        grid.row(cells.chain([deletion.selectors.join(" or ")]).collect());
        if !deletion.waits_for.is_empty() {
            waits += &format!("\n{} waits for:\n", printable(id));
        }
        deletion.waits_for.iter().for_each(|what| waits += &format!("- {}\n", printable(what)));
    }
    grid.render() + &waits
}
