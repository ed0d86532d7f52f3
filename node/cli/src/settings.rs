//! Reads the configuration out of flags, environment and file; `granary config ...`.

use std::sync::Arc;

use clap::{Subcommand, ValueEnum};

use super::arguments::{NodeFlags, example};
use super::memory::memory_bytes;
use super::setting_flags::SettingFlags;
use super::translate::TranslateFlags;
use super::{CliError, check, preview, print};
use config::sections::find;
use config::{
    Config, ConfigError, Effective, Inputs, LogConfig, LogLevel, flags_page, read_file, thanos,
};
use tenants::limits_file::Limits;

/// Where the system keeps the host name.
const HOST_NAME_FILES: [&str; 2] = ["/proc/sys/kernel/hostname", "/etc/hostname"];

/// Check and show the configuration of a node
#[derive(Subcommand)]
#[command(after_long_help = example("  granary config print"))]
pub(super) enum ConfigCommand {
    /// Validate the flags, the environment and the files that they name
    #[command(long_about = "\
        Validate the flags, the environment and the files that they name, as a node does\n\
        at startup. This creates no files, and without --preview opens no connections.")]
    #[command(mut_arg("node", |node| node.requires("preview")))]
    #[command(after_long_help = example(
        "  granary config check --config.file=granary.yml\n  \
         granary config check --receive.limits-config-file=limits.yml --preview"
    ))]
    Check {
        /// Show which current series the relabel rules would drop or merge, and which rules read
        /// them
        #[arg(long)]
        preview: bool,
        #[command(flatten)]
        node: NodeFlags,
        #[command(flatten)]
        settings: SettingFlags,
    },
    /// Print the effective settings as a configuration file, with secrets hidden
    #[command(after_long_help = example("  granary config print --config.file=granary.yml"))]
    Print {
        #[command(flatten)]
        settings: SettingFlags,
        /// Output format
        #[arg(short, long, value_name = "FORMAT", default_value = "yaml")]
        output: ConfigOutput,
    },
    Translate(TranslateFlags),
    /// Print the reference for all settings (docs/flags.md)
    #[command(after_long_help = example("  granary config docs > docs/flags.md"))]
    Docs {
        /// Print the equivalent of each Thanos flag instead
        #[arg(long)]
        thanos: bool,
    },
}

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum ConfigOutput {
    Yaml,
    Json,
}

/// The configuration that flags, environment and file give.
pub(super) fn load(flags: SettingFlags) -> Result<Config, ConfigError> {
    Config::load(&Inputs {
        flags: flags.0,
        environment: std::env::vars_os().collect(),
        host_name: host_name(),
        memory_bytes: memory_bytes(&|path| std::fs::read_to_string(path).ok()),
        read: &read_file,
    })
}

fn host_name() -> String {
    let name = HOST_NAME_FILES
        .iter()
        .find_map(|path| std::fs::read_to_string(path).ok())
        .or_else(|| std::env::var("HOSTNAME").ok());
    name.map(|name| name.trim().to_owned()).unwrap_or_else(|| "localhost".to_owned())
}

pub(super) fn text_of(command: ConfigCommand, now_ms: i64) -> Result<String, CliError> {
    match command {
        ConfigCommand::Docs { thanos } => Ok(if thanos { thanos::page() } else { flags_page() }),
        ConfigCommand::Translate(flags) => super::translate::text_of(&flags),
        ConfigCommand::Check { preview, node, settings } => {
            let config = load(settings)?;
            let limits = check_files(&config)?;
            let mut lines = vec!["the configuration is valid".to_owned()];
            lines.extend(config.warnings());
            print(&(lines.join("\n") + "\n"))?;
            match preview {
                true => preview::text_of(&node, &config, &limits, now_ms),
                false => Ok(String::new()),
            }
        }
        ConfigCommand::Print { settings, output } => {
            let config = load(settings)?;
            // The settings come first: they are of use also on a machine without the node's files.
            print(&match output {
                ConfigOutput::Yaml => as_yaml(&config.settings_to_show()),
                ConfigOutput::Json => as_json(&config),
            })?;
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
            flags: config::Layer::new(),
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
