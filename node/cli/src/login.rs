//! `granary login`, `logout` and `whoami`.

use api::responses::login::{NextPage, SessionToken};
use clap::Args;
use config::TimeBound;
use tenants::identity::{GrantRow, Whoami};
use tenants::issuers::login::{challenge_of, random_text};

use super::CliError;
use super::admin::Question;
use super::arguments::{NodeFlags, Output, example};
use super::grid::{Grid, printable};
use super::sessions;

/// Log in with the identity provider
#[derive(Args)]
#[command(long_about = "\
    Log in with the identity provider.\n\n\
    Open the printed address in a browser on any machine, and paste the code that it\n\
    shows. Commands with the same --node then use this session, unless\n\
    --http.config.file has credentials. It is saved in ~/.config/granary.")]
#[command(mut_arg("login_file", |file| file.help("File with a tls_config")))]
#[command(after_long_help = example("  granary login --node=https://granary.example"))]
pub(super) struct LoginFlags {
    #[command(flatten)]
    pub node: NodeFlags,
}

/// Delete the session that `granary login` has saved
#[derive(Args)]
#[command(mut_arg("login_file", |file| file.help("File with a tls_config")))]
#[command(after_long_help = example("  granary logout --node=https://granary.example"))]
pub(super) struct LogoutFlags {
    #[command(flatten)]
    pub node: NodeFlags,
}

pub(super) fn login(node: &NodeFlags) -> Result<String, CliError> {
    let NextPage { url } = Question::get(node, &["login"])?.answer_of()?;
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
    let exchange = Question::get(node, &["session"])?;
    let exchange = exchange.with("code", code.trim()).with("verifier", &verifier).in_form();
    let SessionToken { token } = exchange.answer_of()?;
    sessions::save(&exchange.origin(), &token).map_err(CliError::Failed)?;
    whoami(node, Output::Table)
}

pub(super) fn logout(node: &NodeFlags) -> Result<String, CliError> {
    let node = Question::get(node, &[])?.origin();
    Ok(match sessions::remove(&node).map_err(CliError::Failed)? {
        true => format!("the session for {node} is deleted\n"),
        false => format!("there is no session for {node}\n"),
    })
}

pub(super) fn whoami(node: &NodeFlags, output: Output) -> Result<String, CliError> {
    Question::get(node, &["whoami"])?.ask(output, table)
}

fn table(identity: &Whoami) -> String {
    let until = identity.expires_ms.map(|ms| format!(", until {}", TimeBound::At(ms - ms % 1000)));
    let mut facts = vec![
        ("user", identity.user.clone()),
        ("credential", identity.credential.clone() + &until.unwrap_or_default()),
    ];
    let claims = identity.claims.iter();
    facts.extend(claims.map(|(name, values)| ("claim", format!("{name}: {}", values.join(", ")))));
    let facts = facts.iter().map(|(name, value)| format!("{name:12}{}\n", printable(value)));
    let mut grid = Grid::new(&["GIVEN BY", "PERMISSIONS", "TENANTS", "SERIES"]);
    for GrantRow { rule, tenants, permissions, selectors } in &identity.grants {
        let series = if selectors.is_empty() { "all".to_owned() } else { selectors.join(" or ") };
        let permissions =
            Vec::from_iter(permissions.iter().map(|it| format!("{it:?}").to_lowercase()));
        grid.row(vec![rule.clone(), permissions.join(", "), tenants.join(", "), series]);
    }
    let grants = match identity.grants.is_empty() {
        true => "No rule matches these claims, so this user may do nothing.\n".to_owned(),
        false => grid.render(),
    };
    format!("{}\n{grants}", String::from_iter(facts))
}
