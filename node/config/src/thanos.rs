//! What becomes of the flags of `thanos receive`, `query`, `store`, `compact` and `rule`. The
//! table gives the errors about them, and `docs/thanos-flags.md`.

mod flags;

use self::flags::{FLAGS, SAME};
use super::sections::settings;
use super::suggest::nearest;

/// The commands of Thanos that a node replaces, each with what to run.
pub const COMMANDS: [(&str, &str); 5] = [
    ("receive", "run `granary node`"),
    ("query", "every node serves queries; use `granary node --role=query` for a query-only node"),
    (
        "store",
        "every node reads the bucket; use `granary node --role=query` for a node that stores no \
         samples",
    ),
    ("compact", "compaction is built in; `granary bucket compact` lists the pending jobs"),
    (
        "rule",
        "pass --rule-file to `granary node`, and validate the files with `granary rules check`",
    ),
];

const INTRODUCTION: &str = "\
# Thanos flags

<!-- Written by `granary config docs --thanos`; change node/config/src/thanos/flags.rs instead. -->

This page lists the flags of `thanos receive`, `query`, `store`, `compact` and `rule` with their
equivalents in granary. `granary config check` gives the same advice for your own flags and for the
keys in `--config.file`. For the steps, see [Migrate from Thanos](how-to/migrate-from-thanos.md).
";

/// What to do about a flag of Thanos that granary lacks. `name` has no dashes.
pub fn advice(name: &str) -> Option<&'static str> {
    let name = name.strip_prefix("no-").unwrap_or(name);
    advice_by(|flag| flag == name)
}

/// The advice for the first flag that `is_meant` picks.
pub(super) fn advice_by(is_meant: impl Fn(&str) -> bool) -> Option<&'static str> {
    let row = FLAGS.iter().find(|(names, _)| names.split_whitespace().any(&is_meant));
    row.map(|(_, advice)| *advice)
}

/// The setting that a mistyped name is most like, unless it is more like a flag of Thanos.
pub fn nearest_setting(name: &str) -> Option<&'static str> {
    let lacking = FLAGS.iter().flat_map(|(names, _)| names.split_whitespace());
    let nearest = nearest(name, settings().map(|setting| setting.name).chain(lacking));
    nearest.filter(|name| advice(name).is_none())
}

/// The text of `docs/thanos-flags.md`.
pub fn page() -> String {
    let mut page = format!("{INTRODUCTION}\n## Commands\n\n| Thanos | granary |\n|---|---|\n");
    page.extend(COMMANDS.map(|(name, advice)| format!("| `thanos {name}` | {advice} |\n")));
    page.push_str("\n## Supported flags\n\n| Flag | Difference |\n|---|---|\n");
    page.extend(SAME.iter().map(|(names, difference)| row(names, difference)));
    page.push_str("\n## Unsupported flags\n\n| Flag | What to do |\n|---|---|\n");
    page.extend(FLAGS.iter().map(|(names, advice)| row(names, advice)));
    page
}

fn row(names: &str, text: &str) -> String {
    let names: Vec<String> = names.split_whitespace().map(|name| format!("`--{name}`")).collect();
    let words: Vec<String> = text.split(' ').map(marked).collect();
    format!("| {} | {} |\n", names.join(", "), words.join(" "))
}

/// Makes a flag code, and the path of a page a link.
fn marked(word: &str) -> String {
    let (word, punctuation) = word.split_at(word.trim_end_matches([',', ';', ':', '.']).len());
    match word.strip_prefix("docs/") {
        Some(page) => format!("[{page}]({page}){punctuation}"),
        None if word.starts_with("--") => format!("`{word}`{punctuation}"),
        None => format!("{word}{punctuation}"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::sections::find;

    #[test]
    fn the_page_in_docs_is_the_table() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/thanos-flags.md");
        let written = std::fs::read_to_string(path).expect("docs/thanos-flags.md is there");
        assert!(written == page(), "run: granary config docs --thanos > docs/thanos-flags.md");
    }

    #[test]
    fn a_flag_has_one_row_which_says_whether_it_works() {
        let mut seen = BTreeSet::new();
        for (rows, works) in [(SAME, true), (FLAGS, false)] {
            for name in rows.iter().flat_map(|(names, _)| names.split_whitespace()) {
                assert!(seen.insert(name), "{name} is there twice");
                assert_eq!(find(name).is_some(), works, "{name}");
            }
        }
    }

    #[test]
    fn a_mistyped_flag_of_thanos_leads_to_no_other_setting() {
        assert_eq!(nearest_setting("tsdb.retnetion"), Some("tsdb.retention"));
        assert_eq!(nearest_setting("query.tenant-headr"), None);
    }
}
