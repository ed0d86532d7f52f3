//! Looks at the flags of a node before clap does, which stops at the first unknown one and knows
//! nothing of Thanos.

use std::ffi::OsString;

use clap::CommandFactory;
use config::sections::find;
use config::table::Kind;
use config::{removed, thanos};

use super::CliError;
use super::query::QueryFlags;

/// Takes `no-` before the name of a switch for the value `false`, as Thanos does.
///
/// # Errors
/// A line for a command of Thanos, and one for each unknown flag.
pub(super) fn prepare(mut arguments: Vec<OsString>) -> Result<Vec<OsString>, CliError> {
    let words: Vec<String> = arguments.iter().map(|a| a.to_string_lossy().into_owned()).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let mut problems = Vec::new();
    let mut own: &[&str] = &[];
    match words[..] {
        [_, "node", ..] => {}
        [_, "config", "check", ..] => own = &["preview", "node", "http.config.file"],
        [_, "config", "print", ..] => own = &["output"],
        [_, "query", ref rest @ ..] if !rest.iter().any(|word| is_of_server(word)) => {
            return Ok(arguments);
        }
        [_, command, ..] => match thanos::COMMANDS.iter().find(|(name, _)| *name == command) {
            Some((_, advice)) => {
                problems.push(format!("{command} is a command of Thanos: {advice}"))
            }
            None => return Ok(arguments),
        },
        _ => return Ok(arguments),
    }
    for (word, argument) in words.iter().zip(&mut arguments) {
        if matches!(*word, "--" | "--help" | "-h") {
            break;
        }
        // No value of a flag begins with two dashes, unless it stands behind `=`.
        let Some(flag) = word.strip_prefix("--") else { continue };
        let name = flag.split_once('=').map_or(flag, |(name, _)| name);
        if let Some(switch) = flag.strip_prefix("no-").filter(|name| is_switch(name)) {
            *argument = format!("--{switch}=false").into();
        } else if find(name).is_none() && !own.contains(&name) {
            problems.push(unknown(name));
        }
    }
    let is_value = |word: &str| !word.starts_with('-');
    if words.array_windows().any(|[a, b, c]| *a == "--rule-file" && is_value(b) && is_value(c)) {
        problems
            .push("--rule-file takes one pattern: quote it, or the shell expands it".to_owned());
    }
    // Flags such as Thanos' endpoint come many times.
    problems.dedup();
    if problems.is_empty() {
        Ok(arguments)
    } else {
        Err(CliError::Usage(problems.join("\nerror: ")))
    }
}

/// `granary query` runs one query, whereas `thanos query` starts a server.
fn is_of_server(word: &str) -> bool {
    let Some(flag) = word.strip_prefix("--") else { return false };
    let name = flag.split_once('=').map_or(flag, |(name, _)| name);
    let is_own = QueryFlags::command().get_arguments().any(|own| own.get_long() == Some(name));
    !is_own && name != "help" && (find(name).is_some() || thanos::advice(name).is_some())
}

fn is_switch(name: &str) -> bool {
    find(name).is_some_and(|setting| setting.kind == Kind::Bool)
}

/// The message leaves out the flag's value, which may be a secret.
fn unknown(name: &str) -> String {
    let start = format!("unexpected argument '--{name}'");
    if let Some(advice) = removed::advice(|flag| flag == name) {
        return format!("{start}: {advice}");
    }
    match (thanos::advice(name), thanos::nearest_setting(name)) {
        (Some(advice), _) => format!("{start} (a flag of Thanos): {advice}"),
        (None, Some(setting)) => format!("{start}: did you mean '--{setting}'?"),
        (None, None) => format!("{start}: see `granary node --help`"),
    }
}

#[cfg(test)]
mod tests;
