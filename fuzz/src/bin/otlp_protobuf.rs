//! OTLP in protobuf, plain or with gzip.

#![no_main]

use proto::wire::{put_bytes_field, put_double_field, put_varint_field};

/// The settings, and gzip of nothing.
const GZIP: &[u8] = b"@\x1f\x8b\x08\0\0\0\0\0\0\x03\x03\0\0\0\0\0\0\0\0\0";

fn message(number: u64, fields: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::new();
    put_bytes_field(&mut out, number, &fields.concat());
    out
}

fn varint(number: u64, value: u64) -> Vec<u8> {
    let mut out = Vec::new();
    put_varint_field(&mut out, number, value);
    out
}

fn fixed(number: u64, bits: u64) -> Vec<u8> {
    let mut out = Vec::new();
    put_double_field(&mut out, number, f64::from_bits(bits));
    out
}

/// A text, and a list with a number and a map.
fn attributes(number: u64) -> Vec<u8> {
    let text = [message(1, &[b"service.name"]), message(2, &[&message(1, &[b"a"])])].concat();
    let map = message(6, &[&message(1, &[&text])]);
    let list = message(5, &[&message(1, &[&varint(3, 7)]), &message(1, &[&map])]);
    [message(number, &[&text]), message(number, &[&message(1, &[b"k"]), &message(2, &[&list])])]
        .concat()
}

/// The field of each kind of metric, and its point.
fn points() -> [(u64, Vec<u8>); 5] {
    let half = 0.5_f64.to_bits();
    let exemplar = [fixed(2, 5_000_000), fixed(3, half), message(4, &[b"12345678"])].concat();
    let totals = [fixed(4, 3), fixed(5, half)].concat();
    let counts = message(6, &[&1_u64.to_le_bytes(), &2_u64.to_le_bytes()]);
    let bounds = message(7, &[&half.to_le_bytes()]);
    let buckets = message(8, &[&varint(1, 3), &message(2, &[&[1, 0, 2]])]);
    let quantile = message(6, &[&fixed(1, half), &fixed(2, half)]);
    [
        (5, [fixed(4, half), attributes(7)].concat()),
        (7, [fixed(6, 3), message(5, &[&exemplar]), attributes(7)].concat()),
        (9, [totals.clone(), counts, bounds, message(8, &[&exemplar]), attributes(9)].concat()),
        (10, [totals.clone(), varint(6, 18), buckets, attributes(1)].concat()),
        (11, [totals, quantile].concat()),
    ]
}

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = vec![GZIP.to_vec()];
    for (kind, fields) in points() {
        let point = message(1, &[&fixed(2, 1_000_000), &fixed(3, 9_000_000), &fields]);
        for temporality in [1, 2] {
            let data = message(kind, &[&point, &point, &varint(2, temporality), &varint(3, 1)]);
            let metric = message(2, &[&message(1, &[b"a.b"]), &message(3, &[b"By/s"]), &data]);
            let scope = message(2, &[&message(1, &[&message(1, &[b"s"])]), &metric]);
            let resource = message(1, &[&message(1, &[&attributes(1)]), &scope]);
            seeds.push([b"@", &resource[..]].concat());
        }
    }
    seeds
}

libfuzzer_sys::fuzz_target!(init: fuzz::seed(seeds()), |bytes: &[u8]| {
    fuzz::check_otlp(bytes, otlp::Encoding::Protobuf);
});
