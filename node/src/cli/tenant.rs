//! `granary tenant ...`.

mod deletion;

use clap::ArgMatches;
use proto::TenantName;
use serde::Deserialize;

use super::admin::{Id, Question};
use super::grid::{Grid, printable};
use super::{CliError, chosen};
use deletion::Deletion;

/// An entry of `/api/v1/granary/tenants`.
#[derive(Deserialize)]
struct Tenant {
    tenant: String,
    hashring: String,
    /// Earlier builds do not say.
    #[serde(default)]
    route: String,
    nodes: Vec<TenantOnNode>,
    deletion: Option<Deletion>,
}

/// What a node has of a tenant.
#[derive(Deserialize)]
struct TenantOnNode {
    id: Id,
    /// Earlier builds do not say.
    #[serde(default)]
    name: String,
    series: u64,
    samples: u64,
}

/// Answer to a route.
#[derive(Deserialize)]
struct Routed {
    tenant: String,
    hashring: String,
}

/// What `granary tenant ...` prints.
pub(super) fn text_of(arguments: &ArgMatches) -> Result<String, CliError> {
    match chosen(arguments) {
        ("ls", arguments) => Question::get(arguments, &["tenants"])?.ask(table),
        ("delete", arguments) => deletion::delete(arguments, &tenant_of(arguments)?),
        ("unroute", arguments) => change_route(arguments, None),
        (_, arguments) => change_route(arguments, Some(argument(arguments, "HASHRING"))),
    }
}

fn change_route(arguments: &ArgMatches, to: Option<&str>) -> Result<String, CliError> {
    let tenant = tenant_of(arguments)?;
    let change = if to.is_some() { "route" } else { "unroute" };
    let mut question = Question::post(arguments, &["tenants", tenant.as_str(), change])?;
    if let Some(hashring) = to {
        question = question.with("hashring", hashring);
    }
    question.ask(|routed: &Routed| {
        let tenant = printable(&routed.tenant);
        let hashring = printable(&routed.hashring);
        format!("tenant {tenant} now goes to the hashring {hashring}\n")
    })
}

fn tenant_of(arguments: &ArgMatches) -> Result<TenantName, CliError> {
    TenantName::new(argument(arguments, "TENANT"))
        .map_err(|error| CliError::Usage(format!("TENANT: {error}")))
}

fn argument<'a>(arguments: &'a ArgMatches, name: &str) -> &'a str {
    arguments.get_one::<String>(name).map(String::as_str).unwrap_or_default()
}

fn table(tenants: &Vec<Tenant>) -> String {
    if tenants.is_empty() {
        return "no tenants yet\n".to_owned();
    }
    let mut grid = Grid::new(&["TENANT", "HASHRING", "NODE", "SERIES", "SAMPLES", "NAME", "ROUTE"]);
    for tenant in tenants {
        for node in &tenant.nodes {
            grid.row(vec![
                tenant.tenant.clone(),
                tenant.hashring.clone(),
                node.id.as_str().to_owned(),
                node.series.to_string(),
                node.samples.to_string(),
                node.name.clone(),
                tenant.route.clone(),
            ]);
        }
        if tenant.nodes.is_empty() && tenant.deletion.is_none() {
            let mut row = vec![tenant.tenant.clone(), tenant.hashring.clone()];
            row.resize(6, String::new());
            row.push(tenant.route.clone());
            grid.row(row);
        }
    }
    let deletions = tenants.iter().filter_map(|one| Some(one.deletion.as_ref()?.line(&one.tenant)));
    grid.render() + &deletions.collect::<String>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_that_holds_a_tenant_has_a_row() {
        let tenants: Vec<Tenant> = serde_json::from_str(
            r#"[{"tenant":"a","hashring":"h0","nodes":[{"id":"n1","name":"x","series":5,"samples":70},
            {"id":"n2","series":5,"samples":69}]},
            {"tenant":"new","hashring":"h0","route":"file","nodes":[]}]"#,
        )
        .expect("valid");
        assert_eq!(
            table(&tenants),
            "TENANT  HASHRING  NODE  SERIES  SAMPLES  NAME  ROUTE\n\
             a       h0        n1    5       70       x     -\n\
             a       h0        n2    5       69       -     -\n\
             new     h0        -     -       -        -     file\n"
        );
        assert_eq!(table(&Vec::new()), "no tenants yet\n");
    }
}
