//! Who may change the head and the bucket.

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
    all.filter(|source| source.path.starts_with("node/src/") && !source.path.contains("/tests"))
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

/// A module counts together with its children.
#[test]
fn the_modules_of_actors_and_blocks_have_no_cycle() {
    for parent in ["actors", "blocks"] {
        let mut uses: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for source in node_files() {
            let Some(path) = source.path.strip_prefix(&format!("node/src/{parent}/")) else {
                continue;
            };
            let own = path.split(['/', '.']).next().unwrap();
            let prefix = if path.contains('/') { format!("{parent}::") } else { "super::".into() };
            let used = uses.entry(own.to_owned()).or_default();
            for (_, line) in source.product_lines().filter(|(_, line)| !line.contains("//")) {
                let named = dependencies::modules_named(line, &prefix).into_iter();
                used.extend(named.filter(|name| *name != own).map(str::to_owned));
            }
        }
        assert!(uses.len() > 10, "{uses:?}");
        while let Some((leaf, _)) =
            uses.iter().find(|(_, used)| !used.iter().any(|name| uses.contains_key(name)))
        {
            uses.remove(&leaf.clone());
        }
        assert_none("in a cycle, or using one", uses.into_keys().collect());
    }
}
