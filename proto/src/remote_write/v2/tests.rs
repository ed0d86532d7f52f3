//! What a walk over a request of 2.0 finds, and what it refuses.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::*;
use crate::wire::put_bytes_field;
use crate::{Exemplar, Labels, Times};

fn labels() -> impl Strategy<Value = Labels> {
    let name = prop_oneof![Just("__name__".to_owned()), "[a-c.é]{1,3}", "[a-c]{30,34}"];
    let value = prop_oneof!["[a-zé]{1,20}", "[a-z]{30,34}", "[a-z]{100,150}"];
    btree_map(name, value, 0..9).prop_map(|all| Labels::from_pairs(all).unwrap())
}

/// A request with these symbols and one series of these fields.
fn body(symbols: &[&[u8]], series: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    // The table may also come last.
    put_bytes_field(&mut body, 5, series);
    symbols.iter().for_each(|symbol| put_bytes_field(&mut body, 4, symbol));
    body
}

fn labels_of(body: &[u8]) -> Result<Vec<u8>, ReferenceError> {
    let request = Request::parse(body).unwrap();
    let mut labels = Vec::new();
    request.symbols().write_labels(&request.series().next().unwrap().unwrap(), &mut labels)?;
    Ok(labels)
}

proptest! {
    #[test]
    fn series_come_back_with_the_label_bytes_of_version_1(
        sent in vec((labels(), vec((any::<[i64; 2]>(), -1e9..1e9f64), 0..4), labels()), 0..9)
    ) {
        let mut writer = RequestWriter::default();
        let mut expected = Vec::new();
        for (labels, values, trace) in &sent {
            let mut samples = Vec::new();
            for ([time_ms, start_ms], value) in values.iter().copied() {
                samples.push((Times { time_ms, start_ms }, value));
            }
            let exemplars = &[Exemplar { timestamp_ms: 7, value: 0.5, labels: trace.clone() }];
            writer.series(labels, Series { samples: &samples, exemplars, ..Series::default() });
            expected.push((labels.as_bytes().to_vec(), samples, trace.as_bytes().to_vec()));
        }
        let body = writer.to_bytes();
        let request = Request::parse(&body).unwrap();
        let symbols = request.symbols();
        let mut found = Vec::new();
        let mut labels = Vec::new();
        for series in request.series().map(Result::unwrap) {
            symbols.write_labels(&series, &mut labels).unwrap();
            let mut one = (labels.clone(), Vec::new(), Vec::new());
            for entry in series.entries() {
                match entry.unwrap() {
                    Entry::Sample(times, value) => one.1.push((times, value)),
                    Entry::Exemplar(message) => {
                        prop_assert_eq!(symbols.read_exemplar(message, &mut one.2), Some((7, 0.5)));
                    }
                    Entry::Histogram(_) => prop_assert!(false, "none was sent"),
                }
            }
            found.push(one);
        }
        prop_assert_eq!(found, expected);
    }

    #[test]
    fn labels_of_any_bytes_stay_within_their_limit(
        series: Vec<u8>, references in vec(0..3u8, 0..9)
    ) {
        let mut fields = Vec::new();
        put_bytes_field(&mut fields, 1, &references);
        let body = body(&[b"", b"a", &[b'x'; 50_000]], &[fields, series].concat());
        let request = Request::parse(&body).unwrap();
        let mut labels = Vec::new();
        for series in request.series().flatten() {
            let _ = request.symbols().write_labels(&series, &mut labels);
            prop_assert!(labels.len() <= LABELS_BYTES_MAX + 16);
            prop_assert!(series.entries().count() <= body.len());
        }
    }
}

#[test]
fn references_may_be_unpacked_or_in_several_lists() {
    let expected = Labels::from_pairs([("a", "b")]).unwrap();
    for series in [&[0x0a, 2, 1, 2][..], &[0x08, 1, 0x08, 2], &[0x0a, 1, 1, 0x0a, 1, 2]] {
        assert_eq!(labels_of(&body(&[b"", b"a", b"b"], series)).unwrap(), expected.as_bytes());
    }
}

#[test]
fn each_defect_of_references_is_named() {
    let symbols: [&[u8]; 2] = [b"", &[b'x'; 50_000]];
    for (series, error) in [
        (&[0x0a, 1, 1][..], ReferenceError::Odd),
        (&[0x0a, 2, 1, 2], ReferenceError::Unknown(2)),
        (&[0x0a, 4, 1, 1, 1, 1], ReferenceError::TooLong),
        (&[0x0a, 1, 0x80], ReferenceError::Encoding),
    ] {
        assert_eq!(labels_of(&body(&symbols, series)), Err(error));
    }
}

#[test]
fn a_body_of_version_1_is_no_empty_request() {
    let mut writer = crate::remote_write::RequestWriter::default();
    writer.series(&Labels::from_pairs([("__name__", "up")]).unwrap(), &[(1, 1.0)]);
    let error = Request::parse(writer.as_bytes()).unwrap_err();
    assert!(error.to_string().contains("remote write 1.0"), "{error}");
}
