//! Writes `docs/flags.md` out of the table of settings.

use std::fmt::Write;

use super::sections::SECTIONS;
use super::table::Setting;

const INTRODUCTION: &str = "\
# Flags of `granary node`

<!-- Written by `granary config docs`; change the tables in node/config/src/ instead. -->

You can configure each setting with a flag (`--tsdb.path`), an environment variable
(`GRANARY_TSDB_PATH`) or a key in the YAML file of `--config.file` (`tsdb.path`), in that order of
precedence. Unknown flags, variables and keys are errors.

- Durations: `500ms`, `30s`, `1h30m`, `15d`, `2w`; larger units first.
- Sizes: `16MiB` (powers of 1024), `64MB` (powers of 1000), or bytes.
- Lists: separate the values with commas or repeat the flag. The file also accepts YAML lists.
- Booleans: `true` or `false`. The flag alone means `true`, and the prefix `no-` means `false`.

`granary config check` reports errors that would prevent a start, including those in the files that
the settings name. It opens no connections, creates no files and does not read the data directory.
`granary config print` prints the effective settings and then runs the same checks. For the
equivalent of a Thanos flag, see [Thanos flags](thanos-flags.md).
";

/// The text of `docs/flags.md`.
pub fn flags_page() -> String {
    let mut page = INTRODUCTION.to_owned();
    for section in &SECTIONS {
        write!(page, "\n## {}\n", section.heading).expect("writing to a text cannot fail");
        for setting in section.settings {
            page.push_str(&entry(setting));
        }
    }
    page
}

fn entry(setting: &Setting) -> String {
    let default = setting.default_words().map_or("none".to_owned(), |words| format!("`{words}`"));
    let rare = if setting.hidden { " Rarely needed and not shown by `--help`." } else { "" };
    let more = if setting.more.is_empty() { "" } else { "\n" };
    format!(
        "\n### `--{name}`\n\n{help}{more}{rest}{rare}\n\n- value: `{kind}`, for example \
         `{example}`\n- default: {default}\n- environment: `{env}`\n",
        name = setting.name,
        help = setting.help,
        rest = setting.more,
        kind = setting.kind.placeholder(),
        example = setting.example,
        env = setting.env_name(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_in_docs_is_the_table() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/flags.md");
        let page = std::fs::read_to_string(path).expect("docs/flags.md is there");
        assert!(page == flags_page(), "run: granary config docs > docs/flags.md");
    }
}
