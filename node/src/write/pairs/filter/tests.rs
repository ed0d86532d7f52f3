//! The search for the two labels, on any bytes.

use proptest::prelude::*;
use proto::labels::put_label;

use super::*;

fn label() -> impl Strategy<Value = (&'static str, String)> {
    let names = ["__name__", "cluster", "__replica__", "clusters", "job", TEMPORALITY_LABEL];
    let value = prop_oneof!["[ab]{0,2}", "x{126,130}", Just(DELTA.to_owned())];
    (prop::sample::select(names.to_vec()), value)
}

proptest! {
    #[test]
    fn a_series_names_a_server_if_its_parsed_labels_do(
        pairs in prop::collection::vec(label(), 0..6)
    ) {
        let mut sent = Vec::new();
        pairs.iter().for_each(|(name, it)| put_label(&mut sent, name.as_bytes(), it.as_bytes()));
        let found = names_in(&sent, &PairSettings::default());
        let Ok((found, parsed)) = found.and_then(|it| Ok((it, parse_labels(&sent).map_err(drop)?)))
        else {
            return Ok(());
        };
        let expected = parsed.get("cluster").zip(parsed.get("__replica__"));
        let expected = expected.filter(|_| parsed.get(TEMPORALITY_LABEL) != Some(DELTA));
        let expected = expected.map(|(cluster, replica)| [cluster, replica].map(str::as_bytes));
        prop_assert_eq!(found.as_ref().map(|(names, _)| *names), expected);
        if let Some((_, at)) = found {
            let rest = parse_labels(&[&sent[..at.start], &sent[at.end..]].concat()).unwrap();
            prop_assert!(rest.iter().eq(parsed.iter().filter(|(name, _)| *name != "__replica__")));
        }
    }

    #[test]
    fn any_bytes_are_searched_without_a_panic(
        tail in prop::collection::vec(prop_oneof![0..20_u8, any::<u8>()], 0..40)
    ) {
        let mut sent = Vec::new();
        put_label(&mut sent, b"__replica__", b"0");
        put_label(&mut sent, b"cluster", b"eu");
        sent.extend(tail);
        let found = names_in(&sent, &PairSettings::default()).map(|it| it.unwrap().1);
        prop_assert!(found.is_err() || found == Ok(0..18));
    }
}
