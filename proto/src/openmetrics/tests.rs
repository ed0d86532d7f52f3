//! Spellings that are read, and the causes that errors name.

use proptest::prelude::*;

use super::*;
use crate::Labels;

const OPTIONS: TimeOptions =
    TimeOptions { unit: None, default_ms: None, latest_ms: 1_800_000_000_000 };

fn read(bytes: &[u8], options: TimeOptions) -> Result<Vec<(Labels, Sample)>, LineError> {
    let mut parser = Parser::new(options);
    let mut samples = Vec::new();
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        if let Some(found) = parser.line(line)? {
            samples.push((found.series.labels()?, found.sample));
        }
    }
    Ok(samples)
}

/// The last sample, or the error.
fn last(text: &str, options: TimeOptions) -> String {
    match read(text.as_bytes(), options).map(|mut all| all.pop().unwrap()) {
        Ok((labels, sample)) => format!("{labels} {} {}", sample.value, sample.timestamp_ms),
        Err(error) => error.to_string(),
    }
}

#[test]
fn all_spellings_of_a_sample_mean_the_same() {
    for text in [
        "a.b{c=\"d\"} 1.5 1700000000.123\n# EOF\n",
        "\u{feff}a.b{c=\"d\"} 1.5 1700000000.123\r\n\r\n",
        "  a.b { c = \"d\" , e=\"\", }\t+15e-1\t1700000000123  ",
        "{\"a.b\",\"c\"=\"d\"} 1.5 1.7000000001239e9 # {id=\"#\"} 1 2",
        "{__name__=\"a.b\", c=\"d\"} 1.5 1700000000123000",
        "# EOF\n#any comment\na.b{c=\"d\"}1.5 1700000000123000000",
    ] {
        assert_eq!(last(text, OPTIONS), "a.b{c=\"d\"} 1.5 1700000000123", "{text}");
    }
    assert_eq!(last(r#"a{b="\\\n\"\z} #"} -Inf -1"#, OPTIONS), r#"a{b="\\\n\"\\z} #"} -inf -1000"#);
}

#[test]
fn options_say_what_the_file_does_not() {
    let in_ms = TimeOptions { unit: Some(TimeUnit::Milliseconds), ..OPTIONS };
    assert_eq!(last("a 1 1700000000000\na 2 60000\n", in_ms), "a{} 2 60000");
    assert_eq!(last("a 1", TimeOptions { default_ms: Some(7), ..OPTIONS }), "a{} 1 7");
}

#[test]
fn bounds_are_spelled_as_by_prometheus_3() {
    for (written, stored) in [
        ("1", "1.0"),
        ("-0", "0.0"),
        ("0.00010", "0.0001"),
        ("0.00001", "1e-05"),
        ("100000", "100000.0"),
        ("1500000", "1.5e+06"),
        ("inf", "+Inf"),
        ("big", "big"),
    ] {
        let text = format!("# TYPE a histogram\na{{le=\"{written}\",quantile=\"1\"}} 1 0");
        assert_eq!(last(&text, OPTIONS), format!("a{{le=\"{stored}\", quantile=\"1\"}} 1 0"));
    }
    let after_gauge = "# TYPE a histogram\n# TYPE b gauge\nb{le=\"1\"} 1 0";
    assert_eq!(last(after_gauge, OPTIONS), "b{le=\"1\"} 1 0");
}

#[test]
fn errors_name_the_cause() {
    for (text, cause) in [
        ("a 1", "no timestamp"),
        ("# HELP a\ra 1 2\r", "carriage return"),
        ("a", "expected a value such as 1.5, found the end"),
        ("a 1,5 1", "found \"1,5\""),
        ("a 1e999 1", "fits 64 bits"),
        ("a 1 2024-01-01", "expected a timestamp"),
        ("a 1 NaN", "expected a timestamp"),
        ("a 1 2 3", "expected the end of the line"),
        ("a,1,2", "a space or {"),
        ("1 2 3", "a metric name"),
        ("a{b=c} 1 2", "double quotes"),
        ("a{b} 1 2", "= after a label name"),
        ("a{b=\"c} 1 2", "closing quote"),
        ("a{b=\"c\" d=\"e\"} 1 2", ", or }"),
        ("a{b=\"c\",b=\"d\"} 1 2", "occurs twice"),
        ("{b=\"c\"} 1 2", "no metric name"),
        ("a{} {count:1, sum:2} 2", "native histograms"),
        ("a 1 1900000000", "in the future"),
        ("a 1 -1e30", "before the year 1"),
        ("a 1 1700000000\na 1 1700000000000\n", "looks like milliseconds, but the first"),
        ("a 1 1700000000\na 1 170000001", "cut off"),
    ] {
        let error = last(text, OPTIONS);
        assert!(error.contains(cause), "{text}: {error}");
    }
    assert_eq!(read(b"# HELP a \xe4\na{b=\"\xe4\"} 1 2", OPTIONS), Err(LineError::Utf8(6)));
    assert_eq!(read(&vec![b'#'; LINE_BYTES_MAX + 1], OPTIONS), Err(LineError::TooLong));
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

proptest! {
    #[test]
    fn written_samples_are_read_back(
        name in "(?s).{1,9}",
        pairs in prop::collection::btree_map("[a-z\"\\\\ ä=]{1,5}", "[a-z\"\\\\\n#},ä]{1,9}", 0..5),
        value in prop::num::f64::NORMAL | prop::num::f64::ZERO | prop::num::f64::INFINITE,
        timestamp_ms in 0..OPTIONS.latest_ms,
    ) {
        let labels: String = pairs.iter().map(|(n, v)| format!(",{}={}", quoted(n), quoted(v))).collect();
        let seconds = format!("{}.{:03}", timestamp_ms / 1000, timestamp_ms % 1000);
        let text = format!("{{{}{labels}}} {value:e} {seconds}\n", quoted(&name));
        let labels = Labels::from_pairs(pairs.into_iter().chain([("__name__".to_owned(), name)]));
        let expected = vec![(labels.unwrap(), Sample { timestamp_ms, value })];
        prop_assert_eq!(read(text.as_bytes(), OPTIONS), Ok(expected));
    }

    #[test]
    fn a_damaged_line_gives_an_error_or_a_valid_sample(
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let mut bytes = "# TYPE a histogram\nä{\"b\"=\"\\\"ö\",le=\"1\"} 1.5 17e8 # {} 1".as_bytes().to_vec();
        for (at, byte) in changes {
            *at.get_mut(&mut bytes) = byte;
        }
        for (labels, sample) in read(&bytes, OPTIONS).unwrap_or_default() {
            prop_assert!(sample.timestamp_ms <= OPTIONS.latest_ms);
            prop_assert_eq!(Labels::from_canonical(labels.to_bytes()), Ok(labels));
        }
    }
}
