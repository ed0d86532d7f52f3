//! The table of settings, which drives the flags, the environment variables, the keys of the
//! configuration file and `docs/flags.md`. A row has the texts, the default and the check of a
//! setting, and reads and writes its field of [`Config`].
//!
//! The flag of `tsdb.path` is `--tsdb.path`, its environment variable `GRANARY_TSDB_PATH` and its
//! key in the configuration file `tsdb.path`.

use super::Config;
use super::error::{ConfigError, Origin};
use super::inputs::{Given, Inputs, Layer};
use super::value::Reason;

/// What every environment variable of granary begins with.
pub(crate) const ENV_PREFIX: &str = "GRANARY_";

/// Settings below one heading of the help.
#[derive(Debug)]
pub struct Section {
    pub heading: &'static str,
    pub settings: &'static [Setting],
    /// Refuses settings that do not go together; the message says what to do.
    pub check: fn(&Config) -> Result<(), ConfigError>,
}

#[derive(Debug)]
pub struct Setting {
    /// The flag without its dashes.
    pub name: &'static str,
    pub kind: Kind,
    pub default: DefaultValue,
    /// A value that would be accepted.
    pub example: &'static str,
    pub help: &'static str,
    /// More explanation, for the long help; may be empty.
    pub more: &'static str,
    /// Not shown in the help. A setting of a section is in `docs/flags.md` all the same.
    pub hidden: bool,
    /// Checks the values and writes them into the configuration.
    pub set: fn(&mut Config, &Values<'_>) -> Result<(), ConfigError>,
    /// The values as they would be given; none if the setting is unset.
    pub get: fn(&Config) -> Vec<String>,
}

/// What a value looks like.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `IP:PORT` to listen on.
    Listen,
    /// `HOST:PORT` of a node.
    HostPort,
    /// `HOST:PORT`, several of them separated by commas or given one by one.
    HostPorts,
    /// A length of time: `15d`, `1h30m`, `500ms`.
    Duration,
    /// A point in time, absolute or relative to now.
    Time,
    /// A number of bytes: `16MiB`.
    Size,
    Count,
    /// `true` or `false`; the flag alone means `true`.
    Bool,
    Text,
    /// A file or directory.
    Path,
    /// Names, separated by commas or given one by one.
    Names,
    /// `NAME="VALUE"`, several of them separated by commas or given one by one.
    Labels,
    /// YAML, which may hold secrets.
    Yaml,
    /// `[TENANT=]GLOB`, given one by one.
    Patterns,
    Url,
    /// URLs, separated by commas or given one by one.
    Urls,
}

/// The value of a setting that is not given.
#[derive(Debug, Clone, Copy)]
pub enum DefaultValue {
    /// This text, read like a given one.
    Text(&'static str),
    /// Computed from other settings or the machine: a description, and the function.
    Computed(&'static str, fn(&mut Config, &Surroundings<'_>) -> Result<(), ConfigError>),
    /// Nothing.
    Unset,
}

/// What a default may depend on, beside the settings further up.
pub struct Surroundings<'a> {
    pub given: &'a Layer,
    pub inputs: &'a Inputs<'a>,
}

/// The values of a setting, given or default.
pub struct Values<'a> {
    pub setting: &'static Setting,
    pub given: &'a Given,
    pub inputs: &'a Inputs<'a>,
}

type Parse<T> = fn(&str) -> Result<T, Reason>;

impl Values<'_> {
    /// The value of a setting that is no list.
    pub fn one<T>(&self, parse: Parse<T>) -> Result<T, ConfigError> {
        let text = self.given.values.last().map_or("", String::as_str);
        parse(text).map_err(|reason| self.invalid(text, reason))
    }

    /// Writes the value of a setting that is no list to `field`.
    pub fn put<T>(&self, field: &mut T, parse: Parse<T>) -> Result<(), ConfigError> {
        *field = self.one(parse)?;
        Ok(())
    }

    /// Writes all values of a list to `field`.
    pub(crate) fn put_list<T>(
        &self,
        field: &mut Vec<T>,
        parse: Parse<Vec<T>>,
    ) -> Result<(), ConfigError> {
        for text in &self.given.values {
            field.extend(parse(text).map_err(|reason| self.invalid(text, reason))?);
        }
        Ok(())
    }

    fn invalid(&self, value: &str, reason: Reason) -> ConfigError {
        ConfigError::invalid(self.setting, &self.given.origin, value, reason)
    }
}

impl Setting {
    /// Writes the given values into the configuration, or else the default.
    pub fn resolve(
        &'static self,
        config: &mut Config,
        surroundings: &Surroundings<'_>,
    ) -> Result<(), ConfigError> {
        let inputs = surroundings.inputs;
        if let Some(given) = surroundings.given.get(self.name) {
            return (self.set)(config, &Values { setting: self, given, inputs });
        }
        match self.default {
            DefaultValue::Text(text) => {
                let given = &Given { origin: Origin::Default, values: vec![text.to_owned()] };
                (self.set)(config, &Values { setting: self, given, inputs })
            }
            DefaultValue::Computed(_, compute) => compute(config, surroundings),
            DefaultValue::Unset => Ok(()),
        }
    }

    pub fn env_name(&self) -> String {
        env_name(self.name)
    }

    pub fn flag(&self) -> String {
        format!("--{}", self.name)
    }

    pub fn default_words(&self) -> Option<&'static str> {
        match self.default {
            DefaultValue::Text("") | DefaultValue::Unset => None,
            DefaultValue::Text(words) | DefaultValue::Computed(words, _) => Some(words),
        }
    }
}

impl Kind {
    pub fn placeholder(self) -> &'static str {
        match self {
            Kind::Listen => "IP:PORT",
            Kind::HostPort => "HOST:PORT",
            Kind::HostPorts => "HOST:PORT,...",
            Kind::Duration => "DURATION",
            Kind::Time => "TIME",
            Kind::Size => "SIZE",
            Kind::Count => "N",
            Kind::Bool => "BOOL",
            Kind::Text => "TEXT",
            Kind::Path => "PATH",
            Kind::Names => "NAME,...",
            Kind::Labels => "NAME=\"VALUE\"",
            Kind::Yaml => "YAML",
            Kind::Patterns => "[TENANT=]GLOB",
            Kind::Url => "URL",
            Kind::Urls => "URL,...",
        }
    }

    /// Whether more than one value may be given.
    pub fn is_list(self) -> bool {
        matches!(self, Kind::HostPorts | Kind::Names | Kind::Labels | Kind::Patterns | Kind::Urls)
    }
}

/// The environment variable of a flag.
pub(crate) fn env_name(name: &str) -> String {
    format!("{ENV_PREFIX}{}", name.replace(['.', '-'], "_").to_ascii_uppercase())
}

impl Origin {
    /// How the operator wrote the setting there.
    pub(crate) fn spelling(&self, setting: &Setting) -> String {
        let flag = setting.flag();
        match self {
            Origin::Flag | Origin::Default => flag,
            Origin::Environment => format!("{} (flag {flag})", setting.env_name()),
            Origin::File(path) => {
                format!("{}: {} (flag {flag})", path.display(), setting.name)
            }
        }
    }
}

impl ConfigError {
    /// The error for a value that cannot be read.
    pub(super) fn invalid(
        setting: &Setting,
        origin: &Origin,
        value: &str,
        reason: String,
    ) -> ConfigError {
        let example = match origin {
            Origin::Environment => format!("{}={}", setting.env_name(), setting.example),
            Origin::File(_) => format!("{}: {}", setting.name, setting.example),
            Origin::Flag | Origin::Default => format!("--{}={}", setting.name, setting.example),
        };
        let setting = origin.spelling(setting);
        ConfigError::Invalid { setting, value: value.to_owned(), reason, example }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sections::{SECTIONS, find, settings};
    use std::collections::BTreeSet;

    #[test]
    fn names_and_environment_variables_are_unique() {
        let names: BTreeSet<&str> = settings().map(|setting| setting.name).collect();
        let env: BTreeSet<String> = settings().map(Setting::env_name).collect();
        assert_eq!(names.len(), settings().count());
        assert_eq!(env.len(), settings().count());
    }

    #[test]
    fn every_heading_explains_something() {
        for section in &SECTIONS {
            assert!(section.settings.iter().any(|s| !s.hidden), "{}", section.heading);
        }
    }

    #[test]
    fn an_environment_variable_spells_the_flag() {
        let setting = find("receive.tenant-header").expect("listed");
        assert_eq!(setting.env_name(), "GRANARY_RECEIVE_TENANT_HEADER");
        assert_eq!(setting.flag(), "--receive.tenant-header");
    }
}
