//! What the compiler does not check: which crate may use which, where a heavy dependency may be
//! named, and how files look. Each test names every place that breaks its rule.

use std::collections::{BTreeMap, BTreeSet};

use tests::parts::repository;
use tests::shapes::{has_tuple_parameter, is_named_closure, is_parallel_let};
use tests::sources::{Source, code_of, files, words_of};

#[path = "tidy/actors.rs"]
mod actors;
#[path = "tidy/dependencies.rs"]
mod dependencies;
#[path = "tidy/flags.rs"]
mod flags;
#[path = "tidy/operator.rs"]
mod operator;
#[path = "tidy/reads.rs"]
mod reads;
#[path = "tidy/routes.rs"]
mod routes;

/// Our crates outside of `node`, with those of ours that each may depend on; see ARCHITECTURE.md.
const ARROWS: [(&str, &[&str]); 9] = [
    ("tests/features", &[]),
    ("proto", &[]),
    ("journal", &[]),
    ("cluster", &["proto", "journal"]),
    ("storage", &["proto", "journal"]),
    ("query", &["proto"]),
    ("rules", &["proto", "query"]),
    ("otlp", &["proto"]),
    ("tests", &["proto"]),
];

/// A dependency, and the beginnings of the paths that may name it.
struct Door {
    words: &'static [&'static str],
    paths: &'static [&'static str],
}

/// The doors of ARCHITECTURE.md. Cargo keeps each dependency out of the crates that do not name it.
const DOORS: [Door; 6] = [
    Door { words: &["ractor::"], paths: &["node/actors/"] },
    Door {
        words: &["actix_web::", "actix_http::", "actix_rt::"],
        paths: &["node/api/", "node/env/src/server", "node/run/", "simulation/src/world/http.rs"],
    },
    Door { words: &["openraft::"], paths: &["cluster/src/raft"] },
    Door { words: &["sled::"], paths: &["cluster/src/kv/sled_store.rs"] },
    Door {
        words: &["tonic::"],
        paths: &[
            "proto/src/lib.rs",
            // Peers, the Raft service, and the gRPC status that a wrong header is answered with.
            "cluster/src/channels.rs",
            "cluster/src/handle.rs",
            "cluster/src/identity",
            "cluster/src/options.rs",
            "cluster/src/peers.rs",
            "cluster/src/raft/",
            "cluster/src/service.rs",
            "cluster/src/tasks/",
            "cluster/src/wire.rs",
            // The net seam, connections to peers, the service for them, reading from them.
            "node/env/",
            "node/api/src/peer",
            "node/read/",
            "node/client/src/peers.rs",
            // The StoreAPI.
            "node/api/src/thanos",
            // The net seam of simulated hosts.
            "simulation/src/world/",
        ],
    },
    Door {
        words: &[
            "SystemTime::now",
            "std::time::Instant",
            "thread::spawn",
            "thread::Builder",
            "rand::rng()",
        ],
        // The command line measures no node: its clock does not have to be the seam.
        paths: &["node/env/", "node/src/main.rs", "tests/src/clock.rs"],
    },
];

/// Most lines of code in a file.
const FILE_LINES_MAX: usize = 500;
/// Longest line. Texts in quotes may run over: rustfmt does not break them.
const LINE_CHARS_MAX: usize = 100;

/// Words that others in the field have another name for, and that name; see docs/glossary.md.
const OWN_WORDS: [(&str, &str); 19] = [
    ("authority", "completeness"),
    ("beat", "heartbeat"),
    ("beats", "heartbeats"),
    ("doubt", "stale"),
    ("holder", "replica"),
    ("holders", "replicas"),
    ("landed", "outcome"),
    ("landing", "outcome"),
    ("ledger", "history"),
    ("life", "incarnation, or run of the simulator"),
    ("lives", "incarnations, or runs of the simulator"),
    ("owed", "lost"),
    ("owes", "is recovering"),
    ("pulse", "heartbeat"),
    ("verdict", "outcome"),
    ("verdicts", "outcomes"),
    ("vouches", "is complete"),
    ("wish", "spec"),
    ("wishes", "specs"),
];

/// `let (a, b) = (x, y);`. May only get fewer.
const PARALLEL_LETS_MAX: usize = 75;
/// Closures that are named before they are used, in 1,000 lines, at most.
const NAMED_CLOSURES_MAX: usize = 2;
/// Functions that take tuples apart in their parameters. May only get fewer.
const TUPLE_PARAMETERS_MAX: usize = 1;

fn assert_none(rule: &str, found: Vec<String>) {
    assert!(found.is_empty(), "{rule}:\n{}", found.join("\n"));
}

/// The lines of code of `source` for which `breaks` holds.
fn lines(source: &Source, breaks: impl Fn(&str) -> bool) -> Vec<String> {
    let code = source.product_lines().filter(|(_, line)| !line.trim_start().starts_with("//"));
    let bad = code.filter(|(_, line)| breaks(line));
    bad.map(|(number, line)| format!("{}:{number}: {}", source.path, line.trim())).collect()
}

/// The crates of the sections of a manifest that the product is built from.
fn dependencies(manifest: &str) -> Vec<String> {
    let mut section = "";
    let mut found = Vec::new();
    for line in manifest.lines().map(str::trim) {
        if line.starts_with('[') {
            section = line;
        } else if ["[dependencies]", "[build-dependencies]"].contains(&section) {
            let name = line.split(['.', '=', ' ']).next().unwrap_or_default();
            found.push(name.to_owned());
        }
    }
    found
}

/// Whether `line` names `word` as a path of its own (`my_sled::x` does not name `sled::`).
fn names(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        !before.is_some_and(|c| c.is_alphanumeric() || c == '_')
    })
}

/// The folders of the workspace's crates.
fn members() -> Vec<String> {
    let manifest = std::fs::read_to_string(repository().join("Cargo.toml")).expect("a workspace");
    let list = manifest.split("members = [").nth(1).and_then(|rest| rest.split(']').next());
    list.expect("members").split('"').skip(1).step_by(2).map(str::to_owned).collect()
}

#[test]
fn crates_depend_along_the_arrows_only() {
    let members = members();
    let ours = Vec::from_iter(members.iter().filter_map(|folder| folder.rsplit('/').next()));
    let mut wrong = Vec::new();
    for (folder, allowed) in ARROWS {
        let path = repository().join(folder).join("Cargo.toml");
        let manifest = std::fs::read_to_string(&path).expect("every crate has a manifest");
        for name in dependencies(&manifest) {
            if ours.contains(&name.as_str()) && !allowed.contains(&name.as_str()) {
                wrong.push(format!("{folder} depends on {name}"));
            }
        }
    }
    assert_none("arrows of ARCHITECTURE.md", wrong);
}

#[test]
fn every_crate_is_in_the_architecture() {
    let page = std::fs::read_to_string(repository().join("ARCHITECTURE.md")).unwrap();
    let mut missing = members();
    missing.retain(|folder| folder != "tests/features" && !page.contains(&format!("\n{folder} ")));
    assert_none("add these crates to the list in ARCHITECTURE.md", missing);
}

#[test]
fn heavy_dependencies_come_in_through_their_doors() {
    let sources = files(&[".rs"]);
    let mut wrong = Vec::new();
    for door in &DOORS {
        let outside = |source: &&Source| !door.paths.iter().any(|p| source.path.starts_with(p));
        for source in sources.iter().filter(outside) {
            wrong.extend(lines(source, |line: &str| {
                door.words.iter().any(|word| names(line, word))
            }));
        }
    }
    assert_none("doors of ARCHITECTURE.md", wrong);
}

#[test]
fn product_code_cannot_panic_by_unwrap_or_unfinished_work() {
    let banned = [".unwrap()", "todo!(", "unimplemented!(", "dbg!("];
    let bad = |line: &str| banned.iter().any(|word| line.contains(word));
    // This list is not a use of it.
    let sources = files(&[".rs"]);
    assert_none("banned words", sources.iter().flat_map(|s| lines(s, bad)).collect());
}

#[test]
fn actors_ask_for_the_next_tick_when_one_is_done() {
    // An interval goes on while the actor is at work, and its mailbox has no limit.
    let found = files(&[".rs"])
        .iter()
        .flat_map(|source| lines(source, |line: &str| line.contains(".send_interval(")))
        .collect();
    assert_none("send_after at the end of the work, not send_interval", found);
}

/// The ids in `text` that stand between `before` and `"`.
fn ids(text: &str, before: &str) -> Vec<String> {
    let rests = text.split(before).skip(1);
    rests.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())).collect()
}

#[test]
fn bugs_are_planted_on_purpose_only() {
    let mut wrong = Vec::new();
    for source in files(&["Cargo.toml"]) {
        let defaults =
            source.text.lines().filter(|line| line.trim_start().starts_with("default ="));
        let on = |line: &&str| line.contains("planted");
        wrong.extend(defaults.filter(on).map(|line| format!("{}: {line}", source.path)));
        let dependencies = source.text.lines().filter(|line| line.contains("features = ["));
        let on =
            |line: &&str| line.contains("\"planted\"") && !line.starts_with("required-features");
        wrong.extend(dependencies.filter(on).map(|line| format!("{}: {line}", source.path)));
    }
    assert_none("the feature `planted` is on by default", wrong);
}

#[test]
fn planted_bugs_and_their_table_are_the_same() {
    let mut planted = BTreeMap::new();
    let mut listed = Vec::new();
    for source in files(&[".rs"]) {
        if source.path.starts_with("simulation/src/planted/bugs") {
            let text: String = source.text.split_whitespace().collect();
            // Rows are bug("M1", "ack-after-one-copy", ..
            let rows = text.split("bug(\"").skip(1);
            listed.extend(rows.filter_map(|row| Some(row.split('"').nth(2)?.to_owned())));
        } else if !source.path.ends_with("src/planted.rs") && !source.is_test() {
            let found = ids(&source.text, "planted!(\"").into_iter();
            planted.extend(found.map(|id| (id, source.path.clone())));
        }
    }
    let product = ["journal/", "storage/", "cluster/", "node/", "query/", "proto/"];
    let outside = planted
        .iter()
        .filter(|(_, path)| !product.iter().any(|p| path.starts_with(p)))
        .map(|(id, path)| format!("{path}: {id}"));
    assert_none("bugs planted outside of the product", outside.collect());
    listed.sort_unstable();
    assert_eq!(planted.into_keys().collect::<Vec<_>>(), listed, "product and table");
}

#[test]
fn every_file_says_what_it_is_for() {
    let silent = |source: &Source| !source.text.trim_start().starts_with("//!");
    let found = files(&[".rs"]).into_iter().filter(silent).map(|source| source.path).collect();
    assert_none("files without //! at their top", found);
}

#[test]
fn files_and_lines_are_short() {
    let mut wrong = Vec::new();
    for source in files(&[".rs"]) {
        let is_code = |line: &&str| !line.trim().is_empty() && !line.trim().starts_with("//");
        let code = source.text.lines().filter(is_code).count();
        if code > FILE_LINES_MAX {
            wrong.push(format!("{}: {code} lines of code, at most {FILE_LINES_MAX}", source.path));
        }
        for (index, line) in source.text.lines().enumerate() {
            let long = line.chars().count() > LINE_CHARS_MAX && !line.contains('"');
            if long {
                wrong.push(format!("{}:{}: over {LINE_CHARS_MAX} chars", source.path, index + 1));
            }
        }
    }
    assert_none("long files and lines", wrong);
}

#[test]
fn nothing_names_the_machine_it_was_written_on_or_a_registry() {
    // Put together here, so that this file does not name them.
    let banned: Vec<String> = [("/wo", "rk/"), ("/ro", "ot/"), ("/ho", "me/")]
        .iter()
        .chain(&[("crates", ".io"), ("py", "pi.org"), ("npm", "js.org"), ("deb.deb", "ian.org")])
        .map(|(a, b)| format!("{a}{b}"))
        .collect();
    let mut wrong = Vec::new();
    for source in files(&[".rs", ".md", ".toml", ".template", ".ts", ".tsx", ".mjs", ".yml"]) {
        for (index, line) in source.text.lines().enumerate() {
            if banned.iter().any(|word| line.contains(word)) {
                wrong.push(format!("{}:{}: {}", source.path, index + 1, line.trim()));
            }
        }
    }
    assert_none("paths of a machine, hosts of registries", wrong);
}

#[test]
fn decisions_are_in_the_index_and_numbered_without_gaps() {
    let index = std::fs::read_to_string(repository().join("docs/dev/adr/README.md")).unwrap();
    let mut titles = BTreeMap::new();
    for source in files(&[".md"]).into_iter().filter(|s| s.path.starts_with("docs/dev/adr/")) {
        let name = source.path.trim_start_matches("docs/dev/adr/").to_owned();
        if name == "README.md" {
            continue;
        }
        assert!(index.contains(&format!("]({name})")), "add {name} to docs/dev/adr/README.md");
        let number: u32 = name.split('-').next().and_then(|n| n.parse().ok()).unwrap_or(0);
        assert_eq!(name.find('-'), Some(4), "{name} is not NNNN-title.md");
        assert!(source.text.starts_with("# "), "{name} has no title");
        assert_eq!(titles.insert(number, name), None, "two decisions have the number {number}");
    }
    let expected: Vec<u32> = (1..=u32::try_from(titles.len()).expect("few")).collect();
    assert_eq!(titles.keys().copied().collect::<Vec<_>>(), expected, "{titles:?}");
}

#[test]
fn the_documents_that_the_code_points_to_are_there() {
    for path in [
        "README.md",
        "ARCHITECTURE.md",
        "CHANGELOG.md",
        "LICENSE",
        "docs/flags.md",
        "docs/glossary.md",
        "docs/dev/formats/block.md",
        "docs/dev/formats/journal.md",
        "docs/dev/formats/record.md",
        "docs/dev/formats/series-id.md",
    ] {
        let text = std::fs::read_to_string(repository().join(path)).unwrap_or_default();
        assert!(text.len() > 100, "{path} is missing or empty");
    }
}

#[test]
fn links_between_documents_lead_somewhere() {
    let mut broken = Vec::new();
    for source in files(&[".md"]).into_iter().filter(|s| !s.path.starts_with("ui/")) {
        let folder = repository().join(&source.path);
        let folder = folder.parent().expect("a file lies in a folder");
        for (at, _) in source.text.match_indices("](") {
            let target = source.text[at + 2..].split([')', '#']).next().unwrap_or_default();
            if !target.is_empty() && !target.contains("://") && !folder.join(target).exists() {
                broken.push(format!("{}: {target}", source.path));
            }
        }
    }
    assert_none("broken links", broken);
}

#[test]
fn the_architecture_names_files_that_are_there() {
    let pages = ["ARCHITECTURE.md", "CONTRIBUTING.md", "docs/dev/code-map.md"];
    let text = pages.map(|page| std::fs::read_to_string(repository().join(page)).unwrap()).concat();
    let folders = Vec::from_iter(members().into_iter().map(|name| name + "/"));
    let mut missing = Vec::new();
    for word in text.split(['`', ' ', '\n', ';', ',']) {
        let is_path = folders.iter().any(|folder| word.starts_with(folder));
        if is_path && !repository().join(word).exists() {
            missing.push(word.to_owned());
        }
    }
    assert_none("files that do not exist", missing);
}

#[test]
fn names_are_the_words_of_the_field() {
    let mut wrong = BTreeSet::new();
    for source in files(&[".rs"]) {
        let code = code_of(&source.text);
        let is_name = |c: char| c.is_alphanumeric() || c == '_';
        let names = code.split(|c| !is_name(c));
        let metrics = source.text.split(|c| !is_name(c)).filter(|w| w.starts_with("granary_"));
        for name in names.chain(metrics) {
            for word in words_of(name) {
                if let Some((_, better)) = OWN_WORDS.iter().find(|(own, _)| *own == word) {
                    wrong.insert(format!("{}: {name}: {word} -> {better}", source.path));
                }
            }
        }
    }
    for flag in files(&["flags.md"])[0].text.lines().filter(|line| line.starts_with("### ")) {
        let words = words_of(flag);
        wrong.extend(
            OWN_WORDS
                .iter()
                .filter(|(own, _)| words.iter().any(|w| w == own))
                .map(|(own, better)| format!("{flag}: {own} -> {better}")),
        );
    }
    assert_none("words that only we use", wrong.into_iter().collect());
}

#[test]
fn code_reads_from_top_to_bottom() {
    let mut lines = 0;
    let mut lets = Vec::new();
    let mut closures = Vec::new();
    let mut tuples = Vec::new();
    for source in files(&[".rs"]) {
        for (index, line) in source.text.lines().map(str::trim).enumerate() {
            lines += 1;
            let place = format!("{}:{}: {line}", source.path, index + 1);
            if is_parallel_let(line) {
                lets.push(place);
            } else if is_named_closure(line) {
                closures.push(place);
            } else if has_tuple_parameter(line) {
                tuples.push(place);
            }
        }
    }
    println!("{lines} lines: {} {} {}", lets.len(), closures.len(), tuples.len());
    for (what, found, most) in [
        ("lets of several values", lets, PARALLEL_LETS_MAX),
        ("closures with a name", closures, NAMED_CLOSURES_MAX * lines / 1000),
        ("tuples as parameters", tuples, TUPLE_PARAMETERS_MAX),
    ] {
        assert!(
            found.len() <= most,
            "{} {what}, at most {most}:\n{}",
            found.len(),
            found.join("\n")
        );
    }
}
