//! Prometheus' relabelling, for series and for alerts. It runs for every sample that a sender
//! writes, so it works on encoded labels and allocates only for a value that it has not seen.

mod config;
mod label_set;
mod outcomes;
mod pattern;

use std::cell::RefCell;
use std::io::Write;

use md5::{Digest, Md5};
use proto::matcher::Replacement;
use proto::{Labels, LabelsError};

pub use config::RelabelConfigs;
use config::{Action, Config};
pub use label_set::LabelSet;
use outcomes::Outcomes;
use pattern::{Memo, Pattern, Template};

thread_local! {
    static OUTCOMES: RefCell<Outcomes> = RefCell::default();
}

#[derive(Debug, Default)]
pub struct Relabeling {
    id: u64,
    steps: Vec<Step>,
}

#[derive(Debug)]
struct Step {
    config: Config,
    pattern: Pattern,
    replacement: Template,
    target: Template,
}

/// Buffers that serve one step after the other.
#[derive(Debug, Default)]
struct Buffers {
    source: Vec<u8>,
    name: Vec<u8>,
    value: Vec<u8>,
}

impl Relabeling {
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Whether the result of a rule may depend on this label.
    pub fn reads(&self, label: &str) -> bool {
        self.steps.iter().any(|Step { config, pattern, .. }| match config.action {
            Action::LabelMap => {
                pattern::with_memo(|memo, _| pattern.is_match(label.as_bytes(), memo))
            }
            Action::KeepEqual | Action::DropEqual if config.target_label == label => true,
            _ => config.source_labels.iter().any(|name| name == label),
        })
    }

    /// Changes the labels. Returns `false` if a rule drops them.
    pub fn apply(&self, labels: &mut LabelSet) -> bool {
        let apply = |labels: &mut LabelSet| {
            // Such a series is rejected later, and no rule may choose one of its values before.
            labels.has_duplicates()
                || pattern::with_memo(|memo, buffers| {
                    self.steps.iter().all(|step| step.apply(labels, memo, buffers))
                })
        };
        self.is_empty() || OUTCOMES.with_borrow_mut(|known| known.apply(self.id, labels, apply))
    }

    /// The same for parsed labels. `None` if a rule drops them.
    pub fn of_labels(&self, labels: &Labels) -> Option<Result<Labels, LabelsError>> {
        let mut set = LabelSet::default();
        set.read(labels.as_bytes());
        self.apply(&mut set).then(|| Labels::from_canonical(set.encode().to_vec().into()))
    }
}

impl Step {
    fn new(config: Config, regex: Replacement<'static>) -> Step {
        Step {
            pattern: Pattern::new(&config.regex, regex),
            replacement: Template::new(&config.replacement),
            target: Template::new(&config.target_label),
            config,
        }
    }

    #[inline]
    fn apply(&self, labels: &mut LabelSet, memo: &mut Memo, buffers: &mut Buffers) -> bool {
        let Buffers { source, name, value } = buffers;
        let Config { action, target_label, modulus, .. } = &self.config;
        let target = target_label.as_bytes();
        let source = self.source(labels, source);
        value.clear();
        match action {
            Action::Keep => return self.pattern.is_match(source, memo),
            Action::Drop => return !self.pattern.is_match(source, memo),
            Action::KeepEqual => return labels.get(target) == source,
            Action::DropEqual => return labels.get(target) != source,
            Action::LabelDrop => labels.retain(|name| !self.pattern.is_match(name, memo)),
            Action::LabelKeep => labels.retain(|name| self.pattern.is_match(name, memo)),
            Action::LabelMap => {
                labels.copy_to(|old, new| self.pattern.expand(&self.replacement, old, memo, new));
            }
            Action::Replace if !self.pattern.expand(&self.replacement, source, memo, value) => {}
            Action::Replace if self.target.is_literal() => labels.set(target, value),
            Action::Replace => {
                name.clear();
                self.pattern.expand(&self.target, source, memo, name);
                labels.set(name, value);
            }
            Action::Lowercase | Action::Uppercase => {
                let change = if *action == Action::Lowercase { lower } else { upper };
                for character in String::from_utf8_lossy(source).chars().map(change) {
                    value.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                }
                labels.set(target, value);
            }
            Action::HashMod => {
                let hash = u128::from_be_bytes(Md5::digest(source).into()) as u64;
                write!(value, "{}", hash % modulus.unwrap_or(1)).expect("a vector has room");
                labels.set(target, value);
            }
        }
        true
    }

    /// The values of the source labels, joined in `buffer` if there are several.
    #[inline]
    fn source<'s>(&self, labels: &'s LabelSet, buffer: &'s mut Vec<u8>) -> &'s [u8] {
        let Config { source_labels, separator, .. } = &self.config;
        let Some((first, others)) = source_labels.split_first() else { return &[] };
        let first = labels.get(first.as_bytes());
        if others.is_empty() {
            return first;
        }
        buffer.clear();
        buffer.extend_from_slice(first);
        for name in others {
            buffer.extend_from_slice(separator.as_bytes());
            buffer.extend_from_slice(labels.get(name.as_bytes()));
        }
        buffer
    }
}

/// Go maps each character to one, whatever stands beside it.
fn lower(character: char) -> char {
    character.to_lowercase().next().unwrap_or(character)
}

fn upper(character: char) -> char {
    let mut mapped = character.to_uppercase();
    mapped.next().filter(|_| mapped.len() == 0).unwrap_or(character)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    const NAME: &str = "[abc]";
    const REGEX: &str = r"\(\.\*\)|a|a\|b|a\.\*|\(a\)\(\.\*\)|\.\+;\(\.\*\)|\[ab\]\+|";
    const TEMPLATE: &str = r"|a|c|\$1|\$2|b\$\{1\}|\$0";

    /// What a rule does, without any shortcut.
    fn model(config: &Config, labels: &mut BTreeMap<String, String>) -> bool {
        let values = config.source_labels.iter().map(|name| labels.get(name).cloned());
        let source = Vec::from_iter(values.map(Option::unwrap_or_default)).join(";");
        let expand = |template: &str, text: &str| {
            let mut out = String::new();
            let mut regex = Replacement::new(&config.regex, template).unwrap();
            regex.expand(text, |piece| out.push_str(piece)).then_some(out)
        };
        match config.action {
            Action::Drop => return expand("", &source).is_none(),
            Action::LabelDrop => labels.retain(|name, _| expand("", name).is_none()),
            Action::LabelMap => {
                let mapped = labels.iter().filter(|(name, _)| name.as_str() == config.regex);
                let value = mapped.map(|(_, value)| value.clone()).next();
                labels.extend(value.map(|value| (config.replacement.clone(), value)));
            }
            _ => labels.extend(
                expand(&config.target_label, &source).zip(expand(&config.replacement, &source)),
            ),
        }
        labels.retain(|name, value| !name.is_empty() && !value.is_empty());
        true
    }

    fn rule() -> impl Strategy<Value = serde_json::Value> {
        let parts = (0..5, vec(NAME, 0..3), REGEX, "[abc]|\\$1", TEMPLATE, NAME, NAME);
        parts.prop_map(|(kind, sources, regex, target, replacement, from, to)| match kind {
            0 => json!({"action": "drop", "source_labels": sources, "regex": regex}),
            1 => json!({"action": "labeldrop", "regex": regex}),
            2 => json!({"action": "labelmap", "regex": from, "replacement": to}),
            _ => json!({
                "source_labels": sources, "regex": regex,
                "target_label": target, "replacement": replacement,
            }),
        })
    }

    #[test]
    fn a_rule_reads_its_sources_and_the_labels_that_it_compares_or_maps() {
        for (rule, expected) in [
            (json!({"action": "drop", "source_labels": ["a", "meta"]}), true),
            (json!({"action": "keepequal", "source_labels": ["a"], "target_label": "meta"}), true),
            (json!({"action": "labelmap", "regex": "me(.*)"}), true),
            (json!({"action": "labelmap", "regex": "a(.*)"}), false),
            (json!({"source_labels": ["a"], "target_label": "meta"}), false),
        ] {
            let configs: RelabelConfigs = serde_json::from_value(json!([rule])).unwrap();
            assert_eq!(configs.compile("series").unwrap().reads("meta"), expected, "{rule}");
        }
    }

    #[test]
    fn rules_do_not_make_a_series_with_a_duplicate_label_valid() {
        let rules = json!([{"target_label": "a", "replacement": ""}]);
        let relabeling = RelabelConfigs::deserialize(rules).unwrap().compile("series").unwrap();
        let mut entries = Vec::new();
        for name in [b"a", b"b", b"a"] {
            proto::labels::put_label(&mut entries, name, b"1");
        }
        let mut labels = LabelSet::default();
        for _ in 0..3 {
            assert!(labels.read(&entries) && relabeling.apply(&mut labels));
            assert!(!labels.is_changed());
        }
    }

    proptest! {
        #[test]
        fn shortcuts_and_the_memo_change_no_result(
            rules in vec(rule(), 1..5),
            all in vec(btree_map(NAME, "[ab]|[ab\n]{1,3}", 0..4), 1..40),
        ) {
            let configs: RelabelConfigs = serde_json::from_value(rules.into()).unwrap();
            let relabeling = configs.compile("series").unwrap();
            // The later rounds find outcomes that the earlier ones have left.
            for mut labels in [all.clone(), all.clone(), all].concat() {
                let found = relabeling.of_labels(&Labels::from_pairs(&labels).unwrap());
                let is_kept = relabeling.steps.iter().all(|step| model(&step.config, &mut labels));
                prop_assert_eq!(found, is_kept.then(|| Labels::from_pairs(&labels)));
            }
        }
    }
}
