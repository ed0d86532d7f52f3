//! The file, and the keys of an issuer that rotates them and goes down, in simulated time. The
//! black-box tests `users::issuers` have the table of tokens.

use std::sync::atomic::{AtomicUsize, Ordering};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use journal::files::memory::MemoryFiles;
use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::keyring::{PAUSE, REFRESH_EVERY};
use super::provider::{Fetched, TIMEOUT};
use super::*;
use crate::users::digest_of_token;

const RULES: &str =
    "audiences: [granary], rules: [{tenants_from: {claim: sub}, permissions: [write]}]";

fn parse(entries: &str) -> Result<Issuers, String> {
    file::issuers_of(config::yaml::document(&format!("[{entries}]"))?, Path::new("/none"))
}

fn key(number: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[number; 32]).expect("any seed will do")
}

fn token(key_number: u8) -> String {
    let claims =
        json!({"iss": "https://i", "aud": "granary", "sub": "a", "exp": 1000, "kubernetes.io": {}});
    let parts =
        [json!({"alg": "EdDSA"}), claims].map(|it| BASE64_URL_SAFE_NO_PAD.encode(it.to_string()));
    let message = parts.join(".");
    format!("{message}.{}", BASE64_URL_SAFE_NO_PAD.encode(key(key_number).sign(message.as_bytes())))
}

#[derive(Default)]
struct FakeIssuer {
    key: Mutex<u8>,
    is_down: Mutex<bool>,
    fetches: AtomicUsize,
}

impl FakeIssuer {
    async fn fetch(&self) -> Result<Fetched, String> {
        self.fetches.fetch_add(1, Ordering::Relaxed);
        let x = BASE64_URL_SAFE_NO_PAD.encode(key(*self.key.lock()).public_key());
        let is_down = *self.is_down.lock();
        // The key may change while the response is on its way.
        sleep(if is_down { TIMEOUT } else { Duration::from_secs(1) }).await;
        let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": x}]}).to_string();
        if is_down { Err("down".to_owned()) } else { Ok(Fetched { keys, endpoints: None }) }
    }
}

struct Node {
    issuers: Arc<Issuers>,
    _fetching: JoinSet<()>,
}

impl Node {
    fn start(issuer: &Arc<FakeIssuer>, disk: &Arc<MemoryFiles>) -> Node {
        let issuers = parse(&format!("{{name: i, issuer: 'https://i', {RULES}}}")).expect("valid");
        let keyring = issuers.all[0].keyring.clone();
        let path = "/issuers/i.json".into();
        let file = KeyFile { files: disk.clone(), blocking: Blocking::inline(), path };
        let issuer = issuer.clone();
        let mut fetching = JoinSet::new();
        fetching.spawn(async move { keyring.keep_current("i", file, || issuer.fetch()).await });
        Node { issuers: Arc::new(issuers), _fetching: fetching }
    }

    async fn check(&self, key: u8) -> Result<(), TokenError> {
        let token = token(key);
        let user = self.issuers.identify(&token, digest_of_token(&token), 0).await?;
        assert_eq!(user.expect("it is a JWT").name, "i:a");
        Ok(())
    }
}

#[derive(Clone, Debug)]
enum Event {
    Rotate,
    GoDown,
    ComeBack,
    Restart,
    Wait(u64),
    /// A token with the issuer's current key.
    Genuine,
    Forged,
}

fn any_event() -> impl Strategy<Value = Event> {
    use Event::*;
    let plain =
        prop::sample::select(vec![Rotate, GoDown, ComeBack, Restart, Genuine, Genuine, Forged]);
    prop_oneof![4 => plain, 1 => (0..7000_u64).prop_map(Wait), 1 => (0..700_000_u64).prop_map(Wait)]
}

async fn play(events: Vec<Event>) {
    let issuer = Arc::new(FakeIssuer::default());
    let disk = Arc::new(MemoryFiles::default());
    let began = Instant::now();
    let mut node = Node::start(&issuer, &disk);
    let mut starts = 1;
    let mut was_accepted = false;
    for event in events {
        let key = *issuer.key.lock();
        match event {
            Event::Rotate => {
                *issuer.key.lock() += 1;
                was_accepted = false;
            }
            Event::GoDown => *issuer.is_down.lock() = true,
            Event::ComeBack => *issuer.is_down.lock() = false,
            Event::Restart => {
                // Lets the last keys reach the disk.
                sleep(Duration::from_millis(1)).await;
                node = Node::start(&issuer, &disk);
                starts += 1;
            }
            Event::Wait(ms) => sleep(Duration::from_millis(ms)).await,
            Event::Genuine => match node.check(key).await {
                Ok(()) => was_accepted = true,
                Err(TokenError::Unavailable(_)) => assert!(!was_accepted, "a known key is lost"),
                Err(error) => panic!("a genuine token is refused: {error}"),
            },
            Event::Forged => assert!(node.check(u8::MAX).await.is_err()),
        }
    }
    let fetches_max = starts + began.elapsed().div_duration_f64(PAUSE) as usize;
    assert!(issuer.fetches.load(Ordering::Relaxed) <= fetches_max);
    *issuer.is_down.lock() = false;
    sleep(REFRESH_EVERY + PAUSE + TIMEOUT).await;
    let key = *issuer.key.lock();
    if let Some(withdrawn) = key.checked_sub(1) {
        assert!(matches!(node.check(withdrawn).await, Err(TokenError::Outdated(_))));
    }
    assert!(node.check(key).await.is_ok());
}

proptest! {
    #[test]
    fn a_genuine_token_is_never_invalid_whatever_its_issuer_does(
        events in vec(any_event(), 1..30),
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().expect("a runtime").block_on(play(events));
    }

    #[test]
    fn no_changed_token_is_accepted(
        at in any::<prop::sample::Index>(),
        new in "[A-Za-z0-9._=-]{0,2}",
    ) {
        let x = BASE64_URL_SAFE_NO_PAD.encode(key(0).public_key());
        let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": x}]}).to_string();
        let keys = KeySet::parse(&keys).expect("valid");
        let mut changed = token(0);
        let at = at.index(changed.len());
        changed.replace_range(at..=at, &new);
        let read = Unverified::parse(&changed);
        let is_signed = read.is_ok_and(|it| keys.has_signed(it.text, &it.header));
        prop_assert_eq!(is_signed, changed == token(0));
    }
}

#[tokio::test(start_paused = true)]
async fn local_pods_are_accepted_whatever_a_cluster_with_the_same_issuer_does() {
    for (audience, is_down) in [("granary", false), ("granary", true), ("edge", false)] {
        let of_edge = RULES.replace("granary", audience);
        let issuers = parse(&format!(
            "{{name: edge, issuer: 'https://i', {of_edge}}}, {{name: i, kubernetes: true, {RULES}}}"
        ));
        let issuers = Arc::new(issuers.unwrap());
        let edge = FakeIssuer { key: 9.into(), is_down: is_down.into(), ..FakeIssuer::default() };
        let local = Arc::new(FakeIssuer::default());
        let mut fetching = JoinSet::new();
        for (issuer, fake) in issuers.all.iter().zip([Arc::new(edge), local.clone()]) {
            let keyring = issuer.keyring.clone();
            let files = Arc::new(MemoryFiles::default());
            let file = KeyFile { files, blocking: Blocking::inline(), path: "/i/i.json".into() };
            fetching.spawn(async move { keyring.keep_current("i", file, || fake.fetch()).await });
        }
        let node = Node { issuers, _fetching: fetching };
        for key in 0..2 {
            *local.key.lock() = key;
            node.check(key).await.unwrap();
        }
        match node.check(7).await {
            Err(TokenError::Unavailable(_)) => assert!(is_down),
            found => assert!(!is_down && matches!(found, Err(TokenError::Outdated(_)))),
        }
    }
}

#[test]
fn a_wrong_issuer_is_refused_with_its_name_and_the_remedy() {
    let login = "login: {external_url: 'https://g', client_id: g, cookie_secret_file: s}";
    for (entries, error) in [
        (format!("{{issuer: 'https://i', {RULES}}}"), "issuer 1 needs a name"),
        (format!("{{name: 'a:b', issuer: 'https://i', {RULES}}}"), "the name of issuer 1"),
        (format!("{{name: i, {RULES}}}"), "issuer i: it needs issuer"),
        (format!("{{name: i, issuer: sso.example, {RULES}}}"), "no address such as"),
        (format!("{{name: i, issuer: 'https://u:p@i', {RULES}}}"), "has credentials"),
        (format!("{{name: i, kubernetes: true, refused_users: ['*@a'], {RULES}}}"), "each name"),
        ("{name: i, issuer: 'https://i'}".to_owned(), "it needs audiences"),
        ("{name: i, issuer: 'https://i', audiences: [g]}".to_owned(), "it needs rules"),
        (format!("{{name: i, issuer: x, keys_file: k, {RULES}}}"), "keys_file /none/k"),
        (format!("{{name: i, kubernetes: true, {login}, {RULES}}}"), "exclude each other"),
        (
            format!("{{name: i, issuer: 'https://i', {login}, {RULES}}}"),
            "cookie_secret_file /none/s",
        ),
        (
            format!(
                "{{name: i, kubernetes: true, {RULES}}}, {{name: k, kubernetes: true, {RULES}}}"
            ),
            "the same",
        ),
    ] {
        let found = parse(&entries).unwrap_err();
        assert!(found.contains(error), "{entries}: {found}");
    }
}
