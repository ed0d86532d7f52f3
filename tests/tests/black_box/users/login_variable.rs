//! Commands find their login file through the environment.

use tests::node::granary;

use super::node_with_users;

const VARIABLE: &str = "GRANARY_HTTP_CONFIG_FILE";

/// The error of a command that runs with this value of the variable.
fn error_of(value: &str, arguments: &[&str]) -> Option<String> {
    let output = granary().env(VARIABLE, value).args(arguments).output().expect("granary runs");
    (!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn the_variable_logs_in_and_disturbs_no_other_command() {
    let (cluster, folder) = node_with_users();
    let login = folder.path().join("login.yml").display().to_string();
    std::fs::write(&login, "basic_auth: {username: ops, password: secret}").expect("writable");
    let node = format!("--node=http://{}", cluster.nodes[0].at.http);
    assert_eq!(error_of(&login, &["status", &node]), None);
    assert_eq!(error_of(&login, &["config", "check"]), None);

    let flag = format!("--http.config.file={login}");
    assert_eq!(error_of("missing.yml", &["status", &node, &flag]), None, "the flag wins");
    let error = error_of("", &["status", &node]).expect("an empty value is no login");
    assert!(error.contains("401") && error.contains(VARIABLE), "{error}");
}
