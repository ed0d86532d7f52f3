//! Takes the requests of `bench` and `demo` apart again, for their tests.

use client::encode::compress;
use proto::Labels;
use proto::remote_write::RequestWriter;
use proto::varint::{take_bytes, take_uvarint};

/// The series of a compressed request, with (timestamp, value) of each sample.
pub fn decode(body: &[u8]) -> Vec<(Labels, Vec<(i64, f64)>)> {
    let protobuf = snap::raw::Decoder::new().decompress_vec(body).unwrap();
    let mut rest = protobuf.as_slice();
    let mut series = Vec::new();
    while !rest.is_empty() {
        assert_eq!(take_uvarint(&mut rest), Some(0x0a), "WriteRequest.timeseries");
        series.push(decode_series(take_bytes(&mut rest).unwrap()));
    }
    series
}

fn decode_series(mut rest: &[u8]) -> (Labels, Vec<(i64, f64)>) {
    let mut labels = Vec::new();
    let mut samples = Vec::new();
    while !rest.is_empty() {
        let field = rest;
        let tag = take_uvarint(&mut rest).unwrap();
        let message = take_bytes(&mut rest).unwrap();
        match tag {
            0x0a => labels.extend_from_slice(&field[..field.len() - rest.len()]),
            0x12 => samples.push(decode_sample(message)),
            other => panic!("unknown tag {other:#x} in a TimeSeries"),
        }
    }
    (Labels::from_canonical(labels.into()).unwrap(), samples)
}

fn decode_sample(message: &[u8]) -> (i64, f64) {
    assert_eq!((message[0], message[9]), (0x09, 0x10));
    let value = f64::from_le_bytes(message[1..9].try_into().unwrap());
    let mut rest = &message[10..];
    let timestamp = take_uvarint(&mut rest).unwrap() as i64;
    assert!(rest.is_empty());
    (timestamp, value)
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).unwrap()
}

#[test]
fn what_is_encoded_can_be_walked_back() {
    let long = "x".repeat(300);
    let series = [
        (labels(&[("__name__", "up"), ("job", "a")]), vec![(1_700_000_000_000, 1.0)]),
        (labels(&[("__name__", "b"), ("l", &long)]), vec![(-5, f64::NAN), (0, 0.0)]),
    ];
    let mut request = RequestWriter::default();
    for (labels, samples) in &series {
        request.series(labels, samples);
    }
    let back = decode(&compress(&request).unwrap());
    assert_eq!(back.len(), 2);
    for ((labels, samples), (back_labels, back_samples)) in series.iter().zip(&back) {
        assert_eq!(labels, back_labels);
        let bits =
            |s: &[(i64, f64)]| -> Vec<_> { s.iter().map(|(t, v)| (*t, v.to_bits())).collect() };
        assert_eq!(bits(samples), bits(back_samples));
    }
}
