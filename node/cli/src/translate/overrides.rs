//! Reads the limits of Mimir and Cortex. Values stay as they were typed: `1.10` may be a pattern.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Error, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use super::pairs::PAIR_KEYS;
use super::{KEYS, RELABEL, RELABEL_KEYS};

#[derive(Default)]
pub(super) struct Overrides {
    pub overrides: BTreeMap<String, Keys>,
    pub limits: Keys,
    /// `distributor.ha_tracker.enable_ha_tracker`. Without that key, a flag may enable it.
    pub has_tracker: Option<bool>,
}

impl Overrides {
    pub(super) fn is_empty(&self) -> bool {
        self.overrides.is_empty() && self.limits.0.is_empty()
    }

    /// Adds those of another part of the file. Unless it `wins`, it must not contradict these.
    pub(super) fn add(&mut self, other: Overrides, wins: bool) -> Result<(), String> {
        self.has_tracker = match wins {
            true => other.has_tracker.or(self.has_tracker),
            false => other.has_tracker.max(self.has_tracker),
        };
        let tenants = other.overrides.into_iter().map(|(tenant, keys)| (Some(tenant), keys));
        for (tenant, keys) in tenants.chain([(None, other.limits)]) {
            let (whose, own) = match tenant {
                Some(name) => {
                    (format!("overrides.{name}"), self.overrides.entry(name).or_default())
                }
                None => ("limits".to_owned(), &mut self.limits),
            };
            for (key, value) in keys.0 {
                if !wins && own.0.get(&key).is_some_and(|before| *before != value) {
                    return Err(format!("{whose}.{key} has two values: remove one"));
                }
                own.0.insert(key, value);
            }
        }
        Ok(())
    }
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
            let mut known = KEYS.iter().map(|row| row.0).chain(RELABEL_KEYS).chain(PAIR_KEYS);
            let is_known = known.any(|it| it == key);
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
