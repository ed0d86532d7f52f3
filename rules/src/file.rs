//! Reads rule files of Prometheus and Thanos, and `PrometheusRule` objects.

use std::collections::BTreeSet;
use std::fmt;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_saphyr::Spanned;

use crate::group::{Group, Rule};
use crate::spec::{GroupSpec, Unknown, check_keys};
use crate::yaml::{documents, or_default, without_empty_items};

/// What is wrong with a file, and where.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleError {
    /// Line of the rule or group, from 1; 0 if the message has it, or if it is unknown.
    pub line: u64,
    pub group: Option<String>,
    /// Number of the rule in its group, from 1, and its name.
    pub rule: Option<(usize, String)>,
    pub message: String,
}

impl fmt::Display for RuleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut place = Vec::new();
        place.extend((self.line > 0).then(|| format!("line {}", self.line)));
        place.extend(self.group.iter().map(|name| format!("group {name:?}")));
        place.extend(self.rule.iter().map(|(number, name)| format!("rule {number} {name:?}")));
        match place.is_empty() {
            true => f.write_str(&self.message),
            false => write!(f, "{}: {}", place.join(", "), self.message),
        }
    }
}

impl From<String> for RuleError {
    fn from(message: String) -> RuleError {
        RuleError { message, ..RuleError::default() }
    }
}

/// What becomes of a key that no rule file has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownKeys {
    /// It is an error: mostly it is mistyped.
    Refused,
    /// It is skipped.
    Ignored,
}

/// What becomes of a template that runs here, although Prometheus rejects it.
#[derive(Clone, Copy)]
pub(crate) enum Mistakes {
    Refused,
    /// Earlier releases accepted such templates, and an update must not stop their rules.
    Tolerated,
}

#[derive(Debug)]
pub struct FileGroup {
    /// `namespace/name` of its `PrometheusRule`; "" in a plain file. Only within one are the names
    /// of groups different.
    pub object: String,
    pub group: Group,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Document {
    #[serde(deserialize_with = "without_empty_items")]
    groups: Vec<Spanned<GroupSpec>>,
    /// mimirtool's files have it.
    namespace: Option<IgnoredAny>,
    kind: Option<String>,
    api_version: Option<IgnoredAny>,
    metadata: Option<Metadata>,
    spec: Option<Box<Document>>,
    status: Option<IgnoredAny>,
    #[serde(deserialize_with = "or_default")]
    items: Vec<Document>,
    #[serde(flatten)]
    unknown: Unknown,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    #[serde(deserialize_with = "or_default")]
    name: String,
    #[serde(deserialize_with = "or_default")]
    namespace: String,
    #[serde(deserialize_with = "or_default")]
    annotations: Unknown,
}

/// Alloy turns it into `source_tenants`. Here it would let the author of any object read them.
const SOURCES_ANNOTATION: &str = "monitoring.grafana.com/source_tenants";

struct Reading {
    unknown: UnknownKeys,
    mistakes: Mistakes,
    groups: Vec<FileGroup>,
    names: BTreeSet<(String, String)>,
    errors: Vec<RuleError>,
}

/// The groups of all documents of a file.
///
/// # Errors
/// At least one. Errors of YAML hide all others.
pub fn read_file(text: &str, unknown: UnknownKeys) -> Result<Vec<FileGroup>, Vec<RuleError>> {
    read(text, unknown, Mistakes::Refused)
}

/// Like [`read_file`], but keeps the rules that have a [`Rule::template_mistake`].
pub fn read_file_leniently(
    text: &str,
    unknown: UnknownKeys,
) -> Result<Vec<FileGroup>, Vec<RuleError>> {
    read(text, unknown, Mistakes::Tolerated)
}

fn read(
    text: &str,
    unknown: UnknownKeys,
    mistakes: Mistakes,
) -> Result<Vec<FileGroup>, Vec<RuleError>> {
    let mut reading = Reading {
        unknown,
        mistakes,
        groups: Vec::new(),
        names: BTreeSet::new(),
        errors: Vec::new(),
    };
    for document in documents(text).map_err(|error| vec![error.into()])? {
        reading.add(document, "");
    }
    if reading.errors.is_empty() { Ok(reading.groups) } else { Err(reading.errors) }
}

/// Reads one group, as Mimir's API takes it.
pub fn read_group(text: &str) -> Result<Group, Vec<RuleError>> {
    let mut specs: Vec<GroupSpec> = documents(text).map_err(|error| vec![error.into()])?;
    match specs.pop().filter(|spec| specs.is_empty() && !spec.unknown.contains_key("groups")) {
        Some(spec) => Group::checked(spec, 1, UnknownKeys::Refused, Mistakes::Refused),
        None => Err(vec!["expected one group, which begins with `name:`".to_owned().into()]),
    }
}

impl Reading {
    fn add(&mut self, document: Document, object: &str) {
        let kind = document.kind.as_deref().unwrap_or_default();
        if !["", "PrometheusRule", "PrometheusRuleList", "List"].contains(&kind) {
            let text = format!("the object is a {kind:?}; only a PrometheusRule has rules");
            return self.errors.push(text.into());
        }
        if self.unknown == UnknownKeys::Refused {
            self.errors.extend(check_keys(&document.unknown, &["groups"]).err().map(Into::into));
        }
        for spec in document.groups {
            self.add_group(spec, object);
        }
        document.items.into_iter().for_each(|item| self.add(item, object));
        if let Some(mut spec) = document.spec {
            spec.groups.iter_mut().for_each(|group| group.value.remove_empty_durations());
            let Metadata { name, namespace, annotations } = document.metadata.unwrap_or_default();
            if annotations.contains_key(SOURCES_ANNOTATION)
                && matches!(self.mistakes, Mistakes::Refused)
            {
                let text =
                    format!("{SOURCES_ANNOTATION} has no effect: give the groups source_tenants");
                self.errors.push(text.into());
            }
            self.add(*spec, format!("{namespace}/{name}").trim_matches('/'));
        }
    }

    fn add_group(&mut self, spec: Spanned<GroupSpec>, object: &str) {
        let line = spec.referenced.line();
        let name = spec.value.name.clone();
        if !self.names.insert((object.to_owned(), name.clone())) && !name.is_empty() {
            let message = "an earlier group has this name".to_owned();
            self.errors.push(RuleError { line, group: Some(name), rule: None, message });
        }
        match Group::checked(spec.value, line, self.unknown, self.mistakes) {
            Ok(group) => self.groups.push(FileGroup { object: object.to_owned(), group }),
            Err(mut errors) => self.errors.append(&mut errors),
        }
    }
}

/// The rules that have the name and the labels of an earlier one. They may write the same series.
pub fn duplicates(groups: &[FileGroup]) -> Vec<&Rule> {
    let mut known = BTreeSet::new();
    let rules = groups.iter().flat_map(|found| &found.group.rules);
    rules.filter(|rule| !known.insert(rule.identity())).collect()
}

#[cfg(test)]
mod tests;
