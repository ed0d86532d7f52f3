//! Tests of the hashrings file.

use proptest::prelude::*;
use serde_json::json;

use super::*;

fn ring_of(text: &str, tenant: &str) -> String {
    parse(text).unwrap().routes.ring_of(tenant).unwrap_or(DEFAULT_HASHRING).to_owned()
}

#[test]
fn the_first_entry_that_names_a_tenant_wins_and_one_without_tenants_takes_the_rest() {
    let globs = r#"[{"hashring":"h0","tenants":["team-a"]},
        {"hashring":"h1","tenants":["team-*"],"tenant_matcher_type":"glob"},
        {"hashring":"h2","tenants":["team-b","c"],"tenant_matcher_type":""}]"#;
    let soft_first = r#"[{"hashring":"soft","tenants":[]},{"hashring":"h0","tenants":["a"]}]"#;
    for (text, tenant, ring) in [
        (globs, "team-a", "h0"),
        (globs, "team-b", "h1"),
        (globs, "c", "h2"),
        (globs, "d", "default"),
        (soft_first, "a", "h0"),
        (soft_first, "b", "soft"),
        (r#"[{"hashring":"emptied","tenants":null},{"hashring":"default"}]"#, "a", "default"),
        (r#"[{"endpoints":["127.0.0.1:10907",{"address":"b:1","az":"B"}]}]"#, "a", "default"),
        (r#"[{"hashring":"h0","tenants":["team-*"]}]"#, "team-a", "default"),
    ] {
        assert_eq!(ring_of(text, tenant), ring, "{tenant} in {text}");
    }
    assert!(parse(globs).unwrap().warnings[0].contains(r#""team-b" goes to "h1""#));
}

#[test]
fn only_routes_make_two_files_differ() {
    let checksum = |text: &str| parse(text).unwrap().routes.checksum;
    let plain = checksum(r#"[{"hashring":"h","tenants":["a","b"]}]"#);
    let more =
        r#"[{"hashring":"h","tenants":["b","a"],"endpoints":["x:1"],"algorithm":"ketama"}, {}]"#;
    assert_eq!(checksum(more), plain);
    assert_ne!(checksum(r#"[{"hashring":"h","tenants":["a"]}]"#), plain);
}

#[test]
fn errors_name_the_place_and_the_remedy() {
    let globs: Vec<String> = (0..=GLOBS_MAX).map(|number| format!("{number}*")).collect();
    let many = json!([{"hashring": "h", "tenants": globs, "tenant_matcher_type": "glob"}]);
    for (text, part) in [
        ("", "no JSON list"),
        ("- hashring: a", "no JSON list"),
        ("[]", "removes all routes"),
        ("[{\"hashring\":\"a\"},\n]", "line 2"),
        ("[{\u{201c}hashring\u{201d}:1}]", "curly quotes"),
        (r#"[{"hashring":"h","tenant":["a"]}]"#, "unknown field `tenant`"),
        (r#"[{"hashring":"h","tenants":"a"}]"#, "expected a sequence"),
        (r#"[{},{"tenants":["a"]}]"#, "entry 2: it has tenants, but no name"),
        (r#"[{"hashring":"h","tenants":["a,b"]}]"#, "has the character ','"),
        (r#"[{"hashring":"h","tenants":["a?"]}]"#, "tenant_matcher_type"),
        (r#"[{"hashring":"h","tenants":["a["],"tenant_matcher_type":"glob"}]"#, "is no glob"),
        (r#"[{"hashring":"h","tenant_matcher_type":"regex"}]"#, "not exact or glob"),
        (&many.to_string(), "more than 1000 globs"),
    ] {
        let error = parse(text).unwrap_err();
        assert!(error.contains(part), "{text}: {error}");
    }
}

#[test]
fn a_broken_file_keeps_the_routes_and_says_so() {
    let path = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&path, r#"[{"hashring":"h","tenants":["a"]}]"#).unwrap();
    let config = ReceiveConfig { hashrings_file: path.path().to_owned(), ..Default::default() };
    let file = HashringsFile::open(&config).unwrap();
    assert_eq!(file.reload(), Ok(false));
    std::fs::write(&path, "").unwrap();
    assert!(file.reload().is_err() && HashringsFile::open(&config).is_err());
    assert_eq!(file.routes().unwrap().ring_of("a"), Some("h"));
    assert!(file.problem(&ClusterState::default()).unwrap().contains("stay as they were"));
}

/// The same pattern as a regular expression, for the few terms that the test draws.
fn regex_of(glob: &str) -> proto::Matcher {
    let pattern = glob.replace('*', ".*").replace('?', ".");
    proto::Matcher::new("tenant", proto::MatchOp::Regex, &pattern).unwrap()
}

proptest! {
    #[test]
    fn a_tenant_goes_to_the_first_entry_that_matches(
        entries in prop::collection::vec(
            prop::collection::vec(r"(a|b|\*|\?|\[a-b\]|\[\^a\]){1,4}", 1..3), 1..5),
        tenant in "[abc]{1,4}",
    ) {
        let file = entries.iter().enumerate().map(|(number, globs)| {
            json!({"hashring": number.to_string(), "tenants": globs, "tenant_matcher_type": "glob"})
        });
        let text = serde_json::to_string(&file.collect::<Vec<_>>()).unwrap();
        let first = entries.iter().position(|all| all.iter().any(|g| regex_of(g).matches(&tenant)));
        let expected = first.map_or(DEFAULT_HASHRING.to_owned(), |number| number.to_string());
        prop_assert_eq!(ring_of(&text, &tenant), expected);
    }

    #[test]
    fn any_glob_is_refused_or_can_be_matched(glob in r"[ab*?\[\]^\\ä-]{1,8}", tenant in "[ab-]{1,4}") {
        let text = json!([{"hashring": "h", "tenants": [glob], "tenant_matcher_type": "glob"}]);
        match parse(&text.to_string()) {
            Ok(parsed) => prop_assert!(matches!(parsed.routes.ring_of(&tenant), None | Some("h"))),
            Err(error) => prop_assert!(error.starts_with("entry 1: "), "{}", error),
        }
    }
}
