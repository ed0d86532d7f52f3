//! The lines of a text for `granary import`.

#![no_main]

use proto::openmetrics::{Parser, TimeOptions};

const LATEST_MS: i64 = 1_800_000_000_000;
const SEEDS: [&str; 3] = [
    "# TYPE a histogram\na_bucket{le=\"1e-5\"} 1 1700000000.5 # {id=\"4\"} 0.5\n# EOF\n",
    "\u{feff}# TYPE b summary\r\n{\"b.ä\",\"quantile\"=\"0.5\",c=\"\\\"\\n\\\\\",} NaN 1700000000000\r\n",
    "up +Inf\nup{} -1e3 17",
];

libfuzzer_sys::fuzz_target!(init: fuzz::seed(SEEDS), |bytes: &[u8]| {
    let options = TimeOptions { unit: None, default_ms: Some(0), latest_ms: LATEST_MS };
    let mut parser = Parser::new(options);
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        let Ok(Some(found)) = parser.line(line) else { continue };
        assert!(found.sample.timestamp_ms <= LATEST_MS);
        found.series.labels().iter().for_each(fuzz::check_labels);
    }
});
