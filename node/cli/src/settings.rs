//! Reads the configuration out of flags, environment and file; `granary config ...`.

use std::sync::Arc;

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::memory::memory_bytes;
use super::{CliError, check, chosen, preview, print};
pub(super) use config::read_file;
use config::sections::{find, settings};
use config::{
    Config, ConfigError, Effective, Given, Inputs, Layer, LogConfig, LogLevel, Origin, flags_page,
    thanos,
};
use tenants::limits_file::Limits;

/// Where the system keeps the host name.
const HOST_NAME_FILES: [&str; 2] = ["/proc/sys/kernel/hostname", "/etc/hostname"];

/// The configuration that flags, environment and file give.
pub(super) fn load(arguments: &ArgMatches) -> Result<Config, ConfigError> {
    Config::load(&Inputs {
        flags: flags(arguments),
        environment: std::env::vars_os().collect(),
        host_name: host_name(),
        memory_bytes: memory_bytes(&|path| std::fs::read_to_string(path).ok()),
        read: &read_file,
    })
}

fn flags(arguments: &ArgMatches) -> Layer {
    let mut layer = Layer::new();
    for setting in settings() {
        if arguments.value_source(setting.name) == Some(ValueSource::CommandLine) {
            let values = arguments.get_many::<String>(setting.name).into_iter().flatten();
            let values = values.cloned().collect();
            layer.insert(setting.name, Given { origin: Origin::Flag, values });
        }
    }
    layer
}

fn host_name() -> String {
    let name = HOST_NAME_FILES
        .iter()
        .find_map(|path| std::fs::read_to_string(path).ok())
        .or_else(|| std::env::var("HOSTNAME").ok());
    name.map(|name| name.trim().to_owned()).unwrap_or_else(|| "localhost".to_owned())
}

/// What `granary config ...` prints.
pub(super) fn text_of(arguments: &ArgMatches, now_ms: i64) -> Result<String, CliError> {
    match chosen(arguments) {
        ("docs", arguments) if arguments.get_flag("thanos") => Ok(thanos::page()),
        ("docs", _) => Ok(flags_page()),
        ("translate", arguments) => super::translate::text_of(arguments),
        ("check", arguments) => {
            let config = load(arguments)?;
            let limits = check_files(&config)?;
            let mut lines = vec!["the configuration is valid".to_owned()];
            lines.extend(config.warnings());
            print(&(lines.join("\n") + "\n"))?;
            match arguments.get_flag("preview") {
                true => preview::text_of(arguments, &config, &limits, now_ms),
                false => Ok(String::new()),
            }
        }
        (_, arguments) => {
            let config = load(arguments)?;
            let json = arguments.get_one::<String>("output").is_some_and(|format| format == "json");
            // The settings come first: they are of use also on a machine without the node's files.
            print(&if json { as_json(&config) } else { as_yaml(&config.settings_to_show()) })?;
            check_files(&config).map(|_| String::new())
        }
    }
}

fn check_files(config: &Config) -> Result<Arc<Limits>, CliError> {
    // The loaders log their warnings.
    telemetry::logs::start(&LogConfig { level: LogLevel::Warn, ..config.log });
    check::files(config).map_err(CliError::Usage)
}

fn is_list(name: &str) -> bool {
    find(name).is_some_and(|setting| setting.kind.is_list())
}

fn as_json(config: &Config) -> String {
    let mut object = serde_json::Map::new();
    // Since 0.1 the key `objstore.config` is there for a bucket from a file, too.
    let mut inline = config.clone();
    inline.bucket_file.clear();
    let bucket = inline.settings_to_show().into_iter().find(|(n, _)| *n == "objstore.config");
    for (name, mut values) in config.settings_to_show().into_iter().chain(bucket) {
        let value = match is_list(name) {
            true => serde_json::Value::from(values),
            false => serde_json::Value::from(values.pop()),
        };
        object.insert(name.to_owned(), value);
    }
    format!("{:#}\n", serde_json::Value::from(object))
}

/// One `name: value` a line. Texts are quoted as in JSON, which YAML reads, too.
fn as_yaml(settings: &[Effective]) -> String {
    settings
        .iter()
        .map(|(name, values)| {
            let values: Vec<String> = values
                .iter()
                .map(|value| serde_json::Value::from(value.as_str()).to_string())
                .collect();
            match is_list(name) {
                true => format!("{name}: [{}]\n", values.join(", ")),
                false => format!("{name}: {}\n", values.join("")),
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_printed_is_a_configuration_file() {
        let config = Config::default();
        let yaml = as_yaml(&config.settings_to_show());
        assert!(yaml.contains("tsdb.retention: \"15d\"\n"), "{yaml}");
        assert!(yaml.contains("role: [\"receive\", \"query\", \"compact\", \"rule\"]\n"), "{yaml}");
        let environment = vec![("GRANARY_CONFIG_FILE".into(), "printed.yml".into())];
        let host_name = "other".to_owned();
        let memory_bytes = 1 << 30;
        let loaded = Config::load(&Inputs {
            flags: Layer::new(),
            environment,
            host_name,
            memory_bytes,
            read: &|_| Ok(yaml.clone()),
        });
        assert_eq!(loaded.expect("valid"), config);
    }

    #[test]
    fn json_has_lists_where_settings_are_lists() {
        let json = as_json(&Config::default());
        let read: serde_json::Value = serde_json::from_str(&json).expect("valid JSON");
        assert_eq!(read["tsdb.retention"], "15d");
        assert_eq!(read["label"], serde_json::json!(["receive_replica=\"localhost\""]));
    }
}
