//! The outcomes of unit tests as JUnit XML, with the names that promtool gives.

use std::fmt::{Display, Write};
use std::fs::File;
use std::io::{Read, Write as _};
use std::path::Path;

use crate::CliError;

/// So much of an old file tells whether it is XML.
const START_BYTES: u64 = 64;

/// The file of `--junit`.
pub(super) struct Report<'a> {
    path: &'a Path,
    file: File,
}

impl Report<'_> {
    /// Replaces only XML: `--junit tests/*.yml`, with the report forgotten, names a test.
    pub(super) fn create(path: &Path) -> Result<Report<'_>, CliError> {
        if path.is_file() {
            let mut start = Vec::new();
            let read =
                File::open(path).and_then(|old| old.take(START_BYTES).read_to_end(&mut start));
            read.map_err(|error| unwritten(path, error))?;
            if start.trim_ascii_start().first().is_some_and(|first| *first != b'<') {
                return Err(unwritten(path, "it is there and is no XML; name another file"));
            }
        }
        let file = File::create(path).map_err(|error| unwritten(path, error))?;
        Ok(Report { path, file })
    }

    pub(super) fn write(mut self, suites: &[Suite]) -> Result<(), CliError> {
        self.file.write_all(xml_of(suites).as_bytes()).map_err(|error| unwritten(self.path, error))
    }
}

fn unwritten(path: &Path, why: impl Display) -> CliError {
    CliError::Failed(format!("--junit: {} cannot be written: {why}", path.display()))
}

pub(super) struct Suite {
    pub name: String,
    /// The tests that ran, or why none could.
    pub cases: Result<Vec<Case>, Vec<String>>,
}

pub(super) struct Case {
    /// Its place in the file, from 1.
    pub number: usize,
    /// May be empty.
    pub name: String,
    pub failures: Vec<String>,
}

fn xml_of(suites: &[Suite]) -> String {
    let mut xml = "<testsuites>\n".to_owned();
    for Suite { name, cases } in suites {
        let (tests, failures, errors, body) = match cases {
            Ok(cases) => {
                let failed = cases.iter().filter(|case| !case.failures.is_empty()).count();
                (cases.len(), failed, 0, cases.iter().map(case_xml).collect())
            }
            Err(lines) => (1, 0, 1, element("unknown", "error", &[lines.join("\n")])),
        };
        let counts = format!(r#"tests="{tests}" failures="{failures}" errors="{errors}""#);
        let _ =
            writeln!(xml, "<testsuite name=\"{}\" {counts}>\n{body}</testsuite>", escaped(name));
    }
    xml + "</testsuites>\n"
}

fn case_xml(case: &Case) -> String {
    let unnamed = format!("unnamed#{}", case.number - 1);
    element(if case.name.is_empty() { &unnamed } else { &case.name }, "failure", &case.failures)
}

/// A `testcase` with one child of this tag for each text.
fn element(name: &str, tag: &str, texts: &[String]) -> String {
    let mut xml = format!("<testcase name=\"{}\">", escaped(name));
    for text in texts {
        let _ = write!(xml, "<{tag}>{}</{tag}>", escaped(text));
    }
    xml + "</testcase>\n"
}

fn escaped(text: &str) -> String {
    let mut out = String::new();
    for character in text.chars() {
        match character {
            '<' | '>' | '&' | '"' | '\t' | '\n' | '\r' => {
                let _ = write!(out, "&#{};", u32::from(character));
            }
            // XML has no way to write these.
            ..' ' | '\u{fffe}' | '\u{ffff}' => out.push(char::REPLACEMENT_CHARACTER),
            _ => out.push(character),
        }
    }
    out
}
