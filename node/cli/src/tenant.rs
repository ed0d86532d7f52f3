//! `granary tenant ...`.

mod deletion;

use std::collections::BTreeMap;

use api::responses::tenants::{Routed, TenantRow};
use clap::Subcommand;
use proto::TenantName;

use super::CliError;
use super::admin::Question;
use super::arguments::{AdminFlags, example};
use super::grid::{Grid, printable};

/// List, route and delete tenants
#[derive(Subcommand)]
#[command(after_long_help = example("  granary tenant ls"))]
pub(super) enum TenantCommand {
    /// List the tenants with their hashring and their data on each node
    #[command(after_long_help = example("  granary tenant ls\n  granary tenant ls --by-node"))]
    Ls {
        #[command(flatten)]
        admin: AdminFlags,
        /// Print one row for each node that has tenants, with the series it owns
        #[arg(long)]
        by_node: bool,
    },
    /// Route a tenant's new samples to a hashring; older ones remain queryable
    #[command(after_long_help = example("  granary tenant route team-a hashring-0"))]
    Route {
        #[command(flatten)]
        admin: AdminFlags,
        /// Name of the tenant
        tenant: String,
        /// Name of the hashring
        hashring: String,
    },
    /// Undo `route`, so that the hashrings file or the default hashring applies
    #[command(after_long_help = example("  granary tenant unroute team-a"))]
    Unroute {
        #[command(flatten)]
        admin: AdminFlags,
        /// Name of the tenant
        tenant: String,
    },
    Delete(deletion::DeleteTenantFlags),
}

pub(super) fn text_of(command: TenantCommand) -> Result<String, CliError> {
    match command {
        TenantCommand::Ls { admin, by_node } => {
            let table =
                |all: &Vec<TenantRow>| if by_node { table_by_node(all) } else { table(all) };
            Question::get(&admin, &["tenants"])?.ask(admin.output, table)
        }
        TenantCommand::Route { admin, tenant, hashring } => {
            change_route(&admin, &tenant, Some(&hashring))
        }
        TenantCommand::Unroute { admin, tenant } => change_route(&admin, &tenant, None),
        TenantCommand::Delete(flags) => deletion::delete(&flags),
    }
}

fn change_route(admin: &AdminFlags, tenant: &str, to: Option<&str>) -> Result<String, CliError> {
    let change = if to.is_some() { "route" } else { "unroute" };
    let question = Question::post(admin, &["tenants", tenant_of(tenant)?.as_str(), change])?;
    question.with_all("hashring", to).ask(admin.output, |routed: &Routed| {
        let tenant = printable(&routed.tenant);
        let hashring = printable(&routed.hashring);
        format!("tenant {tenant} now goes to the hashring {hashring}\n")
    })
}

fn tenant_of(name: &str) -> Result<TenantName, CliError> {
    TenantName::new(name).map_err(|error| CliError::Usage(format!("TENANT: {error}")))
}

fn table(tenants: &[TenantRow]) -> String {
    if tenants.is_empty() {
        return "no tenants yet\n".to_owned();
    }
    let mut grid =
        Grid::new(&["TENANT", "HASHRING", "NODE", "SERIES", "SAMPLES", "NAME", "ROUTE", "ROLE"]);
    for tenant in tenants {
        let route = format!("{:?}", tenant.route).to_lowercase();
        for node in &tenant.nodes {
            grid.row(vec![
                tenant.tenant.clone(),
                tenant.hashring.clone(),
                node.id.clone(),
                node.series.to_string(),
                node.samples.to_string(),
                node.name.clone(),
                route.clone(),
                node.role.clone(),
            ]);
        }
        if tenant.nodes.is_empty() && tenant.deletion.is_none() {
            let mut row = vec![tenant.tenant.clone(), tenant.hashring.clone()];
            row.resize(6, String::new());
            row.extend([route.clone(), String::new()]);
            grid.row(row);
        }
    }
    let deletions =
        tenants.iter().filter_map(|one| Some(deletion::line(one.deletion.as_ref()?, &one.tenant)));
    grid.render() + &deletions.collect::<String>()
}

/// What one node holds of all tenants.
#[derive(Default)]
struct NodeLoad {
    owned: u64,
    spare: u64,
    owned_series: u64,
    other_series: u64,
}

fn table_by_node(tenants: &[TenantRow]) -> String {
    let mut loads: BTreeMap<(&str, &str), NodeLoad> = BTreeMap::new();
    for node in tenants.iter().flat_map(|tenant| &tenant.nodes) {
        let load = loads.entry((&node.name, &node.id)).or_default();
        if node.role == "owner" {
            load.owned += 1;
            load.owned_series += node.series;
        } else {
            load.spare += u64::from(node.role == "spare");
            load.other_series += node.series;
        }
    }
    let mut grid = Grid::new(&["NAME", "NODE", "OWNER OF", "SPARE OF", "SERIES", "OTHER SERIES"]);
    for ((name, id), load) in loads {
        let counts = [load.owned, load.spare, load.owned_series, load.other_series];
        let names = [name, id].map(str::to_owned).into_iter();
        grid.row(names.chain(counts.map(|count| count.to_string())).collect());
    }
    grid.render()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_that_holds_a_tenant_has_a_row() {
        let tenants: Vec<TenantRow> = serde_json::from_str(
            r#"[{"tenant":"a","hashring":"h0","route":"file",
            "nodes":[{"id":"n1","name":"x","series":5,"samples":70,
            "role":"spare"},
            {"id":"n2","name":"","role":"owner","series":5,"samples":69}]},
            {"tenant":"new","hashring":"h0","route":"file","nodes":[]}]"#,
        )
        .expect("valid");
        assert_eq!(
            table(&tenants),
            "TENANT  HASHRING  NODE  SERIES  SAMPLES  NAME  ROUTE  ROLE\n\
             a       h0        n1    5       70       x     file   spare\n\
             a       h0        n2    5       69       -     file   owner\n\
             new     h0        -     -       -        -     file   -\n"
        );
        assert_eq!(
            table_by_node(&tenants),
            "NAME  NODE  OWNER OF  SPARE OF  SERIES  OTHER SERIES\n\
             -     n2    1         0         5       0\n\
             x     n1    0         1         0       5\n"
        );
        assert_eq!(table(&[]), "no tenants yet\n");
    }
}
