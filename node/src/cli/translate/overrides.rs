//! Reads the limits of Mimir and Cortex. Values stay as they were typed: `1.10` may be a pattern.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Error, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use super::{KEYS, RELABEL, RELABEL_KEYS};
use crate::config::yaml::{by_name, or_default};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Overrides {
    #[serde(deserialize_with = "by_name")]
    pub overrides: BTreeMap<String, Keys>,
    #[serde(deserialize_with = "or_default")]
    pub limits: Keys,
    #[serde(flatten)]
    pub others: BTreeMap<String, IgnoredAny>,
}

/// The limits of a tenant, where unknown keys have no value; or an item in one of their lists.
#[derive(Default)]
pub(super) struct Keys<const IS_ITEM: bool = false>(pub BTreeMap<String, Value>);

impl<'de, const IS_ITEM: bool> Deserialize<'de> for Keys<IS_ITEM> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Keys::default())
    }
}

impl<'de, const IS_ITEM: bool> Visitor<'de> for Keys<IS_ITEM> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("keys with values")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(key) = map.next_key::<String>()? {
            let is_known = KEYS.iter().map(|row| row.0).chain(RELABEL_KEYS).any(|it| it == key);
            let value = match key.as_str() {
                "source_labels" | "drop_labels" => json!(map.next_value::<Option<Vec<String>>>()?),
                RELABEL | "blocked_queries" => {
                    let items = map.next_value::<Option<Vec<Keys<true>>>>()?;
                    items.into_iter().flatten().map(|item| json!(item.0)).collect()
                }
                _ if IS_ITEM || is_known => json!(map.next_value::<Option<String>>()?),
                _ => map.next_value::<IgnoredAny>().map(|_| Value::Null)?,
            };
            if self.0.insert(key.clone(), value).is_some() {
                return Err(A::Error::custom(format!("{key} is there twice")));
            }
        }
        Ok(self)
    }
}
