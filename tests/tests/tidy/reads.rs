//! The folders of the crate `read` import in one direction, and readers go through the pipeline.

use super::*;

/// A folder may import only those before it.
const FOLDERS: [&str; 8] =
    ["context", "sources", "fetch", "decode", "merge", "select", "evaluation", "lookups"];

/// The code that may read the data of a source, below `node/read/src/`.
const READ_SOURCES: [&str; 3] = ["context", "sources", "fetch/replicas"];

/// The product code of a file, without comments, texts and white space.
fn code(source: &Source) -> String {
    let lines = Vec::from_iter(source.product_lines().map(|(_, line)| line));
    code_of(&lines.join("\n")).split_whitespace().collect()
}

/// What a file below `read/` names directly in `read`: through `crate::`, or through enough
/// `super::`. A list in braces counts as an empty name.
fn named_in_read<'c>(path: &str, code: &'c str) -> Vec<&'c str> {
    let up = "super::".repeat(path.split('/').count());
    let rests = ["crate::", &up].into_iter().flat_map(|it| code.split(it).skip(1));
    rests.filter_map(|rest| rest.split(|c: char| !c.is_alphanumeric()).next()).collect()
}

fn may_import(folder: &str, named: &str) -> bool {
    let [own, other] = [folder, named].map(|name| FOLDERS.iter().position(|it| *it == name));
    // Only the pipeline knows the stages.
    other.is_some() && other <= own && (named != "fetch" || ["fetch", "select"].contains(&folder))
}

#[test]
fn the_folders_of_read_import_in_one_direction() {
    let example = "usesuper::a;usesuper::super::merge::b;crate::{c};crate::Querier";
    assert_eq!(named_in_read("decode/x.rs", example), ["", "Querier", "merge"]);
    assert!(may_import("merge", "decode") && !may_import("decode", "merge"));
    assert!(!may_import("lookups", "fetch") && !may_import("lookups", "Querier"));
    let mut wrong = Vec::new();
    for source in files(&[".rs"]).iter().filter(|source| !source.is_test()) {
        let Some(path) = source.path.strip_prefix("node/read/src/") else { continue };
        if path == "lib.rs" {
            continue;
        }
        let folder = path.split(['/', '.']).next().unwrap();
        assert!(FOLDERS.contains(&folder), "move {path} into one of {FOLDERS:?}");
        let code = code(source);
        let named = named_in_read(path, &code).into_iter();
        let later = named.filter(|name| !may_import(folder, name));
        wrong.extend(later.map(|name| format!("{}: {name:?}", source.path)));
    }
    assert_none("name an earlier folder, as in crate::context::Notice", wrong);
}

#[test]
fn no_reader_reaches_a_source_except_through_the_pipeline() {
    let mut wrong = Vec::new();
    for source in files(&[".rs"]).iter().filter(|source| source.path.starts_with("node/")) {
        let path = source.path.strip_prefix("node/read/src/").unwrap_or_default();
        if READ_SOURCES.iter().any(|folder| path.starts_with(folder)) {
            continue;
        }
        let code = code(source);
        let mut banned = vec!["sources.local", "sources.remote", "sources.bucket", "letSources{"];
        banned.retain(|text| code.contains(text));
        wrong.extend(banned.iter().map(|text| format!("{}: {text}", source.path)));
    }
    assert_none("read through node/read/src/select.rs", wrong);
}
