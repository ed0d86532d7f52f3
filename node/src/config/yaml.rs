//! Reads YAML as Thanos and Prometheus do: text stays as it was typed, a key without a value is an
//! empty section, and `1e+07` is a whole number.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error, MapAccess, Visitor};
use serde_saphyr::{DuplicateKeyPolicy, NonFiniteFloatPolicy, UserMessageFormatter};

use super::value::{switch, whole_number};

/// Most keys, values, maps and lists of a file, with each alias counted as what it stands for.
const NODES_MAX: usize = 500_000;

/// The one document of a file; the default if the file has only comments.
///
/// # Errors
/// What is wrong, and where. It has no excerpt of the file, which may hold secrets.
pub(crate) fn document<T: DeserializeOwned + Default>(text: &str) -> Result<T, String> {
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
        non_finite_float_policy: NonFiniteFloatPolicy::AsString,
        emit_comments: false,
        with_snippet: false,
    };
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    // This skips empty documents, such as the one behind a last `---`.
    let mut documents: Vec<T> =
        serde_saphyr::from_multiple_with_options(text, options).map_err(|e| explain(&e, text))?;
    if documents.len() > 1 {
        return Err("it has several YAML documents: join them, and remove the `---`".to_owned());
    }
    Ok(documents.pop().unwrap_or_default())
}

fn explain(error: &serde_saphyr::Error, text: &str) -> String {
    let rendered = error.render_with_formatter(&UserMessageFormatter);
    let message = rendered.lines().next().unwrap_or_default();
    let message = message.replace("null is not allowed here", "a value is missing");
    // Text that was copied from a web page has them, and they look like spaces.
    match text.lines().position(|line| line.contains('\u{a0}')) {
        Some(at) => format!("{message}; line {} has a no-break space: type a space", at + 1),
        None => message,
    }
}

/// Reads a section, list or text; a key without a value gives the default.
pub(crate) fn or_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Reads a text; an empty one counts as not given.
pub(crate) fn given<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: From<String>,
{
    let text = Option::<String>::deserialize(deserializer)?;
    Ok(text.filter(|text| !text.is_empty()).map(T::from))
}

/// Reads `true` or `false`, also as `yes` or `off`.
pub(crate) fn is_on<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    let Some(text) = Option::<String>::deserialize(deserializer)? else { return Ok(false) };
    switch(&text).map_err(|reason| D::Error::custom(format!("{text:?} {reason}")))
}

/// Reads a whole number that is not negative.
pub(crate) fn count<'de, D, N>(deserializer: D) -> Result<Option<N>, D::Error>
where
    D: Deserializer<'de>,
    N: TryFrom<u64>,
{
    let Some(text) = Option::<String>::deserialize(deserializer)? else { return Ok(None) };
    let number = integer(&text).and_then(|number| N::try_from(number).ok());
    number.map(Some).ok_or_else(|| {
        D::Error::custom(format!("{text:?} is no whole number such as 0, 50000 or 1e+07"))
    })
}

fn integer(text: &str) -> Option<u64> {
    let text = text.trim().replace('_', "").to_ascii_lowercase();
    match text.as_bytes() {
        [b'0', b'x', ..] => u64::from_str_radix(&text[2..], 16).ok(),
        [b'0', b'o', ..] => u64::from_str_radix(&text[2..], 8).ok(),
        [b'0', b'b', ..] => u64::from_str_radix(&text[2..], 2).ok(),
        // Thanos takes `010` for eight, which its writer hardly meant.
        [b'0', b'0'..=b'9', ..] => None,
        _ => whole_number(&text),
    }
}

/// Reads a map whose keys are names. No name may be there twice.
pub(crate) fn by_name<'de, D, T>(deserializer: D) -> Result<BTreeMap<String, T>, D::Error>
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct File {
        #[serde(deserialize_with = "count")]
        number: Option<u64>,
        #[serde(deserialize_with = "by_name")]
        names: BTreeMap<String, String>,
        other: Option<serde::de::IgnoredAny>,
    }

    #[test]
    fn marks_line_ends_and_empty_documents_change_nothing() {
        for text in [
            "\u{feff}number: 7",
            "names:\r\nnumber: 7\r\n",
            "---\nnumber: 7\n---\n",
            "# a\n---\nnumber: 7 # b\n...\n",
            "%YAML 1.1\n---\nnumber: 7\n---\n# c\n---",
            &format!("{}number: 7\n", "# comment\n".repeat(200)),
        ] {
            assert_eq!(document(text), Ok(File { number: Some(7), ..File::default() }), "{text}");
        }
        for text in ["", "# a", "---", "~", "{}", "number:\nnames:"] {
            assert_eq!(document(text), Ok(File::default()), "{text}");
        }
    }

    #[test]
    fn errors_name_their_cause_and_line() {
        for (text, parts) in [
            ("number: 1\n---\nnumber: 2", ["several YAML documents", "---"]),
            ("number: 1\nnumber: 2", ["duplicate", "number"]),
            ("names:\n  a: b\n  a: c", ["a is there twice", "line"]),
            ("names: {}\nnumber: 1.5", ["\"1.5\" is no whole number", "line 2"]),
            ("# a\nnumber:\u{a0}1", ["no-break space", "line 2"]),
            ("number: -1", ["no whole number", "line 1"]),
            ("number: 010", ["no whole number", "line 1"]),
            ("number: 1e30", ["no whole number", "line 1"]),
        ] {
            let error = document::<File>(text).unwrap_err();
            assert!(parts.iter().all(|part| error.contains(part)), "{text}: {error}");
        }
    }

    #[test]
    fn aliases_of_aliases_are_bounded() {
        let mut text = "other:\n- &a0 [x, x]\n".to_owned();
        for level in 1..40 {
            text += &format!("- &a{level} [*a{0}, *a{0}]\n", level - 1);
        }
        let error = document::<File>(&text).unwrap_err();
        assert!(error.contains("too large or too complex"), "{error}");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn text_stays_as_it_was_typed(
            names in prop::collection::btree_set(
                "[0-9]{1,3}|[0-9]{1,4}[.e_][0-9]{1,3}|0x[0-9a-f]|no|y|On|True|\\.inf", 1..6),
        ) {
            let lines: String = names.iter().map(|name| format!("  {name}: {name}\n")).collect();
            let read = document::<File>(&format!("names:\n{lines}")).unwrap().names;
            let expected: BTreeMap<_, _> = names.iter().map(|n| (n.clone(), n.clone())).collect();
            prop_assert_eq!(read, expected);
        }

        #[test]
        fn a_number_is_the_same_in_every_spelling(number in 0u64..1 << 53) {
            let float = number as f64;
            for text in [
                format!("{number}"),
                format!("'{number}'"),
                format!("{number}.0"),
                format!("{number:#x}"),
                format!("{float:e}").replace('e', "e+0"),
            ] {
                let read = document::<File>(&format!("number: {text}")).unwrap();
                prop_assert_eq!(read.number, Some(number), "{}", text);
            }
        }
    }
}
