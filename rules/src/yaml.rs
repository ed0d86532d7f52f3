//! Reads YAML as Thanos and Prometheus do: text stays as it was typed, and a key without a value is
//! an empty section.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{DeserializeOwned, Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_saphyr::{DuplicateKeyPolicy, NonFiniteFloatPolicy, UserMessageFormatter};

/// Most keys, values, maps and lists of a file, with each alias counted as what it stands for.
const NODES_MAX: usize = 500_000;
/// A part of the parser's message, and what mends the file. Go's parser tolerates some of these.
const HINTS: [(&str, &str); 7] = [
    ("unknown escape", "in double quotes, write ' without a backslash, and a backslash twice"),
    ("comments must be separated", "put a space before #"),
    ("expected comment or line break", "put a space before #, and begin the text on the next line"),
    ("scanning an anchor or alias", "put a text that begins with * or & in quotes"),
    (
        "reference to unknown value",
        "put a text that begins with * in quotes, or a space behind an alias",
    ),
    ("expected string", "put a text that begins with { or [ in quotes"),
    ("invalid i64", "write a whole number in digits, such as 1000"),
];

/// The documents of a file.
///
/// # Errors
/// What is wrong, and where. It has no excerpt of the file, which may hold secrets.
pub fn documents<T: DeserializeOwned>(text: &str) -> Result<Vec<T>, String> {
    let options = serde_saphyr::options! {
        // The limit on nodes bounds what aliases add.
        budget: serde_saphyr::budget! {
            enforce_alias_anchor_ratio: false,
            max_nodes: NODES_MAX,
            max_merge_keys: NODES_MAX,
        },
        // The parser would take `1` and `01` for one key. The readers of maps look for duplicates.
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
        strict_booleans: true,
        // Templates quote numbers, and earlier releases accepted that.
        coerce_quoted_scalars: true,
        reject_tagged_field_names: false,
        non_finite_float_policy: NonFiniteFloatPolicy::AsString,
        emit_comments: false,
        with_snippet: false,
    };
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    // This skips empty documents, such as the one behind a last `---`.
    serde_saphyr::from_multiple_with_options(text, options).map_err(|e| explain(&e, text))
}

fn explain(error: &serde_saphyr::Error, text: &str) -> String {
    let rendered = error.render_with_formatter(&UserMessageFormatter);
    let message = rendered.lines().next().unwrap_or_default();
    let message = message
        .replace("null is not allowed here", "a value is missing")
        .replace("expected sequence start", "expected a list, such as [a, b],")
        .replace("expected mapping start", "expected keys with values");
    // Text that was copied from a web page has them, and they look like spaces.
    if let Some(at) = text.lines().position(|line| line.contains('\u{a0}')) {
        return format!("{message}; line {} has a no-break space: type a space", at + 1);
    }
    match HINTS.iter().find(|(part, _)| message.contains(part)) {
        Some((_, hint)) => format!("{message}; {hint}"),
        None => message,
    }
}

/// Reads a section, list or text; a key without a value gives the default.
pub fn or_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Reads a list, and skips a `-` that has no value.
pub(crate) fn without_empty_items<'de, D, T>(deserializer: D) -> Result<Vec<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    let items: Vec<Option<T>> = or_default(deserializer)?;
    Ok(items.into_iter().flatten().collect())
}

/// Reads a map whose keys are names. No name may be there twice.
pub fn by_name<'de, D, T>(deserializer: D) -> Result<BTreeMap<String, T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    deserializer.deserialize_option(NamesVisitor(PhantomData))
}

struct NamesVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de> + Default> Visitor<'de> for NamesVisitor<T> {
    type Value = BTreeMap<String, T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("one `name: value` a line")
    }

    fn visit_none<E: Error>(self) -> Result<Self::Value, E> {
        Ok(BTreeMap::new())
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_map(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut entries = BTreeMap::new();
        while let Some(name) = map.next_key::<String>()? {
            if entries.contains_key(&name) {
                return Err(A::Error::custom(format!("{name} is there twice")));
            }
            entries.insert(name, map.next_value::<Option<T>>()?.unwrap_or_default());
        }
        Ok(entries)
    }
}
