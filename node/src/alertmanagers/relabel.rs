//! `alert_relabel_configs`, with the meaning that they have in Prometheus.

use std::collections::BTreeMap;

use md5::{Digest, Md5};
use proto::Labels;
use proto::matcher::Replacement;
use serde::Deserialize;

use crate::config::yaml::{count, or_default};

const ACTIONS: [(&str, Action); 11] = [
    ("replace", Action::Replace),
    ("keep", Action::Keep),
    ("drop", Action::Drop),
    ("keepequal", Action::KeepEqual),
    ("dropequal", Action::DropEqual),
    ("lowercase", Action::Lowercase),
    ("uppercase", Action::Uppercase),
    ("hashmod", Action::HashMod),
    ("labelmap", Action::LabelMap),
    ("labeldrop", Action::LabelDrop),
    ("labelkeep", Action::LabelKeep),
];

/// Labels between two steps: they need not be valid.
type Pairs = BTreeMap<String, String>;

#[derive(Default, Deserialize)]
#[serde(transparent)]
pub(super) struct Relabeling(Vec<Step>);

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Step {
    #[serde(deserialize_with = "or_default")]
    source_labels: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    separator: String,
    #[serde(deserialize_with = "or_default")]
    regex: String,
    #[serde(deserialize_with = "count")]
    modulus: Option<u64>,
    #[serde(deserialize_with = "or_default")]
    target_label: String,
    #[serde(deserialize_with = "or_default")]
    replacement: String,
    action: Action,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
enum Action {
    Replace,
    Keep,
    Drop,
    KeepEqual,
    DropEqual,
    Lowercase,
    Uppercase,
    HashMod,
    LabelMap,
    LabelDrop,
    LabelKeep,
}

impl TryFrom<String> for Action {
    type Error = String;

    fn try_from(text: String) -> Result<Action, String> {
        let found = ACTIONS.iter().find(|(name, _)| name.eq_ignore_ascii_case(&text));
        let names = || ACTIONS.map(|(name, _)| name).join(", ");
        found.map(|(_, action)| *action).ok_or_else(|| format!("{text:?} is none of {}", names()))
    }
}

impl Action {
    /// The keys that it needs, and those that Prometheus refuses with it.
    fn keys(self) -> (&'static [&'static str], &'static [&'static str]) {
        match self {
            Action::Replace => (&["target_label"], &[]),
            Action::Keep | Action::Drop | Action::LabelMap => (&[], &[]),
            Action::KeepEqual | Action::DropEqual => {
                (&["target_label"], &["regex", "modulus", "separator", "replacement"])
            }
            Action::Lowercase | Action::Uppercase => (&["target_label"], &["replacement"]),
            Action::HashMod => (&["target_label", "modulus"], &[]),
            Action::LabelDrop | Action::LabelKeep => {
                (&[], &["source_labels", "target_label", "modulus", "separator", "replacement"])
            }
        }
    }
}

impl Default for Step {
    fn default() -> Step {
        Step {
            source_labels: Vec::new(),
            separator: ";".to_owned(),
            regex: "(.*)".to_owned(),
            modulus: None,
            target_label: String::new(),
            replacement: "$1".to_owned(),
            action: Action::Replace,
        }
    }
}

impl Relabeling {
    pub(super) fn check(&self) -> Result<(), String> {
        let mut steps = (1..).zip(&self.0);
        steps.try_for_each(|(number, step)| step.check().map_err(|e| format!("step {number}: {e}")))
    }

    /// `None` for an alert that is dropped.
    pub(super) fn apply(&self, alerts: Vec<Labels>) -> Vec<Option<Labels>> {
        if self.0.is_empty() {
            return alerts.into_iter().map(Some).collect();
        }
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let mut all = Vec::from_iter(alerts.iter().map(|of| Some(of.iter().map(owned).collect())));
        for step in &self.0 {
            let compiled = |template| Replacement::new(&step.regex, template);
            let Ok(mut values) = compiled(&step.replacement) else { continue };
            let Ok(mut names) = compiled(&step.target_label) else { continue };
            for pairs in &mut all {
                *pairs = pairs.take().and_then(|pairs| step.apply(pairs, &mut values, &mut names));
            }
        }
        alerts.into_iter().zip(all).map(|(old, pairs)| Some(labels_of(pairs?, old))).collect()
    }
}

/// No step said to drop the alert, and one with its old labels is better than none.
fn labels_of(pairs: Pairs, old: Labels) -> Labels {
    Labels::from_pairs(pairs).ok().filter(|labels| !labels.is_empty()).unwrap_or_else(|| {
        tracing::warn!(labels = %old, "alert_relabel_configs leave no valid labels: these are sent");
        old
    })
}

impl Step {
    fn check(&self) -> Result<(), String> {
        let regex = Replacement::new(&self.regex, "");
        let mut regex = regex.map_err(|error| error.to_string())?;
        let usual = Step::default();
        let keys = [
            ("source_labels", !self.source_labels.is_empty()),
            ("separator", self.separator != usual.separator),
            ("regex", self.regex != usual.regex),
            ("modulus", self.modulus.is_some_and(|modulus| modulus > 0)),
            ("target_label", !self.target_label.is_empty()),
            ("replacement", self.replacement != usual.replacement),
        ];
        let (needed, refused) = self.action.keys();
        for (key, is_given) in keys {
            if !is_given && needed.contains(&key) {
                return Err(format!("its action needs {key}"));
            }
            if is_given && refused.contains(&key) {
                return Err(format!("its action takes no {key}"));
            }
        }
        match self.action {
            Action::LabelMap if self.replacement.is_empty() => {
                Err("labelmap needs a name in replacement".to_owned())
            }
            Action::Keep if self.source_labels.is_empty() && !regex.expand("", |_| {}) => {
                Err("keep without source_labels would drop every alert".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// `values` expands the replacement, and `names` the target label.
    fn apply(
        &self,
        mut pairs: Pairs,
        values: &mut Replacement<'_>,
        names: &mut Replacement<'_>,
    ) -> Option<Pairs> {
        let value_of = |name: &String| pairs.get(name).map_or("", String::as_str);
        let source = Vec::from_iter(self.source_labels.iter().map(value_of)).join(&self.separator);
        let is_equal = value_of(&self.target_label) == source;
        let target = self.target_label.clone();
        match self.action {
            Action::Replace => {
                let name = expand(names, &source).filter(|name| !name.is_empty());
                pairs.extend(name.zip(expand(values, &source)));
            }
            Action::Keep if expand(values, &source).is_none() => return None,
            Action::Drop if expand(values, &source).is_some() => return None,
            Action::KeepEqual if !is_equal => return None,
            Action::DropEqual if is_equal => return None,
            Action::Keep | Action::Drop | Action::KeepEqual | Action::DropEqual => {}
            Action::Lowercase => pairs.extend([(target, source.chars().map(lower).collect())]),
            Action::Uppercase => pairs.extend([(target, source.chars().map(upper).collect())]),
            Action::HashMod => {
                let hash = u128::from_be_bytes(Md5::digest(&source).into()) as u64;
                let rest = self.modulus.and_then(|modulus| hash.checked_rem(modulus));
                pairs.extend(rest.map(|rest| (target, rest.to_string())));
            }
            Action::LabelMap => {
                let old = pairs.clone().into_iter();
                pairs.extend(old.filter_map(|(name, value)| Some((expand(values, &name)?, value))));
            }
            Action::LabelDrop => pairs.retain(|name, _| expand(values, name).is_none()),
            Action::LabelKeep => pairs.retain(|name, _| expand(values, name).is_some()),
        }
        pairs.retain(|_, value| !value.is_empty());
        Some(pairs)
    }
}

/// `None` if the text does not match.
fn expand(regex: &mut Replacement<'_>, text: &str) -> Option<String> {
    let mut expanded = String::new();
    regex.expand(text, |piece| expanded.push_str(piece)).then_some(expanded)
}

/// Go maps each character to one, whatever stands beside it.
fn lower(character: char) -> char {
    character.to_lowercase().next().unwrap_or(character)
}

fn upper(character: char) -> char {
    let mut mapped = character.to_uppercase();
    mapped.next().filter(|_| mapped.len() == 0).unwrap_or(character)
}
