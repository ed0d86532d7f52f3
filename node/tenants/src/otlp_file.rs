//! The file of `--receive.otlp-config-file`: the section `otlp` of `prometheus.yml`, and the same
//! keys for single tenants.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::read_file;
use config::value::switch;
use config::yaml::{self, by_name, given, or_default};
use otlp::{Promotion, Settings, Strategy};
use parking_lot::RwLock;
use proto::TenantName;
use serde::de::{Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer};

/// How each tenant's OTLP is translated. It changes with its file.
#[derive(Debug, Default)]
pub struct OtlpFile {
    /// Empty for no file.
    path: PathBuf,
    current: RwLock<Table>,
}

#[derive(Debug, Default)]
struct Table {
    text: Option<String>,
    default: Arc<Settings>,
    tenants: BTreeMap<TenantName, Arc<Settings>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    #[serde(deserialize_with = "or_default")]
    otlp: Entry,
    #[serde(deserialize_with = "by_name")]
    tenants: BTreeMap<String, Entry>,
    // The other sections of `prometheus.yml`, so that the whole file can be given.
    #[serde(rename = "global")]
    _global: Option<IgnoredAny>,
    #[serde(rename = "runtime")]
    _runtime: Option<IgnoredAny>,
    #[serde(rename = "alerting")]
    _alerting: Option<IgnoredAny>,
    #[serde(rename = "rule_files")]
    _rule_files: Option<IgnoredAny>,
    #[serde(rename = "scrape_config_files")]
    _scrape_config_files: Option<IgnoredAny>,
    #[serde(rename = "scrape_configs")]
    _scrape_configs: Option<IgnoredAny>,
    #[serde(rename = "storage")]
    _storage: Option<IgnoredAny>,
    #[serde(rename = "tracing")]
    _tracing: Option<IgnoredAny>,
    #[serde(rename = "remote_write")]
    _remote_write: Option<IgnoredAny>,
    #[serde(rename = "remote_read")]
    _remote_read: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Entry {
    #[serde(deserialize_with = "strategy")]
    translation_strategy: Option<Strategy>,
    promote_resource_attributes: Option<Vec<String>>,
    #[serde(deserialize_with = "on_or_off")]
    promote_all_resource_attributes: Option<bool>,
    ignore_resource_attributes: Option<Vec<String>>,
    #[serde(deserialize_with = "on_or_off")]
    keep_identifying_resource_attributes: Option<bool>,
    #[serde(deserialize_with = "on_or_off")]
    convert_histograms_to_nhcb: Option<bool>,
    #[serde(deserialize_with = "on_or_off")]
    promote_scope_metadata: Option<bool>,
    #[serde(deserialize_with = "on_or_off")]
    label_name_underscore_sanitization: Option<bool>,
    #[serde(deserialize_with = "on_or_off")]
    label_name_preserve_multiple_underscores: Option<bool>,
}

pub fn on_or_off<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<bool>, D::Error> {
    let Some(text) = Option::<String>::deserialize(deserializer)? else { return Ok(None) };
    switch(&text).map(Some).map_err(|reason| D::Error::custom(format!("{text:?} {reason}")))
}

fn strategy<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Strategy>, D::Error> {
    let Some(name) = given::<D, String>(deserializer)? else { return Ok(None) };
    let found = Strategy::ALL.into_iter().find(|strategy| strategy.name() == name);
    found.map(Some).ok_or_else(|| {
        let names = Strategy::ALL.map(Strategy::name).join(", ");
        D::Error::custom(format!("{name:?} is no translation_strategy; use one of {names}"))
    })
}

impl Entry {
    /// These settings where the entry has any, and the others elsewhere.
    fn over(&self, others: &Settings) -> Result<Settings, String> {
        Ok(Settings {
            strategy: self.translation_strategy.unwrap_or(others.strategy),
            promotion: self.promotion(&others.promotion)?,
            keep_identifying_resource_attributes: self
                .keep_identifying_resource_attributes
                .unwrap_or(others.keep_identifying_resource_attributes),
            convert_histograms_to_nhcb: self
                .convert_histograms_to_nhcb
                .unwrap_or(others.convert_histograms_to_nhcb),
            promote_scope_metadata: self
                .promote_scope_metadata
                .unwrap_or(others.promote_scope_metadata),
            label_name_underscore_sanitization: self
                .label_name_underscore_sanitization
                .unwrap_or(others.label_name_underscore_sanitization),
            label_name_preserve_multiple_underscores: self
                .label_name_preserve_multiple_underscores
                .unwrap_or(others.label_name_preserve_multiple_underscores),
        })
    }

    /// A list of promoted attributes replaces an inherited "all".
    fn promotion(&self, other: &Promotion) -> Result<Promotion, String> {
        let promoted = keys("promote_resource_attributes", &self.promote_resource_attributes)?;
        let ignored = keys("ignore_resource_attributes", &self.ignore_resource_attributes)?;
        let inherits_all = matches!(other, Promotion::AllBut(_)) && promoted.is_none();
        let takes_all = self.promote_all_resource_attributes.unwrap_or(inherits_all);
        if takes_all && promoted.as_ref().is_some_and(|keys| !keys.is_empty()) {
            return Err("give promote_all_resource_attributes or promote_resource_attributes, \
                        not both"
                .to_owned());
        }
        if !takes_all && ignored.as_ref().is_some_and(|keys| !keys.is_empty()) {
            return Err(
                "ignore_resource_attributes needs promote_all_resource_attributes: true".to_owned()
            );
        }
        Ok(match other {
            Promotion::AllBut(keys) if takes_all => {
                Promotion::AllBut(ignored.unwrap_or_else(|| keys.clone()))
            }
            Promotion::Only(_) if takes_all => Promotion::AllBut(ignored.unwrap_or_default()),
            Promotion::AllBut(_) => Promotion::Only(promoted.unwrap_or_default()),
            Promotion::Only(keys) => Promotion::Only(promoted.unwrap_or_else(|| keys.clone())),
        })
    }
}

fn keys(name: &str, list: &Option<Vec<String>>) -> Result<Option<BTreeSet<String>>, String> {
    let Some(list) = list else { return Ok(None) };
    let mut keys = BTreeSet::new();
    for key in list.iter().map(|key| key.trim()) {
        if key.is_empty() {
            return Err(format!("{name} has an empty item"));
        }
        if !keys.insert(key.to_owned()) {
            return Err(format!("{name} has {key} twice"));
        }
    }
    Ok(Some(keys))
}

impl OtlpFile {
    /// Reads the file; without one, the defaults of Prometheus count.
    pub fn open(path: &Path) -> Result<OtlpFile, String> {
        let file = OtlpFile { path: path.to_owned(), current: RwLock::default() };
        file.reload()?;
        Ok(file)
    }

    /// Reads the file again; whether it has changed. After an error the old settings stay.
    pub fn reload(&self) -> Result<bool, String> {
        if self.path.as_os_str().is_empty() {
            return Ok(false);
        }
        let read = read_file(&self.path).map_err(|error| error.to_string());
        read.and_then(|text| self.replace(text))
            .map_err(|error| format!("--receive.otlp-config-file={}: {error}", self.path.display()))
    }

    fn replace(&self, text: String) -> Result<bool, String> {
        match self.text() {
            Some(old) if old == text => return Ok(false),
            // The defaults would rename series for a moment.
            Some(_) if text.trim().is_empty() => {
                return Err("it is empty, as if somebody were writing it: `otlp: {}` gives the \
                            defaults"
                    .to_owned());
            }
            Some(_) | None => {}
        }
        *self.current.write() = parse(text)?;
        Ok(true)
    }

    /// The file that counts, as it was read; `None` without one.
    pub fn text(&self) -> Option<String> {
        self.current.read().text.clone()
    }

    pub fn of(&self, tenant: &TenantName) -> Arc<Settings> {
        let current = self.current.read();
        current.tenants.get(tenant).unwrap_or(&current.default).clone()
    }
}

fn parse(text: String) -> Result<Table, String> {
    let file: File = yaml::document(&text)?;
    let default = file.otlp.over(&Settings::default()).map_err(|error| format!("otlp: {error}"))?;
    let mut tenants = BTreeMap::new();
    for (name, entry) in file.tenants {
        let tenant = TenantName::literal(&name).map_err(|error| error.to_string())?;
        let settings = entry.over(&default).map_err(|error| format!("tenant {name}: {error}"))?;
        tenants.insert(tenant, Arc::new(settings));
    }
    Ok(Table { text: Some(text), default: Arc::new(default), tenants })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str, tenant: &str) -> Arc<Settings> {
        let file = OtlpFile::default();
        file.replace(text.to_owned()).unwrap();
        file.of(&TenantName::new(tenant).unwrap())
    }

    fn set(keys: &[&str]) -> BTreeSet<String> {
        keys.iter().map(|key| (*key).to_owned()).collect()
    }

    #[test]
    fn a_tenant_inherits_what_it_does_not_say() {
        let text = "global: {scrape_interval: 1m}\n\
            otlp: {translation_strategy: NoTranslation, promote_scope_metadata: yes}\n\
            tenants:\n  a: {promote_scope_metadata: false}\n";
        assert!(of(text, "b").promote_scope_metadata);
        let expected = Settings { strategy: Strategy::NoTranslation, ..Settings::default() };
        assert_eq!(*of(text, "a"), expected);
        assert_eq!(*of("otlp:\n", "a"), Settings::default());
    }

    #[test]
    fn a_tenant_may_promote_in_another_way() {
        let all = "{promote_all_resource_attributes: true, ignore_resource_attributes: [i]}";
        let some = "{promote_resource_attributes: [' p ']}";
        for (default, own, expected) in [
            (all, "{}", Promotion::AllBut(set(&["i"]))),
            (all, "{ignore_resource_attributes: [j]}", Promotion::AllBut(set(&["j"]))),
            (all, some, Promotion::Only(set(&["p"]))),
            (all, "{promote_all_resource_attributes: false}", Promotion::Only(set(&[]))),
            (some, "{}", Promotion::Only(set(&["p"]))),
            (some, "{promote_resource_attributes: []}", Promotion::Only(set(&[]))),
            (some, all, Promotion::AllBut(set(&["i"]))),
        ] {
            let text = format!("otlp: {default}\ntenants: {{a: {own}}}");
            assert_eq!(of(&text, "a").promotion, expected, "{text}");
        }
    }

    #[test]
    fn an_error_names_its_cause_and_keeps_the_old_settings() {
        let file = OtlpFile::default();
        file.replace("otlp: {promote_scope_metadata: true}".to_owned()).unwrap();
        for (text, part) in [
            ("", "it is empty"),
            ("otlp: {translation_strategy: None}", "NoUTF8EscapingWithSuffixes"),
            ("otlp: {promote_scope: true}", "promote_scope_metadata"),
            ("translation_strategy: NoTranslation", "otlp"),
            ("otlp: {promote_resource_attributes: [a, a]}", "has a twice"),
            ("tenants: {a: {ignore_resource_attributes: [a]}}", "tenant a: ignore_resource"),
            (
                "otlp: {promote_all_resource_attributes: true, promote_resource_attributes: [a]}",
                "not both",
            ),
        ] {
            let error = file.replace(text.to_owned()).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
        assert!(file.of(&TenantName::new("a").unwrap()).promote_scope_metadata);
    }
}
