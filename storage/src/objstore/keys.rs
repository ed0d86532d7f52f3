//! Sections of a YAML document that find unknown keys.

use std::collections::{BTreeMap, BTreeSet};

use super::yaml::{Map, Node, Value, at_line};
use super::{Secret, invalid};
use crate::StorageError;

/// Most changed letters for a name to be suggested.
const SUGGESTION_DISTANCE_MAX: usize = 3;

/// A mapping of the document. It records which keys were read.
pub(super) struct Section<'a> {
    /// Dotted path in front of the keys, for messages.
    path: String,
    values: Option<&'a Map>,
    known: BTreeSet<String>,
}

impl<'a> Section<'a> {
    /// Opens a mapping; `path` is the dotted path in front of its keys.
    pub(super) fn open(path: &str, node: Option<&'a Node>) -> Result<Section<'a>, StorageError> {
        let values = match node {
            None => None,
            Some(Node { value: Value::Map(values), .. }) => Some(values),
            Some(node) if path.is_empty() => {
                return Err(at_line(node.line, "it is no mapping of keys"));
            }
            Some(node) => {
                let key = path.trim_end_matches('.');
                return Err(at_line(node.line, &format!("the key {key} is no mapping of keys")));
            }
        };
        Ok(Section { path: path.to_owned(), values, known: BTreeSet::new() })
    }

    fn take(&mut self, key: &str) -> Option<&'a Node> {
        self.known.insert(key.to_owned());
        let node = &*self.values?.get(key)?.node;
        Some(node).filter(|node| !matches!(node.value, Value::Null))
    }

    /// An error about a key, with its line. `fault` goes on from "the key x".
    pub(super) fn fault(&self, key: &str, fault: &str) -> StorageError {
        let message = format!("the key {}{key} {fault}", self.path);
        match self.values.and_then(|values| values.get(key)) {
            Some(entry) => at_line(entry.line, &message),
            None => invalid(message),
        }
    }

    /// A scalar as it was typed; "" if it is missing.
    pub(super) fn text(&mut self, key: &str) -> Result<String, StorageError> {
        match self.take(key).map(|node| &node.value) {
            None => Ok(String::new()),
            Some(Value::Scalar { text, .. }) => Ok(text.clone()),
            Some(_) => Err(self.fault(key, "is no text")),
        }
    }

    /// A text that goes into requests, which cannot carry control characters.
    pub(super) fn line(&mut self, key: &str) -> Result<String, StorageError> {
        let text = self.text(key)?;
        if text.contains(char::is_control) {
            return Err(self.fault(key, "has a line break or another control character"));
        }
        Ok(text)
    }

    /// What earlier releases made of a text that looks like a number, if that is another text.
    pub(super) fn misread(&mut self, key: &str) -> Option<String> {
        let Value::Scalar { text, is_bare: true } = &self.take(key)?.value else { return None };
        let value: serde_json::Value = serde_saphyr::from_str(text).ok()?;
        Some(value.as_number()?.to_string()).filter(|number| number != text)
    }

    pub(super) fn secret(&mut self, key: &str) -> Result<Secret, StorageError> {
        self.text(key).map(Secret)
    }

    /// A text that must not be empty.
    pub(super) fn required(&mut self, key: &str) -> Result<String, StorageError> {
        let text = self.text(key)?;
        if text.is_empty() {
            return Err(self.fault(key, "is missing"));
        }
        Ok(text)
    }

    /// A boolean; false if it is missing.
    pub(super) fn flag(&mut self, key: &str) -> Result<bool, StorageError> {
        self.flag_or(key, false)
    }

    pub(super) fn flag_or(&mut self, key: &str, default: bool) -> Result<bool, StorageError> {
        let Some(node) = self.take(key) else { return Ok(default) };
        scalar(node).and_then(boolean).ok_or_else(|| self.fault(key, "is not true or false"))
    }

    pub(super) fn number(&mut self, key: &str) -> Result<Option<u64>, StorageError> {
        let Some(node) = self.take(key) else { return Ok(None) };
        let number = scalar(node).and_then(whole_number);
        number.map(Some).ok_or_else(|| self.fault(key, "is no whole number"))
    }

    pub(super) fn section(&mut self, key: &str) -> Result<Section<'a>, StorageError> {
        let path = format!("{}{key}.", self.path);
        Section::open(&path, self.take(key))
    }

    pub(super) fn texts(&mut self, key: &str) -> Result<BTreeMap<String, String>, StorageError> {
        let mut section = self.section(key)?;
        let keys = section.values.into_iter().flat_map(Map::keys);
        keys.map(|key| Ok((key.clone(), section.text(key)?))).collect()
    }

    /// Accepts a key without effect; warns if it is set.
    pub(super) fn ignore(&mut self, key: &str, warnings: &mut Vec<String>) {
        if self.take(key).is_some_and(is_set) {
            warnings.push(format!("the objstore key {}{key} has no effect here", self.path));
        }
    }

    /// Refuses keys that were not read: they are unknown.
    pub(super) fn finish(self) -> Result<(), StorageError> {
        let mut entries = self.values.into_iter().flatten();
        let Some((key, entry)) = entries.find(|(key, _)| !self.known.contains(*key)) else {
            return Ok(());
        };
        // A missing space or a stray comma turns a secret into a part of a key.
        let mut words = key.split(|c: char| !c.is_alphanumeric() && !"_-.".contains(c));
        let name = words.next().unwrap_or_default();
        let known: Vec<&str> = self.known.iter().map(String::as_str).collect();
        let hint = suggestion(name, &known);
        let path = &self.path;
        let message = if self.known.contains(name) {
            format!("the key {path}{name} needs a colon and a space before its value")
        } else if hint.is_empty() && matches!(entry.node.value, Value::Null) {
            "unknown key without a value".to_owned()
        } else {
            format!("unknown key {path}{name}{hint}")
        };
        Err(at_line(entry.line, &message))
    }
}

fn scalar(node: &Node) -> Option<&str> {
    let Value::Scalar { text, .. } = &node.value else { return None };
    Some(text)
}

/// The booleans of YAML 1.1, which Thanos reads.
fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Some(true),
        "false" | "no" | "n" | "off" => Some(false),
        _ => None,
    }
}

/// Also `0x10` and `1e+01`, as templates print numbers.
fn whole_number(text: &str) -> Option<u64> {
    let number = serde_saphyr::from_str::<serde_json::Value>(text).ok()?.as_f64()?;
    (number >= 0.0 && number.fract() == 0.0).then_some(number as u64)
}

/// Whether a value differs from the default of its type.
fn is_set(node: &Node) -> bool {
    match &node.value {
        Value::Null => false,
        Value::Scalar { text, .. } => {
            !["", "0", "0s"].contains(&text.as_str()) && boolean(text) != Some(false)
        }
        Value::List(items) => items.iter().any(|item| is_set(item)),
        Value::Map(entries) => entries.values().any(|entry| is_set(&entry.node)),
    }
}

/// `; did you mean "x"?`, or nothing when no name is near.
pub(super) fn suggestion(name: &str, known: &[&str]) -> String {
    let lower = name.to_ascii_lowercase();
    let nearest = known
        .iter()
        .map(|known| (strsim::levenshtein(&lower, &known.to_ascii_lowercase()), known))
        .min();
    match nearest {
        Some((d, candidate)) if d <= SUGGESTION_DISTANCE_MAX && d < name.len() => {
            format!("; did you mean {candidate:?}?")
        }
        _ => String::new(),
    }
}
