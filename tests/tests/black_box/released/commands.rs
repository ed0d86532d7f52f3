//! Commands, flags, variables and file keys of releases are still there.

use std::collections::BTreeSet;
use std::process::Command;

use tests::node::granary;

use super::{assert_none, is_removed, read, releases};

/// The lines that this file has in any release.
fn lines_of(file: &str) -> BTreeSet<String> {
    let text: String = releases().iter().map(|release| read(&release.folder.join(file))).collect();
    text.lines().map(str::to_owned).collect()
}

/// The help, if the program understands all these arguments.
fn help(arguments: &[&str]) -> Option<String> {
    let output = granary().args(arguments).arg("--help").output().expect("granary can be run");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

fn is_listed(help: &str, flag: &str) -> bool {
    // Explanations, which may name flags, are indented further.
    let entries =
        help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      -"));
    entries
        .flat_map(|line| line.trim().split([' ', ',', '[', '=']).take(3))
        .any(|word| word == flag)
}

/// A deprecated flag may leave the help. `demo` passes unknown flags on, so it proves nothing.
fn is_hidden(command: &[&str], flag: &str) -> bool {
    command != ["demo"] && help(&[command, &[flag, "1"]].concat()).is_some()
}

#[test]
fn every_command_has_all_its_flags() {
    assert!(!is_hidden(&["node"], "--never-there"));
    let mut gone = Vec::new();
    for line in lines_of("commands.txt") {
        let (flags, command) =
            line.split(' ').skip(1).partition::<Vec<_>, _>(|word| word.starts_with('-'));
        if is_removed(&format!("granary {}", command.join(" "))) {
            continue;
        }
        let text = help(&command).unwrap_or_else(|| panic!("the command {command:?} is gone"));
        for flag in flags {
            if !is_listed(&text, flag) && !is_hidden(&command, flag) && !is_removed(flag) {
                gone.push(format!("granary {} {flag}", command.join(" ")));
            }
        }
    }
    assert_none("released flags that are gone", &gone);
}

fn config_check() -> Command {
    let mut command = granary();
    command.args(["config", "check"]);
    command
}

/// The errors about the name or the value of a setting, given as flag, variable and key. Other
/// errors do not count: alone, a setting may lack its file or a second setting.
fn refusals(name: &str, variable: &str, value: &str) -> Vec<String> {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, format!("{name}: {value:?}")).expect("it is writable");
    let mut outputs = vec![
        config_check().arg(format!("--{name}={value}")).output(),
        config_check().env(variable, value).output(),
    ];
    if name != "config.file" {
        outputs.push(config_check().arg("--config.file").arg(file.path()).output());
    }
    let signs = ["unexpected argument", "unknown variable", "unknown key", "write it like"];
    outputs
        .into_iter()
        .map(|output| String::from_utf8_lossy(&output.expect("granary runs").stderr).into_owned())
        .filter(|error| signs.iter().any(|sign| error.contains(sign)))
        .collect()
}

#[test]
fn every_setting_is_a_flag_a_variable_and_a_key() {
    // New wording of the errors must not blind this test.
    assert_eq!(refusals("never-there", "GRANARY_NEVER_THERE", "1").len(), 3);
    assert_eq!(refusals("tsdb.retention", "GRANARY_TSDB_RETENTION", "long").len(), 3);
    let mut refused = Vec::new();
    for line in lines_of("settings.txt") {
        let words: Vec<&str> = line.splitn(3, ' ').collect();
        let errors = refusals(words[0], words[1], words[2]);
        match is_removed(words[0]) {
            true => assert_eq!(errors.iter().filter(|it| it.contains("removed")).count(), 3),
            false => refused.extend(errors),
        }
    }
    assert_none("released settings that are refused", &refused);
}
