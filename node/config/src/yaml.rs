//! Reads YAML as Thanos and Prometheus do: text stays as it was typed, a key without a value is an
//! empty section, and `1e+07` is a whole number.

use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error};

use super::value::{switch, whole_number};

pub use rules::yaml::{by_name, or_default};

/// The one document of a file; the default if the file has only comments.
///
/// # Errors
/// What is wrong, and where. It has no excerpt of the file, which may hold secrets.
pub fn document<T: DeserializeOwned + Default>(text: &str) -> Result<T, String> {
    let mut documents: Vec<T> = rules::yaml::documents(text)?;
    if documents.len() > 1 {
        return Err("it has several YAML documents: join them, and remove the `---`".to_owned());
    }
    Ok(documents.pop().unwrap_or_default())
}

/// Reads a text; an empty one counts as not given.
pub fn given<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: From<String>,
{
    let text = Option::<String>::deserialize(deserializer)?;
    Ok(text.filter(|text| !text.is_empty()).map(T::from))
}

/// Reads `true` or `false`, also as `yes` or `off`.
pub fn is_on<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    let Some(text) = Option::<String>::deserialize(deserializer)? else { return Ok(false) };
    switch(&text).map_err(|reason| D::Error::custom(format!("{text:?} {reason}")))
}

/// Reads a whole number that is not negative.
pub fn count<'de, D, N>(deserializer: D) -> Result<Option<N>, D::Error>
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use std::collections::BTreeMap;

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
    fn a_number_may_be_in_quotes() {
        assert_eq!(document::<Vec<u64>>("[1, '2', \"3\"]"), Ok(vec![1, 2, 3]));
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
