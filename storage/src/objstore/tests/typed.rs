//! Texts stay as they were typed, and data below a misread prefix stays in use.

use futures::TryStreamExt;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::bucket::{belongs_to, owners, take_over};

fn with(secret: &str, prefix: &str) -> String {
    format!(
        "type: s3\nconfig:\n  bucket: b\n  endpoint: e\n  access_key: k\n  secret_key: {secret}\n\
         prefix: {prefix}\n"
    )
}

fn secret_and_prefix(yaml: &str) -> [String; 2] {
    let config = ObjstoreConfig::parse(yaml).unwrap();
    let Provider::S3(s3) = config.provider else { panic!("{yaml}") };
    [s3.secret_key.reveal().to_owned(), config.prefix]
}

#[test]
fn texts_stay_as_typed_however_the_file_was_saved() {
    for text in ["01", "2024.10", "no", "00112233", "1234e567", "0x1F", "1_000", ".inf", "True"] {
        let yaml = with(text, text);
        for saved in [
            format!("\u{feff}{}", yaml.replace('\n', "\r\n")),
            format!("---\n{yaml}---\n"),
            format!("# bucket\n{yaml}...\n"),
            with(&format!("&a {text}"), "*a # the same"),
            yaml.replace("  bucket: b", "  <<: {bucket: b, secret_key: other}"),
            yaml,
        ] {
            assert_eq!(secret_and_prefix(&saved), [text, text], "{saved}");
        }
    }
    assert_eq!(secret_and_prefix(&with("'null'", "null")), ["null", ""]);
    assert_eq!(secret_and_prefix(&with("!!binary YWJj", "!!str 01")), ["abc", "01"]);
}

#[test]
fn errors_name_the_place_and_no_secret() {
    let laughs: String =
        (1..9).map(|n| format!("k{n}: &k{n} [{}]\n", format!("*k{},", n - 1).repeat(9))).collect();
    for (yaml, expected) in [
        (with("hush\n   region: x", "p"), "line 7, column 10"),
        (with("\"hush", "p"), "line "),
        (with("@hush", "p"), "line 6, column 15"),
        (with("*hush", "p"), "line 6, column 15"),
        (with("hush\n  secret_key: hush", "p"), "line 7: the key of line 6 is repeated"),
        (with("[hush]", "p"), "line 6: the key config.secret_key is no text"),
        (with("{{ hush }}", "p"), "line 6: a key is no text"),
        ("type: S3\nconfig: {bucket: b, endpoint: e, secret_key:hush}".to_owned(), "and a space"),
        ("type: S3\nconfig: {bucket: b, endpoint: e, secret_key: a,hush}".to_owned(), "line 2"),
        (format!("k0: &k0 hush\n{laughs}"), "aliases make more than"),
        ("[".repeat(100), "line 1"),
    ] {
        let message = message(&yaml);
        assert!(message.contains(expected), "{message}");
        assert!(!message.contains("hush") && !message.contains('@'), "{message}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]
    #[test]
    fn any_word_is_kept(text in "[0-9+.][0-9eExob_.+-]{0,12}") {
        prop_assert_eq!(secret_and_prefix(&with(&text, &text)), [text.clone(), text]);
    }

    #[test]
    fn no_error_shows_a_secret(before in "[ -~]{0,3}", after in "[ -9;-~\t\n]{0,3}") {
        if let Err(error) = ObjstoreConfig::parse(&with(&format!("{before}hush{after}"), "p")) {
            prop_assert!(!error.to_string().contains("hush"), "{}", error);
        }
    }
}

fn below(directory: &Path, prefix: &str) -> Bucket {
    let yaml = format!("type: FILESYSTEM\nconfig: {{directory: {directory:?}}}\nprefix: {prefix}");
    ObjstoreConfig::parse(&yaml).unwrap().open().unwrap()
}

#[tokio::test]
async fn a_misread_prefix_stays_in_use_only_for_the_cluster_that_has_data_there() {
    for (typed, misread, former_name) in
        [("01", "1.0", "1.0"), ("2024.10", "2024.1", "2024.1"), ("ü~1", "%C3%BC%7E1", "ü~1")]
    {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path();
        let quoted = format!("\"{misread}\"");
        take_over(below(directory, &quoted).store().as_ref(), "old").await.unwrap();
        assert!(directory.join(misread).join("granary/old/bucket.json").is_file());
        let tool = below(directory, typed);
        assert_eq!(owners(tool.store().as_ref()).await.unwrap(), ["old".to_owned()].into());

        let new = below(directory, typed);
        assert!(!belongs_to(new.store().as_ref(), "new").await.unwrap());
        take_over(new.store().as_ref(), "new").await.unwrap();
        assert!(directory.join(typed).join("granary/new/bucket.json").is_file());
        assert!(new.name().ends_with(&format!("below {typed}/")));

        let old = below(directory, typed);
        assert!(belongs_to(old.store().as_ref(), "old").await.unwrap());
        assert!(old.name().ends_with(&format!("below {former_name}/")));
        assert!(old.warning().unwrap().contains(&format!("Write prefix: {quoted}")));
    }
}

#[tokio::test]
async fn without_a_mark_only_blocks_of_nodes_keep_a_misread_prefix_in_use() {
    use crate::block::tests::{sample_series, spec};

    for is_of_nodes in [true, false] {
        let folder = tempfile::tempdir().unwrap();
        let misread = folder.path().join("1.0");
        std::fs::create_dir(&misread).unwrap();
        let files = Arc::new(journal::files::OsFiles);
        crate::block::write_block(files, &misread, spec(1), sample_series(1)).unwrap();
        if !is_of_nodes {
            let ulid = spec(1).ulid;
            let meta = format!(r#"{{"ulid":"{ulid}","minTime":0,"maxTime":1,"version":1}}"#);
            std::fs::write(misread.join(format!("{ulid}/meta.json")), meta).unwrap();
        }
        let blocks = crate::bucket::list_blocks(&below(folder.path(), "01")).await.unwrap();
        assert_eq!(blocks.len(), usize::from(is_of_nodes));
    }
}

#[tokio::test]
async fn odd_names_in_a_directory_are_skipped() {
    use std::os::unix::ffi::OsStrExt;

    let folder = tempfile::tempdir().unwrap();
    let names: [&[u8]; 7] = [b"a/1", b"b/1", b"b/2", b"b/2#1", b"b/\t", b"c\n/1", b"\xff"];
    for name in names {
        let path = folder.path().join("granary").join(std::ffi::OsStr::from_bytes(name));
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "x").unwrap();
    }
    // Nothing else of the bucket's folder is listed.
    std::fs::create_dir(folder.path().join("other")).unwrap();
    std::fs::write(folder.path().join("other/1"), "x").unwrap();
    let bucket = below(folder.path(), "");
    for (offset, expected) in
        [("", &["a/1", "b/1", "b/2"][..]), ("b", &["b/1", "b/2"]), ("b/1", &["b/2"])]
    {
        let listed = bucket.store().list_with_offset(None, &format!("granary/{offset}").into());
        let names = listed.map_ok(|object| object.location.as_ref().replace("granary/", ""));
        let mut names: Vec<String> = names.try_collect().await.unwrap();
        names.sort();
        assert_eq!(names, expected);
    }
}
