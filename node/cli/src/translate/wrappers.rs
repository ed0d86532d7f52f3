//! Finds the limits of Mimir and Cortex in their own files, in Helm values and in `ConfigMap`s.

use std::collections::BTreeMap;
use std::fmt;

use config::value::switch;
use config::yaml::by_name;
use serde::de::{Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::overrides::{Keys, Overrides};

/// The keys that lead to limits. A search below all keys would also find `resources.limits`.
const WRAPPERS: [&str; 9] = [
    "mimir-distributed",
    "mimir",
    "runtimeConfig",
    STRUCTURED,
    "cortex",
    "config",
    "runtimeconfigmap",
    "runtime_config",
    "items",
];
/// Mimir's chart applies it on top of `config`.
const STRUCTURED: &str = "structuredConfig";
/// How many times a file may be embedded in another: Helm values can be in a `ConfigMap`.
const EMBEDDINGS_MAX: usize = 2;

/// A YAML value that may have limits.
#[derive(Default)]
struct Section {
    own: Overrides,
    inner: Vec<(String, Section)>,
    /// An embedded file, if the value is a string.
    text: String,
}

#[derive(Deserialize)]
#[serde(transparent, bound = "T: Deserialize<'de> + Default")]
struct Named<T>(#[serde(deserialize_with = "by_name")] BTreeMap<String, T>);

#[derive(Deserialize)]
struct Distributor {
    ha_tracker: Option<Tracker>,
}

#[derive(Deserialize)]
struct Tracker {
    enable_ha_tracker: Option<String>,
}

/// All limits in a file, and a line for each part of it that is left out.
pub(super) fn limits_in(text: &str) -> Result<(Overrides, Vec<String>), String> {
    let mut left_out = Vec::new();
    let found = Section::parse(text)?.limits(0, &mut left_out)?;
    if found.is_empty() {
        let why = "it has neither `overrides` nor `limits`: pass the runtime or main configuration, \
                   the Helm values, or a ConfigMap";
        left_out.insert(0, why.to_owned());
        return Err(left_out.join("; "));
    }
    Ok((found, left_out))
}

impl Section {
    fn parse(text: &str) -> Result<Section, String> {
        rules::yaml::documents(text).map(Section::list)
    }

    fn list(items: Vec<Section>) -> Section {
        let inner = items.into_iter().map(|item| (String::new(), item)).collect();
        Section { inner, ..Section::default() }
    }

    fn limits(self, embeddings: usize, left_out: &mut Vec<String>) -> Result<Overrides, String> {
        let Section { own: mut all, mut inner, .. } = self;
        let is_configuration = !all.is_empty();
        inner.sort_by_key(|(key, _)| key == STRUCTURED);
        for (key, section) in inner {
            let found = if embeddings < EMBEDDINGS_MAX && may_have_limits(&section.text) {
                match Section::parse(&section.text) {
                    Ok(file) => file.limits(embeddings + 1, left_out)?,
                    Err(_) if section.text.contains("{{") => {
                        let why = "it is a template, so pass the output of `helm template`";
                        left_out.push(format!("{key}: {why}"));
                        continue;
                    }
                    Err(why) => return Err(format!("in {key}: {why}")),
                }
            } else {
                section.limits(embeddings, left_out)?
            };
            if is_configuration && found.is_empty() {
                left_out.push(format!("{key}: it is no limit"));
            }
            all.add(found, key == STRUCTURED)?;
        }
        Ok(all)
    }
}

/// A `ConfigMap` may also hold files that are not YAML, such as the gateway's.
fn may_have_limits(text: &str) -> bool {
    let mut keys = text.split(':').map(|before| before.trim_end_matches([' ', '"', '\'']));
    keys.any(|key| ["overrides", "limits", "enable_ha_tracker"].iter().any(|it| key.ends_with(it)))
}

impl<'de> Deserialize<'de> for Section {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Section, D::Error> {
        deserializer.deserialize_any(Section::default())
    }
}

impl<'de> Visitor<'de> for Section {
    type Value = Section;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("keys with values")
    }

    fn visit_unit<E: Error>(self) -> Result<Section, E> {
        Ok(self)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Section, E> {
        Ok(Section { text: text.to_owned(), ..self })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Section, A::Error> {
        let items = std::iter::from_fn(|| list.next_element().transpose());
        items.collect::<Result<_, _>>().map(Section::list)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Section, A::Error> {
        while let Some(key) = map.next_key::<String>()? {
            let mut found = Overrides::default();
            match key.as_str() {
                "overrides" => found.overrides = map.next_value::<Named<Keys>>()?.0,
                "limits" => found.limits = map.next_value::<Option<Keys>>()?.unwrap_or_default(),
                "data" | "stringData" => {
                    for (name, text) in map.next_value::<Named<String>>()?.0 {
                        self.inner.push((name, Section { text, ..Section::default() }));
                    }
                }
                "distributor" => {
                    let distributor = map.next_value::<Option<Distributor>>()?;
                    let text = distributor.and_then(|it| it.ha_tracker?.enable_ha_tracker);
                    found.has_tracker = text.and_then(|text| switch(&text).ok());
                    self.inner.push((key, Section::default()));
                }
                name if WRAPPERS.contains(&name) => self.inner.push((key, map.next_value()?)),
                _ => {
                    map.next_value::<IgnoredAny>()?;
                    self.inner.push((key, Section::default()));
                }
            }
            self.own.add(found, false).map_err(A::Error::custom)?;
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn config_map(text: &str) -> String {
        format!("{{kind: ConfigMap, data: {{nginx.conf: 'a: b: {{', f.yaml: {text:?}}}}}")
    }

    #[test]
    fn what_cannot_be_read_or_has_two_values_is_named() {
        for (text, error) in [
            ("ingester: {resources: {limits: {cpu: 1}}}", "neither"),
            ("mimir: {config: \"{{- if .x }}\\nlimits: {}\\n{{- end }}\"}", "helm template"),
            (&config_map("limits: ["), "in f.yaml"),
            ("limits: {ingestion_rate: 1}\n---\nlimits: {ingestion_rate: 2}", "two values"),
        ] {
            let found = limits_in(text).err().unwrap();
            assert!(found.contains(error), "{text}: {found}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn limits_stay_as_they_were_typed_in_every_wrapper(
            tenant in "[0-9]{1,3}|no|data|config|limits",
            rate in "[0-9]{1,3}[.e_][0-9]0",
        ) {
            let main = format!("{{limits: {{ingestion_rate: {rate}}}}}");
            let runtime = format!("{{overrides: {{{tenant}: {{ingestion_rate: {rate}}}}}}}");
            let values = format!(
                "{{runtimeConfig: {runtime}, ruler: {{resources: {{limits: {{cpu: 1}}}}}}, \
                 mimir: {{structuredConfig: {main}, config: 'limits: {{ingestion_rate: x}}'}}}}"
            );
            for text in [
                format!("mimir-distributed: {values}\nconfig:"),
                format!("config: {main}\nruntimeconfigmap: {{runtime_config: {runtime}}}"),
                format!("{}\n---\n{}", config_map(&main), config_map(&runtime)),
                format!("items: [{}]", config_map(&values)),
                values,
            ] {
                let (found, left_out) = limits_in(&text).unwrap();
                let wanted = BTreeMap::from([("ingestion_rate".to_owned(), rate.clone().into())]);
                prop_assert_eq!([&found.limits.0, &found.overrides[&tenant].0], [&wanted; 2]);
                prop_assert!(left_out.is_empty(), "{:?}", left_out);
            }
        }
    }
}
