//! `granary login`, `logout` and `whoami`.

use std::collections::BTreeMap;

use clap::{ArgMatches, Command};
use config::TimeBound;
use serde::Deserialize;
use tenants::issuers::login::{challenge_of, random_text};

use super::CliError;
use super::admin::Question;
use super::arguments::{asks_a_node, example};
use super::grid::{Grid, printable};
use super::sessions;

#[derive(Deserialize)]
struct Address {
    url: String,
}

#[derive(Deserialize)]
struct Session {
    token: String,
}

/// The response of `/api/v1/granary/whoami`.
#[derive(Deserialize)]
struct Identity {
    user: String,
    credential: String,
    expires_ms: Option<i64>,
    claims: BTreeMap<String, Vec<String>>,
    grants: Vec<Grant>,
}

#[derive(Deserialize)]
struct Grant {
    rule: String,
    tenants: Vec<String>,
    permissions: Vec<String>,
    selectors: Vec<String>,
}

pub(super) fn commands() -> [Command; 3] {
    let [login, logout] = ["login", "logout"].map(|name| {
        let command = asks_a_node(Command::new(name)).mut_arg("output", |it| it.hide(true));
        let command = command.mut_arg("http.config.file", |it| it.help("File with a tls_config"));
        command
            .after_long_help(example(&format!("  granary {name} --node=https://granary.example")))
    });
    let login = login.about("Log in with the identity provider").long_about(
        "Log in with the identity provider.\n\n\
         Open the printed address in a browser on any machine, and paste the code that it\n\
         shows. Commands with the same --node then use this session, unless\n\
         --http.config.file has credentials. It is saved in ~/.config/granary.",
    );
    let whoami = asks_a_node(Command::new("whoami"))
        .about("Show what a credential may do, and which rules allow that")
        .after_long_help(example("  granary whoami --http.config.file=login.yml"));
    [login, logout.about("Delete the session that `granary login` has saved"), whoami]
}

pub(super) fn login(arguments: &ArgMatches) -> Result<String, CliError> {
    let Address { url } = Question::get(arguments, &["login"])?.answer_of()?;
    let verifier = random_text();
    eprint!(
        "Open this address in a browser, and log in:\n\n  {}?challenge={}\n\nThen paste the code: ",
        printable(&url),
        challenge_of(&verifier)
    );
    let mut code = String::new();
    std::io::stdin()
        .read_line(&mut code)
        .map_err(|error| CliError::Failed(format!("cannot read the code: {error}")))?;
    let exchange = Question::get(arguments, &["session"])?;
    let exchange = exchange.with("code", code.trim()).with("verifier", &verifier).in_form();
    let Session { token } = exchange.answer_of()?;
    sessions::save(&exchange.origin(), &token).map_err(CliError::Failed)?;
    whoami(arguments)
}

pub(super) fn logout(arguments: &ArgMatches) -> Result<String, CliError> {
    let node = Question::get(arguments, &[])?.origin();
    Ok(match sessions::remove(&node).map_err(CliError::Failed)? {
        true => format!("the session for {node} is deleted\n"),
        false => format!("there is no session for {node}\n"),
    })
}

pub(super) fn whoami(arguments: &ArgMatches) -> Result<String, CliError> {
    Question::get(arguments, &["whoami"])?.ask(table)
}

fn table(identity: &Identity) -> String {
    let until = identity.expires_ms.map(|ms| format!(", until {}", TimeBound::At(ms - ms % 1000)));
    let mut facts = vec![
        ("user", identity.user.clone()),
        ("credential", identity.credential.clone() + &until.unwrap_or_default()),
    ];
    let claims = identity.claims.iter();
    facts.extend(claims.map(|(name, values)| ("claim", format!("{name}: {}", values.join(", ")))));
    let facts = facts.iter().map(|(name, value)| format!("{name:12}{}\n", printable(value)));
    let mut grid = Grid::new(&["GIVEN BY", "PERMISSIONS", "TENANTS", "SERIES"]);
    for Grant { rule, tenants, permissions, selectors } in &identity.grants {
        let series = if selectors.is_empty() { "all".to_owned() } else { selectors.join(" or ") };
        grid.row(vec![rule.clone(), permissions.join(", "), tenants.join(", "), series]);
    }
    let grants = match identity.grants.is_empty() {
        true => "No rule matches these claims, so this user may do nothing.\n".to_owned(),
        false => grid.render(),
    };
    format!("{}\n{grants}", String::from_iter(facts))
}
