//! Reads settings from the file, the environment and the flags; the last one that is given counts.

use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::error::{ConfigError, Origin};
use super::inputs::{Given, Inputs, Layer};
use super::sections::{find, settings};
use super::suggest::nearest;
use super::table::{ENV_PREFIX, Setting, env_name};
use super::{removed, thanos, yaml};

/// Largest configuration file, and largest bucket file, in bytes.
pub const FILE_BYTES_MAX: usize = 1 << 20;

/// Most values of one key of the file.
const VALUES_MAX: usize = 256;
/// Most unknown keys that an error lists.
const UNKNOWN_SHOWN_MAX: usize = 100;

/// Thanos turns these off with an empty value.
const OFF_IF_EMPTY: [&str; 6] = [
    "http.config",
    "grpc-server-tls-cert",
    "grpc-server-tls-key",
    "grpc-server-tls-client-ca",
    "remote-write.client-server-name",
    "receive.tenant-certificate-field",
];

/// Puts file, environment and flags on top of each other. Also returns a warning for each key of
/// the file that gets another value: the flags may be out of sight, in a systemd unit.
pub(super) fn merge(inputs: &Inputs<'_>) -> Result<(Layer, Vec<String>), ConfigError> {
    let mut given = environment(&inputs.environment)?;
    given.extend(inputs.flags.clone());
    let mut merged = match given.get("config.file").and_then(|given| given.values.first()) {
        Some(path) => file(PathBuf::from(path), inputs)?,
        None => Layer::new(),
    };
    let warnings = settings().filter_map(|setting| {
        let lower = merged.get(setting.name)?;
        let upper = given.get(setting.name).filter(|upper| upper.values != lower.values)?;
        let [lower, upper] = [lower, upper].map(|it| it.origin.spelling(setting));
        Some(format!("{lower} has no effect, because {upper} overrides it"))
    });
    let warnings = warnings.collect();
    merged.extend(given);
    merged.retain(|name, given| !OFF_IF_EMPTY.contains(name) || given.values != [""]);
    Ok((merged, warnings))
}

fn file(path: PathBuf, inputs: &Inputs<'_>) -> Result<Layer, ConfigError> {
    let text = (inputs.read)(&path).map_err(|error| ConfigError::Read {
        flag: "--config.file".to_owned(),
        path: path.clone(),
        error,
    })?;
    parse_file(&path, &text)
}

/// The default of `--http.config.file` for the commands that call a node. Nodes ignore it, so that
/// both can share an environment.
pub const LOGIN_VARIABLE: &str = "GRANARY_HTTP_CONFIG_FILE";

fn environment(variables: &[(OsString, OsString)]) -> Result<Layer, ConfigError> {
    let mut layer = Layer::new();
    for (name, value) in variables {
        let Some(name) = name.to_str().filter(|name| name.starts_with(ENV_PREFIX)) else {
            continue;
        };
        match settings().find(|setting| setting.env_name() == name) {
            Some(setting) => {
                let value = unicode(setting, value)?;
                let given = Given { origin: Origin::Environment, values: vec![value] };
                layer.insert(setting.name, given);
            }
            None if name == LOGIN_VARIABLE || is_service_link(name) => {}
            None => return Err(unknown_variable(name)),
        }
    }
    Ok(layer)
}

fn unicode(setting: &Setting, value: &OsString) -> Result<String, ConfigError> {
    value.clone().into_string().map_err(|value| {
        let reason = "is not valid UTF-8".to_owned();
        ConfigError::invalid(setting, &Origin::Environment, &value.to_string_lossy(), reason)
    })
}

/// Kubernetes sets variables for every service, and a service may be called `granary`:
/// `GRANARY_SERVICE_HOST`, `GRANARY_SERVICE_PORT_HTTP`, `GRANARY_PORT`, `GRANARY_PORT_10902_TCP`.
fn is_service_link(name: &str) -> bool {
    name.ends_with("_SERVICE_HOST")
        || name.ends_with("_SERVICE_PORT")
        || name.contains("_SERVICE_PORT_")
        || name.split_once("_PORT").is_some_and(|(_, rest)| {
            rest.is_empty() || rest.starts_with('_') && rest.as_bytes().get(1).is_some_and(is_digit)
        })
}

fn is_digit(byte: &u8) -> bool {
    byte.is_ascii_digit()
}

fn unknown_variable(name: &str) -> ConfigError {
    if let Some(advice) = removed::advice(|flag| env_name(flag) == name) {
        return ConfigError::Contradiction(format!(
            "environment: unknown variable {name}: {advice}"
        ));
    }
    if let Some(advice) = thanos::advice_by(|flag| env_name(flag) == name) {
        return ConfigError::Contradiction(format!(
            "environment: unknown variable {name} (a flag of Thanos): {advice}"
        ));
    }
    let known: Vec<String> = settings().map(Setting::env_name).collect();
    ConfigError::Unknown {
        place: "environment".to_owned(),
        what: "variable",
        key: name.to_owned(),
        suggestion: nearest(name, known.iter().map(String::as_str)).map(str::to_owned),
    }
}

fn parse_file(path: &Path, text: &str) -> Result<Layer, ConfigError> {
    let document: Document = yaml::document(text).map_err(|why| {
        not_settings(path, format!("{why} (settings are written `name: value`, one a line)"))
    })?;
    let mut layer = Layer::new();
    let mut unknown = Vec::new();
    for (key, values) in document.0 {
        let Some(setting) = find(&key).filter(|setting| setting.name != "config.file") else {
            unknown.push(unknown_key(path, &key));
            continue;
        };
        let Some(values) = values else {
            let example = setting.example;
            let message = format!("{key} has no value: leave it out, or write {key}: {example}");
            return Err(not_settings(path, message));
        };
        let given = Given { origin: Origin::File(path.to_owned()), values };
        if layer.insert(setting.name, given).is_some() {
            return Err(not_settings(path, format!("the key {key} is there twice")));
        }
    }
    if unknown.len() > 1 {
        let lines = unknown.iter().take(UNKNOWN_SHOWN_MAX).map(|error| format!("\n  {error}"));
        let message = format!("{} keys are unknown:{}", unknown.len(), String::from_iter(lines));
        return Err(not_settings(path, message));
    }
    unknown.pop().map_or(Ok(layer), Err)
}

fn not_settings(path: &Path, message: String) -> ConfigError {
    ConfigError::Yaml { path: path.to_owned(), message }
}

fn unknown_key(path: &Path, key: &str) -> ConfigError {
    if let Some(advice) = removed::advice(|flag| flag == key) {
        return not_settings(path, format!("unknown key {key}: {advice}"));
    }
    if let Some(advice) = thanos::advice(key) {
        return not_settings(path, format!("unknown key {key} (a flag of Thanos): {advice}"));
    }
    ConfigError::Unknown {
        place: path.display().to_string(),
        what: "key",
        key: key.to_owned(),
        suggestion: thanos::nearest_setting(key).filter(|name| *name != key).map(str::to_owned),
    }
}

/// The keys in order, with their values if they have any.
#[derive(Default)]
struct Document(Vec<(String, Option<Vec<String>>)>);

impl<'de> Deserialize<'de> for Document {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Document, D::Error> {
        deserializer.deserialize_map(DocumentVisitor)
    }
}

struct DocumentVisitor;

impl<'de> Visitor<'de> for DocumentVisitor {
    type Value = Document;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("settings, one `name: value` a line")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Document, A::Error> {
        let mut entries = Vec::new();
        while let Some(key) = map.next_key::<String>()? {
            let values = match find(&key) {
                None => map.next_value::<IgnoredAny>().map(|_| None)?,
                Some(setting) if setting.kind.is_list() => {
                    map.next_value::<Option<Values>>()?.map(|values| values.0)
                }
                Some(_) => map.next_value::<Option<String>>()?.map(|value| vec![value]),
            };
            entries.push((key, values));
        }
        Ok(Document(entries))
    }
}

/// One value, or a list of them.
struct Values(Vec<String>);

impl<'de> Deserialize<'de> for Values {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Values, D::Error> {
        deserializer.deserialize_any(ValuesVisitor)
    }
}

struct ValuesVisitor;

impl<'de> Visitor<'de> for ValuesVisitor {
    type Value = Values;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a text or a list of texts")
    }

    fn visit_str<E: serde::de::Error>(self, value: &str) -> Result<Values, E> {
        Ok(Values(vec![value.to_owned()]))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Values, A::Error> {
        let mut values = Vec::new();
        while let Some(value) = list.next_element::<String>()? {
            if values.len() == VALUES_MAX {
                return Err(serde::de::Error::custom(format!("more than {VALUES_MAX} values")));
            }
            values.push(value);
        }
        Ok(Values(values))
    }
}
