//! Finds the source files of this repository, for the tests about them.

use std::path::{Path, PathBuf};

use crate::parts::repository;

/// Folders without sources of this repository.
const SKIPPED: [&str; 4] = ["target", "node_modules", "dist", ".git"];

/// A file of the repository.
pub struct Source {
    /// Path from the repository's first folder, with `/`.
    pub path: String,
    pub text: String,
}

/// All text files whose name ends with one of `endings`, in order of their paths.
pub fn files(endings: &[&str]) -> Vec<Source> {
    let root = repository();
    let mut found = Vec::new();
    collect(&root, endings, &mut found);
    found.sort();
    found
        .iter()
        .filter_map(|path| {
            let text = std::fs::read_to_string(path).ok()?;
            let path = path.strip_prefix(&root).expect("found below it").display().to_string();
            Some(Source { path, text })
        })
        .collect()
}

fn collect(folder: &Path, endings: &[&str], found: &mut Vec<PathBuf>) {
    let entries = std::fs::read_dir(folder).expect("the repository can be read");
    for entry in entries {
        let path = entry.expect("the repository can be read").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if path.is_dir() && !SKIPPED.contains(&name.as_str()) {
            collect(&path, endings, found);
        } else if path.is_file() && endings.iter().any(|ending| name.ends_with(ending)) {
            found.push(path);
        }
    }
}

impl Source {
    /// The numbered lines of a Rust file up to its unit tests. Files of tests and benches have
    /// none.
    pub fn product_lines(&self) -> impl Iterator<Item = (usize, &str)> {
        let is_test = self.is_test();
        let lines = self.text.lines().enumerate().map(|(index, line)| (index + 1, line));
        lines.take_while(move |(_, line)| !is_test && !line.starts_with("#[cfg(test)]"))
    }

    /// Whether the file is made for tests or benches only.
    pub fn is_test(&self) -> bool {
        let parts: Vec<&str> = self.path.split('/').collect();
        parts.iter().any(|part| ["tests", "benches", "scenarios", "scenarios.rs"].contains(part))
            || ["tests.rs", "conformance.rs", "fakes.rs"].contains(parts.last().unwrap_or(&""))
    }
}

/// Rust code without its comments and texts.
pub fn code_of(source: &str) -> String {
    let mut code = String::new();
    let mut rest = source;
    while let Some(at) = rest.find(['"', '/', '\'']) {
        code.push_str(&rest[..at]);
        let found = &rest[at..];
        let skipped = if found.starts_with("//") {
            found.find('\n').unwrap_or(found.len())
        } else if let Some(text) = found.strip_prefix('"') {
            let hashes = code.len() - code.trim_end_matches('#').len();
            match hashes {
                0 => end_of_text(found),
                _ => {
                    let end = format!("\"{}", "#".repeat(hashes));
                    text.find(&end).map_or(found.len(), |at| 1 + at + end.len())
                }
            }
        } else if found.starts_with("'\"'") || found.starts_with("'\\") {
            found[2..].find('\'').map_or(found.len(), |at| at + 3)
        } else {
            code.push_str(&found[..1]);
            1
        };
        rest = &found[skipped..];
    }
    code.push_str(rest);
    code
}

/// Where a text that begins with a quote ends.
fn end_of_text(text: &str) -> usize {
    let mut is_escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        match c {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => return at + 1,
            _ => {}
        }
    }
    text.len()
}

/// The words of a name, in small letters: of `HeadStats`, `head_stats` and `--head.stats` the same.
pub fn words_of(name: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut was_small = false;
    for c in name.chars() {
        if !c.is_alphanumeric() || c.is_uppercase() && was_small {
            words.push(String::new());
        }
        if c.is_alphanumeric() {
            words.last_mut().expect("there is one").extend(c.to_lowercase());
        }
        was_small = c.is_lowercase();
    }
    words
}
