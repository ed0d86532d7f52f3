//! A chunk of a packed block. The samples of a valid one must also survive being encoded again.

#![no_main]

// The whole crate `storage` would take minutes to build.
#[path = "../../../storage/src/chunk/decimal/codec.rs"]
mod codec;
#[path = "../../../storage/src/chunk/decimal/column.rs"]
mod column;

fn chunk(step: f64) -> Vec<u8> {
    let times = Vec::from_iter((0..200).map(|at| at * 15_000 + i64::from(at % 37 == 0) * at));
    let mut values = Vec::from_iter((0..200).map(|at| f64::from(at * 9 + at % 7) * step));
    values[150] = f64::NAN;
    codec::encode(&times, &values)
}

fn decode(bytes: &[u8]) -> Option<(Vec<i64>, Vec<f64>)> {
    let count = usize::from(u16::from_be_bytes(*bytes.first_chunk()?));
    let count = Some(count).filter(|count| (1..=column::NUMBERS_MAX).contains(count))?;
    let mut times = vec![0; count];
    let mut values = vec![0.0; count];
    codec::decode(bytes, &mut times, &mut values).map(|()| (times, values))
}

libfuzzer_sys::fuzz_target!(init: fuzz::seed([0.0, 1.0, 0.01, 1e-30].map(chunk)), |bytes: &[u8]| {
    if let Some((times, values)) = decode(bytes) {
        let again = decode(&codec::encode(&times, &values)).expect("a valid chunk");
        assert_eq!(again.0, times);
        assert!(again.1.into_iter().map(f64::to_bits).eq(values.into_iter().map(f64::to_bits)));
    }
});
