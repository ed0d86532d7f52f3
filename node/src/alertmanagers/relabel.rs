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

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Replace,
    Keep,
    Drop,
    LabelDrop,
    LabelKeep,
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
            if step.action == Action::Replace
                && (step.target_label.is_empty() || step.target_label.contains('$'))
            {
                return Err(
                    "the action replace needs the name of a label in target_label".to_owned()
                );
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
        let mut value = String::new();
        let matches = regex.expand(&source, |piece| value.push_str(piece));
        let mut pairs: BTreeMap<&str, &str> = labels.iter().collect();
        match self.action {
            Action::Replace => {
                pairs.extend(matches.then_some((self.target_label.as_str(), value.as_str())))
            }
            Action::Keep | Action::Drop if matches == (self.action == Action::Drop) => return None,
            Action::Keep | Action::Drop => {}
            Action::LabelDrop => pairs.retain(|name, _| !regex.expand(name, |_| {})),
            Action::LabelKeep => pairs.retain(|name, _| regex.expand(name, |_| {})),
        }
        pairs.retain(|_, value| !value.is_empty());
        Labels::from_pairs(pairs).ok().filter(|labels| !labels.is_empty())
    }
}
