//! `granary tenant delete`, and what `tenant ls` says of a deletion.

use api::responses::status::NodeStatus;
use api::responses::tenants::{DeletionRow, TenantData, TenantOnNode};
use clap::Args;
use query::functions::rfc3339;

use crate::CliError;
use crate::admin::Question;
use crate::arguments::{AdminFlags, example};
use crate::cluster::is_confirmed;
use crate::grid::printable;

const FOREIGN: &str = "remove them, or hand over those of all tenants with `granary bucket own`";

/// Permanently delete all data of a tenant from the nodes and the bucket
#[derive(Args)]
#[command(after_long_help = example("  granary tenant delete team-a"))]
pub(crate) struct DeleteTenantFlags {
    #[command(flatten)]
    admin: AdminFlags,
    /// Name of the tenant
    tenant: String,
    /// Skip confirmation
    #[arg(long)]
    yes: bool,
    /// Delete even if no samples are found
    #[arg(long)]
    allow_empty: bool,
}

pub(super) fn delete(flags: &DeleteTenantFlags) -> Result<String, CliError> {
    let admin = &flags.admin;
    let tenant = super::tenant_of(&flags.tenant)?;
    let path = ["tenants", tenant.as_str(), "delete"];
    let found: TenantData = Question::post(admin, &path)?.with("dry_run", "true").answer_of()?;
    let has_none = found.nodes.is_empty() && found.blocks + found.foreign_blocks == 0;
    if has_none && found.nodes_away.is_empty() && !flags.allow_empty {
        let text = format!(
            "no samples of {tenant} were found: see `granary tenant ls`. --allow-empty deletes its \
             rules and damaged blocks"
        );
        return Err(CliError::Failed(text));
    }
    eprint!("{}", warning(&found));
    let status = Question::get(admin, &["status"])?.answer_of::<NodeStatus>();
    if status.is_ok_and(|status| !status.endpoints.is_empty()) {
        eprintln!("Its series in other stores (--endpoint) stay, and are hidden only meanwhile.");
    }
    if !flags.yes && !is_confirmed()? {
        return Err(CliError::Failed("nothing was deleted; --yes skips the question".to_owned()));
    }
    Question::post(admin, &path)?.ask(admin.output, |found: &TenantData| {
        let tenant = printable(&found.tenant);
        format!("tenant {tenant} is being deleted: `granary tenant ls` shows what is left\n")
    })
}

fn warning(found: &TenantData) -> String {
    let mut text = format!("This deletes the tenant {} for good:\n", printable(&found.tenant));
    for TenantOnNode { name, series, samples, .. } in &found.nodes {
        text += &format!("- {series} series with {samples} samples on {}\n", printable(name));
    }
    if found.blocks > 0 {
        text += &format!("- {} blocks in the bucket\n", found.blocks);
    }
    let foreign = found.foreign_blocks;
    if foreign > 0 && found.owned {
        text += &format!("- {foreign} blocks of Prometheus or Thanos\n");
    } else if foreign > 0 {
        text += &format!(
            "- {foreign} blocks of Prometheus or Thanos are only hidden, and the deletion \
             waits for them: {FOREIGN}\n"
        );
    }
    for name in &found.nodes_away {
        text += &format!("- whatever {} has; the deletion waits for it\n", printable(name));
    }
    text + "Stop its senders first. They get 503, and recreate the tenant after the deletion.\n"
}

pub(super) fn line(deletion: &DeletionRow, tenant: &str) -> String {
    let tenant = printable(tenant);
    if let Some(ended_ms) = deletion.ended_ms {
        return format!("{tenant} was deleted at {}\n", rfc3339(ended_ms.div_euclid(1000)));
    }
    let mut left: Vec<String> =
        deletion.nodes_left.iter().map(|name| format!("node {}", printable(name))).collect();
    if deletion.blocks_left > 0 {
        left.push(format!("{} blocks in the bucket", deletion.blocks_left));
    }
    if deletion.foreign_blocks_left > 0 {
        left.push(format!("{} blocks of others ({FOREIGN})", deletion.foreign_blocks_left));
    }
    if left.is_empty() {
        left.push("a last list of the bucket".to_owned());
    }
    let began = rfc3339(deletion.began_ms.div_euclid(1000));
    format!("{tenant} is being deleted since {began}; that waits for {}\n", left.join(", "))
}
