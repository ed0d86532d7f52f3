//! Encrypts what a client carries from one node to another, such as its session.

use std::io::BufReader;

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use flate2::Compression;
use flate2::bufread::DeflateDecoder;
use flate2::write::DeflateEncoder;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Fewest characters of a secret.
const SECRET_MIN: usize = 32;

/// A value that can be sealed. One kind never opens as another.
pub(super) trait Sealed: Serialize + DeserializeOwned {
    const KIND: &'static str;
}

/// The first key seals, and all of them open. So secrets can rotate.
pub(super) struct Sealer(Vec<LessSafeKey>);

impl Sealer {
    /// `secrets` has one in each line. Clusters with the same secret differ in `site`.
    pub(super) fn new(secrets: &str, site: &str) -> Result<Sealer, String> {
        let secrets = Vec::from_iter(secrets.lines().map(str::trim).filter(|it| !it.is_empty()));
        // A comment would be a secret that others can guess.
        let is_weak = |secret: &&str| secret.len() < SECRET_MIN || secret.contains([' ', '#']);
        if secrets.is_empty() || secrets.iter().any(is_weak) {
            return Err(format!(
                "each line of cookie_secret_file needs {SECRET_MIN} random characters or more: \
                 make it with `openssl rand -hex 32`"
            ));
        }
        let keys = secrets.iter().map(|secret| {
            let derived = Salt::new(HKDF_SHA256, b"granary session 1").extract(secret.as_bytes());
            let info = [site.as_bytes()];
            let key = derived.expand(&info, &CHACHA20_POLY1305).expect("a key is short enough");
            LessSafeKey::new(key.into())
        });
        Ok(Sealer(keys.collect()))
    }

    /// The text is safe in a cookie and in a header.
    pub(super) fn seal<T: Sealed>(&self, value: &T) -> String {
        let nonce: [u8; NONCE_LEN] = rand::random();
        // The names of groups have much in common.
        let mut packer = DeflateEncoder::new(Vec::new(), Compression::best());
        serde_json::to_writer(&mut packer, value).expect("texts and numbers can be written");
        let mut bytes = packer.finish().expect("a vector grows");
        self.0[0]
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(T::KIND),
                &mut bytes,
            )
            .expect("the value is small");
        BASE64_URL_SAFE_NO_PAD.encode([&nonce[..], &bytes].concat())
    }

    pub(super) fn open<T: Sealed>(&self, text: &str) -> Option<T> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk::<NONCE_LEN>()?;
        self.0.iter().find_map(|key| {
            let mut sealed = sealed.to_vec();
            let nonce = Nonce::assume_unique_for_key(*nonce);
            let packed = key.open_in_place(nonce, Aad::from(T::KIND), &mut sealed).ok()?;
            serde_json::from_reader(BufReader::new(DeflateDecoder::new(&*packed))).ok()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Sealed for u32 {
        const KIND: &'static str = "small";
    }

    impl Sealed for u64 {
        const KIND: &'static str = "large";
    }

    #[test]
    fn a_value_opens_only_unchanged_as_its_kind_with_its_secret_and_site() {
        let [old, new] = ["a", "b"].map(|letter| letter.repeat(SECRET_MIN));
        let sealer = Sealer::new(&old, "site").unwrap();
        let text = sealer.seal(&7_u32);
        let rotated = Sealer::new(&format!("{new}\r\n{old}\r\n"), "site").unwrap();
        assert_eq!(rotated.open(&text), Some(7_u32));
        assert_eq!(sealer.open::<u64>(&text), None);
        assert_eq!(Sealer::new(&new, "site").unwrap().open::<u32>(&text), None);
        assert_eq!(Sealer::new(&old, "other").unwrap().open::<u32>(&text), None);
        for at in 0..text.len() {
            let mut changed = text.clone();
            changed.replace_range(at..=at, if &text[at..=at] == "A" { "B" } else { "A" });
            assert_eq!(sealer.open::<u32>(&changed), None);
            assert_eq!(sealer.open::<u32>(&text[..at]), None);
        }
        assert!(Sealer::new(&format!("# {old}"), "site").is_err());
    }
}
