//! Settings of the log.

use super::table::DefaultValue::Text;
use super::table::{Kind, Section, Setting};
use super::value::Reason;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogConfig {
    /// Least important level that is written.
    pub level: LogLevel,
    /// How a line is written.
    pub format: LogFormat,
}

/// Levels of a log line, the most important first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogLevel {
    /// Something failed and needs a person.
    Error,
    /// Something is odd, and the node handled it.
    Warn,
    /// What the node does in normal operation.
    #[default]
    Info,
    /// Details for finding a fault.
    Debug,
    /// Every step.
    Trace,
}

/// How a log line is written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// `ts=... level=info msg="..." key=value`.
    #[default]
    Logfmt,
    /// One JSON object a line.
    Json,
}

impl LogLevel {
    const ALL: [LogLevel; 5] =
        [LogLevel::Error, LogLevel::Warn, LogLevel::Info, LogLevel::Debug, LogLevel::Trace];

    pub fn name(self) -> &'static str {
        match self {
            LogLevel::Error => "error",
            LogLevel::Warn => "warn",
            LogLevel::Info => "info",
            LogLevel::Debug => "debug",
            LogLevel::Trace => "trace",
        }
    }
}

impl LogFormat {
    pub fn name(self) -> &'static str {
        match self {
            LogFormat::Logfmt => "logfmt",
            LogFormat::Json => "json",
        }
    }
}

pub(super) const LOG: Section = Section {
    heading: "Logs",
    check: |_| Ok(()),
    settings: &[
        Setting {
            name: "log.level",
            kind: Kind::Text,
            default: Text("info"),
            example: "debug",
            help: "Minimum severity of log messages: error, warn, info, debug, trace.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.log.level, log_level),
            get: |config| vec![config.log.level.name().to_owned()],
        },
        Setting {
            name: "log.format",
            kind: Kind::Text,
            default: Text("logfmt"),
            example: "json",
            help: "Format of log messages: logfmt or json.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.log.format, log_format),
            get: |config| vec![config.log.format.name().to_owned()],
        },
    ],
};

fn log_level(text: &str) -> Result<LogLevel, Reason> {
    let level = LogLevel::ALL.into_iter().find(|level| level.name() == text);
    level.ok_or_else(|| "is none of error, warn, info, debug, trace".to_owned())
}

fn log_format(text: &str) -> Result<LogFormat, Reason> {
    let format = [LogFormat::Logfmt, LogFormat::Json].into_iter().find(|f| f.name() == text);
    format.ok_or_else(|| "is neither logfmt nor json".to_owned())
}
