//! `alert_relabel_configs`, with the meaning that they have in Prometheus.

use std::collections::BTreeMap;

use proto::Labels;
use proto::matcher::Replacement;
use serde::Deserialize;

use crate::config::yaml::or_default;

#[derive(Default, Deserialize)]
#[serde(transparent)]
pub(super) struct Relabeling(Vec<Step>);

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Step {
    #[serde(deserialize_with = "or_default")]
    source_labels: Vec<String>,
    separator: String,
    regex: String,
    target_label: String,
    #[serde(deserialize_with = "or_default")]
    replacement: String,
    action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Replace,
    Keep,
    Drop,
    KeepEqual,
    DropEqual,
    Lowercase,
    Uppercase,
    LabelMap,
    LabelDrop,
    LabelKeep,
}

impl Action {
    fn has_target(self) -> bool {
        match self {
            Action::Replace | Action::Lowercase | Action::Uppercase => true,
            Action::KeepEqual | Action::DropEqual => true,
            Action::Keep | Action::Drop => false,
            Action::LabelMap | Action::LabelDrop | Action::LabelKeep => false,
        }
    }
}

impl Default for Step {
    fn default() -> Step {
        Step {
            source_labels: Vec::new(),
            separator: ";".to_owned(),
            regex: "(.*)".to_owned(),
            target_label: String::new(),
            replacement: "$1".to_owned(),
            action: Action::Replace,
        }
    }
}

impl Relabeling {
    pub(super) fn check(&self) -> Result<(), String> {
        for step in &self.0 {
            Replacement::new(&step.regex, &step.replacement).map_err(|error| error.to_string())?;
            let is_named = !step.target_label.is_empty() && !step.target_label.contains('$');
            if step.action.has_target() && !is_named {
                let action = format!("{:?}", step.action).to_lowercase();
                return Err(format!(
                    "the action {action} needs the name of a label in target_label"
                ));
            }
        }
        Ok(())
    }

    /// `None` for an alert that is dropped.
    pub(super) fn apply(&self, alerts: Vec<Labels>) -> Vec<Option<Labels>> {
        let mut alerts: Vec<_> = alerts.into_iter().map(Some).collect();
        for step in &self.0 {
            let Ok(mut regex) = Replacement::new(&step.regex, &step.replacement) else { continue };
            for alert in &mut alerts {
                *alert = alert.as_ref().and_then(|labels| step.apply(labels, &mut regex));
            }
        }
        alerts
    }
}

impl Step {
    fn apply(&self, labels: &Labels, regex: &mut Replacement<'_>) -> Option<Labels> {
        let values = self.source_labels.iter().map(|name| labels.get(name).unwrap_or_default());
        let source = values.collect::<Vec<_>>().join(&self.separator);
        let mut expand = |text: &str| {
            let mut value = String::new();
            regex.expand(text, |piece| value.push_str(piece)).then_some(value)
        };
        let target = self.target_label.clone();
        let is_equal = labels.get(&target).unwrap_or_default() == source;
        let owned = labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut pairs: BTreeMap<String, String> = owned.collect();
        match self.action {
            Action::Replace => pairs.extend(expand(&source).map(|value| (target, value))),
            Action::Keep if expand(&source).is_none() => return None,
            Action::Drop if expand(&source).is_some() => return None,
            Action::KeepEqual if !is_equal => return None,
            Action::DropEqual if is_equal => return None,
            Action::Keep | Action::Drop | Action::KeepEqual | Action::DropEqual => {}
            Action::Lowercase => pairs.extend([(target, source.to_lowercase())]),
            Action::Uppercase => pairs.extend([(target, source.to_uppercase())]),
            Action::LabelMap => pairs.extend(
                labels.iter().filter_map(|(name, value)| Some((expand(name)?, value.to_owned()))),
            ),
            Action::LabelDrop => pairs.retain(|name, _| expand(name).is_none()),
            Action::LabelKeep => pairs.retain(|name, _| expand(name).is_some()),
        }
        pairs.retain(|_, value| !value.is_empty());
        // No step said to drop it, and an alert with its old labels is better than none.
        match Labels::from_pairs(pairs) {
            Ok(relabeled) if !relabeled.is_empty() => Some(relabeled),
            _ => {
                let action = self.action;
                tracing::warn!(%labels, ?action, "relabeling leaves no valid labels: step skipped");
                Some(labels.clone())
            }
        }
    }
}
