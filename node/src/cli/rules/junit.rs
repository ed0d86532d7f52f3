//! The outcomes of unit tests as JUnit XML, with the names that promtool gives.

use std::fmt::Write;

/// A test file.
pub(super) struct Suite {
    pub name: String,
    /// The tests that ran, or why none could.
    pub cases: Result<Vec<Case>, Vec<String>>,
}

/// A test.
pub(super) struct Case {
    /// Its place in the file, from 1.
    pub number: usize,
    /// May be empty.
    pub name: String,
    pub failures: Vec<String>,
}

pub(super) fn xml_of(suites: &[Suite]) -> String {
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
