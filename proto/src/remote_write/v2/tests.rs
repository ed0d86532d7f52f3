//! What a walk over a request of 2.0 finds, and what it refuses.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::*;
use crate::wire::{put_bytes_field, put_double_field, put_varint_field};
use crate::{Exemplar, Labels, Times};

fn labels() -> impl Strategy<Value = Labels> {
    let name = prop_oneof![Just("__name__".to_owned()), "[a-c.é]{1,3}", "[a-c]{30,34}"];
    let value = prop_oneof!["[a-zé]{1,20}", "[a-z]{30,34}", "[a-z]{100,150}"];
    btree_map(name, value, 0..9).prop_map(|all| Labels::from_pairs(all).unwrap())
}

/// A request with these symbols and one series of these fields.
fn body(symbols: &[&[u8]], series: &[u8]) -> Bytes {
    let mut body = Vec::new();
    // The table may also come last.
    put_bytes_field(&mut body, 5, series);
    symbols.iter().for_each(|symbol| put_bytes_field(&mut body, 4, symbol));
    body.into()
}

fn labels_of(body: &Bytes) -> Result<Vec<u8>, ReferenceError> {
    let request = Request::parse(body).unwrap();
    let mut labels = WrittenLabels::default();
    labels.write(&request.symbols(), &request.series().next().unwrap().unwrap())?;
    Ok(labels.entries().to_vec())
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
        let body = writer.to_bytes().into();
        let request = Request::parse(&body).unwrap();
        let symbols = request.symbols();
        let mut found = Vec::new();
        let mut labels = WrittenLabels::default();
        for series in request.series().map(Result::unwrap) {
            labels.write(&symbols, &series).unwrap();
            let mut one = (labels.entries().to_vec(), Vec::new(), Vec::new());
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

    /// Few symbols, so that neighbours are alike. Number 6 is none, and 5 is too long for three.
    #[test]
    fn labels_do_not_depend_on_the_series_before(
        lists in vec((vec(prop_oneof![9 => 0..5u8, 1 => 5..7u8], 0..8), 0..9usize), 0..24),
    ) {
        let texts: [&[u8]; 6] = [b"", b"__name__", b"a", &[b'y'; 123], &[b'z'; 128], &[b'x'; 50_000]];
        let mut body = Vec::new();
        texts.iter().for_each(|text| put_bytes_field(&mut body, 4, text));
        for (list, sample_bytes) in &lists {
            let mut series = Vec::new();
            put_bytes_field(&mut series, 1, &[&[1], &list[..]].concat());
            put_bytes_field(&mut series, 2, &vec![2; *sample_bytes]);
            put_bytes_field(&mut body, 5, &series);
        }
        let body = body.into();
        let request = Request::parse(&body).unwrap();
        let symbols = request.symbols();
        let mut labels = WrittenLabels::default();
        for series in request.series().map(Result::unwrap) {
            // Without a packed list, each label is written out.
            let unpacked = RawSeries { packed: None, ..series };
            let mut alone = WrittenLabels::default();
            prop_assert_eq!(labels.write(&symbols, &series), alone.write(&symbols, &unpacked));
            prop_assert!(labels.entries() == alone.entries());
        }
    }

    #[test]
    fn the_usual_order_of_fields_is_read_as_any_other(
        time_ms in prop_oneof![any::<i64>(), 1i64 << 34..1 << 43],
        metadata in vec((1..6u64, 0..300u64), 0..4),
    ) {
        let mut sample = Vec::new();
        put_double_field(&mut sample, 1, 0.5);
        put_varint_field(&mut sample, 2, time_ms as u64);
        let mut fields = Vec::new();
        metadata.iter().for_each(|(number, value)| put_varint_field(&mut fields, *number, *value));
        let mut message = vec![0x0a, 2, 1, 2];
        put_bytes_field(&mut message, 2, &sample);
        put_bytes_field(&mut message, 5, &fields);
        let last = |wanted| metadata.iter().rfind(|field| field.0 == wanted).map_or(0, |f| f.1);
        for series in [RawSeries::parse_usual(&message), RawSeries::parse_any(&message)] {
            let series = series.unwrap();
            let expected = RawMetadata { metric_type: last(1), help: last(3), unit: last(4) };
            prop_assert_eq!((series.packed, series.metadata), (Some(&[1, 2][..]), expected));
            let entries: Vec<_> = series.entries().collect();
            prop_assert_eq!(entries, [Ok(Entry::Sample(Times::at(time_ms), 0.5))]);
        }
    }

    #[test]
    fn labels_of_any_bytes_stay_within_their_limit(
        series: Vec<u8>, references in vec(0..3u8, 0..9)
    ) {
        let mut fields = Vec::new();
        put_bytes_field(&mut fields, 1, &references);
        let body = body(&[b"", b"a", &[b'x'; 50_000]], &[fields, series].concat());
        let request = Request::parse(&body).unwrap();
        let mut labels = WrittenLabels::default();
        for series in request.series().flatten() {
            let _ = labels.write(&request.symbols(), &series);
            prop_assert!(labels.entries().len() <= LABELS_BYTES_MAX + 16);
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
    let error = Request::parse(&writer.as_bytes().to_vec().into()).unwrap_err();
    assert!(error.to_string().contains("remote write 1.0"), "{error}");
}
