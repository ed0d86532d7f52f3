//! The test data of Prometheus and OpenMetrics is imported.
//!
//! `PROMETHEUS_TESTDATA_DIR` has it in the folders `openmetrics`, `promtool`, `textparse` and
//! `tsdb`.

use std::path::Path;

use proto::openmetrics::{LineError, Parser, TimeOptions};
use tests::bucket::blocks;
use tests::{parts, promtool};

use super::import;

const DATA: &str = "PROMETHEUS_TESTDATA_DIR";

fn parse(path: &Path) -> Result<(), LineError> {
    let mut parser =
        Parser::new(TimeOptions { unit: None, default_ms: Some(0), latest_ms: i64::MAX });
    let bytes = std::fs::read(path).expect("test data");
    bytes.split_inclusive(|byte| *byte == b'\n').try_for_each(|line| {
        parser.line(line)?.map_or(Ok(()), |found| found.series.labels().map(drop))
    })
}

#[test]
fn all_that_the_specification_allows_is_read() {
    let Some(data) = parts::data(DATA) else { return };
    let mut read = 0;
    for case in std::fs::read_dir(data.join("openmetrics")).unwrap() {
        let case = case.unwrap().path();
        let json = std::fs::read(case.join("test.json")).unwrap();
        let is_valid =
            serde_json::from_slice::<serde_json::Value>(&json).unwrap()["shouldParse"] == true;
        match parse(&case.join("metrics")) {
            Ok(()) => read += usize::from(is_valid),
            // One of its timestamps does not fit 64 bits.
            Err(LineError::MixedUnits(..)) if case.ends_with("timestamps") => {}
            Err(error) => assert!(!is_valid, "{}: {error}", case.display()),
        }
    }
    assert_eq!(read, 43);
    for file in std::fs::read_dir(data.join("textparse")).unwrap() {
        assert_eq!(parse(&file.unwrap().path()), Ok(()));
    }
}

#[test]
fn promtool_dumps_the_imported_blocks_as_the_files_that_they_were_made_of() {
    let Some(data) = parts::data(DATA) else { return };
    let Some(promtool) = parts::program("promtool3") else { return };
    for (name, unit, dump) in [
        ("dump-openmetrics-roundtrip-test.prom", "s", "dump-openmetrics"),
        ("dump-test-1.prom", "ms", "dump"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let file = data.join("promtool").join(name);
        import(folder.path(), &file, &["--tenant=a", "--timestamp-unit", unit]).unwrap();
        let bucket = folder.path().join("bucket");
        std::fs::create_dir(bucket.join("wal")).unwrap();
        let dumped = promtool::tsdb(&promtool, &[dump, bucket.to_str().unwrap()]);
        assert_eq!(dumped, std::fs::read_to_string(file).unwrap());
    }
}

#[test]
fn a_block_of_the_first_format_is_imported_and_a_broken_one_refused() {
    let Some(data) = parts::data(DATA) else { return };
    let folder = tempfile::tempdir().unwrap();
    import(folder.path(), &data.join("tsdb/index_format_v1"), &["--tenant=a"]).unwrap();
    let broken = data.join("tsdb/repair_index_version");
    let said = import(folder.path(), &broken, &["--tenant=a"]).unwrap_err();
    assert!(said.contains("1 blocks were refused"), "{said}");
    let found = blocks(&folder.path().join("bucket"));
    assert_eq!(found.iter().map(|block| block.samples()).collect::<Vec<_>>(), [102]);
}
