//! Reads and checks a list of relabel rules in Prometheus' syntax.

use config::yaml::{count, or_default};
use proto::matcher::Replacement;
use serde::Deserialize;

use super::pattern::new_id;
use super::{Relabeling, Step};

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

/// Rules as a file has them.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(transparent)]
pub struct RelabelConfigs(Vec<Config>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Config {
    #[serde(deserialize_with = "or_default")]
    pub source_labels: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    pub separator: String,
    #[serde(deserialize_with = "or_default")]
    pub regex: String,
    #[serde(deserialize_with = "count")]
    pub modulus: Option<u64>,
    #[serde(deserialize_with = "or_default")]
    pub target_label: String,
    #[serde(deserialize_with = "or_default")]
    pub replacement: String,
    pub action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub(super) enum Action {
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

impl Default for Config {
    fn default() -> Config {
        Config {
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

impl RelabelConfigs {
    /// `what` is the word for what they relabel, such as "alert".
    pub fn compile(self, what: &str) -> Result<Relabeling, String> {
        let steps = (1..).zip(self.0).map(|(number, config)| {
            config.compile(what).map_err(|error| format!("step {number}: {error}"))
        });
        Ok(Relabeling { id: new_id(), steps: steps.collect::<Result<_, _>>()? })
    }
}

impl Config {
    fn compile(self, what: &str) -> Result<Step, String> {
        let mut regex = Replacement::new(&self.regex, "").map_err(|error| error.to_string())?;
        let usual = Config::default();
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
                Err(format!("keep without source_labels would drop every {what}"))
            }
            _ => Ok(Step::new(self, regex)),
        }
    }
}
