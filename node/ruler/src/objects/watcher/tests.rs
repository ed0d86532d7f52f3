//! A scripted API server, whose responses are cut and damaged at random.

use std::collections::VecDeque;

use async_trait::async_trait;
use bytes::Bytes;
use env::KubernetesBody;
use futures::{StreamExt, stream};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::super::object::tests::{manifest, read};
use super::*;

/// Sends these bodies in pieces, and then fails.
struct Script {
    bodies: Mutex<VecDeque<Vec<u8>>>,
    piece_bytes: usize,
    paths: Mutex<Vec<String>>,
}

#[async_trait]
impl Kubernetes for Script {
    async fn get(&self, path: &str) -> Result<KubernetesBody, String> {
        self.paths.lock().push(path.to_owned());
        let body = self.bodies.lock().pop_front().ok_or("it is down")?;
        let pieces = body.chunks(self.piece_bytes).map(|it| Ok(Bytes::copy_from_slice(it)));
        Ok(stream::iter(Vec::from_iter(pieces)).boxed())
    }

    async fn post(&self, _: &str, _: String) -> Result<(), String> {
        Ok(())
    }
}

fn object(name: &str) -> Value {
    manifest("a", name, json!([{"name": "g", "rules": [{"record": "r", "expr": "up"}]}]))
}

fn page(names: &[&str], next: &str) -> Vec<u8> {
    let items = Vec::from_iter(names.iter().map(|name| object(name)));
    let page = json!({"metadata": {"resourceVersion": "7", "continue": next}, "items": items});
    page.to_string().into_bytes()
}

fn events(events: &[(&str, Value)]) -> Vec<u8> {
    let lines =
        events.iter().map(|(kind, it)| format!("{}\n", json!({"type": kind, "object": it})));
    lines.collect::<String>().into_bytes()
}

/// The names of the objects after two minutes, and the requests.
fn play(bodies: Vec<Vec<u8>>, piece_bytes: usize) -> (Option<String>, Vec<String>) {
    let script = Script { bodies: Mutex::new(bodies.into()), piece_bytes, paths: Mutex::default() };
    let config = RuleObjectsConfig { selector: "a in (b)".to_owned(), ..Default::default() };
    let watched = Mutex::default();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    let following = async { timeout(2 * WATCH_TIME, follow(&script, &config, &watched)).await };
    runtime.block_on(following).unwrap_err();
    let watched = watched.into_inner();
    assert!(watched.failure.is_some());
    let names = watched.objects.map(|all| all.keys().map(|id| id.name.as_str()).collect());
    (names, script.paths.into_inner())
}

#[test]
fn a_watch_goes_on_from_the_last_version_and_an_expired_one_lists_again() {
    let bookmark = json!({"metadata": {"resourceVersion": "9"}});
    let bodies = vec![
        page(&["x"], "more"),
        page(&["y"], ""),
        events(&[("DELETED", object("x")), ("BOOKMARK", bookmark)]),
        events(&[("ERROR", json!({"code": 410, "message": "too old"}))]),
        page(&["y", "z"], ""),
    ];
    let (names, paths) = play(bodies, 100);
    assert_eq!(names.as_deref(), Some("yz"));
    let expected = ["continue=&", "continue=more", "Version=7", "Version=9", "continue=&"];
    for (path, expected) in paths.iter().zip(expected) {
        assert!(path.contains(expected) && path.ends_with("Selector=a+in+%28b%29"), "{path}");
    }
}

#[test]
fn a_page_that_is_too_large_is_requested_with_fewer_objects() {
    let (names, paths) = play(vec![vec![b' '; RESPONSE_BYTES_MAX + 1], page(&["x"], "")], 1 << 20);
    assert_eq!(names.as_deref(), Some("x"));
    assert!(paths[1].contains("limit=62&"), "{paths:?}");
}

#[test]
fn a_document_that_is_no_list_removes_nothing() {
    for other in ["{}", r#"{"metadata": {"resourceVersion": "8"}}"#, "<html>", ""] {
        let (names, _) = play(vec![page(&["x"], ""), b"?\n".to_vec(), other.into()], 100);
        assert_eq!(names.as_deref(), Some("x"), "{other}");
    }
}

#[tokio::test]
async fn flags_that_choose_nothing_remove_no_group_but_a_deletion_does() {
    let mut watched = Watched::default();
    watched.change(|_| {});
    assert!(watched.is_credible(false) && watched.failure().is_none());
    assert!(!watched.is_credible(true) && watched.failure().is_some());
    watched.change(|all| all.extend([read(object("x"))]));
    watched.change(Objects::clear);
    assert!(watched.is_credible(true) && watched.failure().is_none());
}

proptest! {
    #[test]
    fn a_list_that_is_cut_short_does_not_count(piece_bytes in 1..500_usize, kept in 0.0..1.0_f64) {
        let mut second = page(&["y", "z"], "");
        second.truncate((second.len() as f64 * kept) as usize);
        prop_assert_eq!(play(vec![page(&["x"], "more"), second], piece_bytes).0, None);
    }

    #[test]
    fn only_whole_events_count(piece_bytes in 1..500_usize, kept in 0.0..1.2_f64) {
        let mut watch = events(&[("ADDED", object("y")), ("DELETED", object("x"))]);
        watch.truncate((watch.len() as f64 * kept) as usize);
        let whole = watch.iter().filter(|byte| **byte == b'\n').count();
        let (names, _) = play(vec![page(&["x"], ""), watch], piece_bytes);
        prop_assert_eq!(names.as_deref(), Some(["x", "xy", "y"][whole]));
    }
}
