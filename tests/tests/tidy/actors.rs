//! Which code may change blocks, and which modules may import each other.

use super::*;

/// Calls that upload, mark or remove blocks.
const NEED_A_PERMIT: [&str; 10] = [
    "local.delete",
    "local().delete",
    ".set_aside(",
    " set_aside(",
    ".remove_set_aside(",
    "local.remove_leftovers(",
    "run_job(",
    ".run(store",
    " upload(store",
    ".start_afresh(",
];

fn node_files() -> impl Iterator<Item = Source> {
    let all = files(&[".rs"]).into_iter();
    all.filter(|source| source.path.starts_with("node/") && !source.path.contains("/tests"))
}

#[test]
fn a_function_that_changes_blocks_has_a_permit() {
    let mut wrong = Vec::new();
    let mut unseen = BTreeSet::from(NEED_A_PERMIT);
    unseen.remove("local().delete");
    for source in node_files() {
        let mut has_permit = false;
        for (number, line) in source.product_lines() {
            has_permit &= !line.contains("fn ");
            has_permit |= line.contains("Permit<") || line.contains(".permit");
            for call in NEED_A_PERMIT.iter().filter(|call| line.contains(*call)) {
                unseen.remove(call);
                wrong.extend((!has_permit).then(|| format!("{}:{number}", source.path)));
            }
        }
    }
    assert_none("calls without a permit", wrong);
    assert!(unseen.is_empty(), "these calls were renamed: {unseen:?}");
}

/// The modules that code names after a prefix, as in `crate::a` or `crate::{a, b}`.
fn modules_named<'a>(code: &'a str, prefix: &str) -> Vec<&'a str> {
    let mut named = Vec::new();
    for rest in code.split(prefix).skip(1) {
        let list = rest.strip_prefix('{').and_then(|list| list.split('}').next());
        let paths = list.map_or(vec![rest], |list| list.split(',').collect());
        let is_in_name = |c: char| c.is_alphanumeric() || c == '_';
        named.extend(paths.iter().filter_map(|path| path.trim().split(|c| !is_in_name(c)).next()));
    }
    named
}

/// A module counts together with its children.
#[test]
fn the_modules_of_these_crates_have_no_cycle() {
    let example = "use crate::{read, http::admin}; crate::env::x";
    assert_eq!(modules_named(example, "crate::"), ["read", "http", "env"]);
    for parent in ["actors", "blocks", "cli", "config", "ruler"] {
        let mut uses: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for source in node_files() {
            let Some(path) = source.path.strip_prefix(&format!("node/{parent}/src/")) else {
                continue;
            };
            let own = path.split(['/', '.']).next().unwrap();
            let code = code_of(&Vec::from_iter(source.product_lines().map(|it| it.1)).join("\n"));
            let up = "super::".repeat(path.split('/').count());
            let named = ["crate::", &up].map(|prefix| modules_named(&code, prefix)).concat();
            let others = named.into_iter().filter(|name| *name != own).map(str::to_owned);
            uses.entry(own.to_owned()).or_default().extend(others);
        }
        assert!(uses.len() > 10, "{uses:?}");
        while let Some((leaf, _)) =
            uses.iter().find(|(_, used)| !used.iter().any(|name| uses.contains_key(name)))
        {
            uses.remove(&leaf.clone());
        }
        assert_none(&format!("in a cycle of {parent}, or using one"), uses.into_keys().collect());
    }
}
