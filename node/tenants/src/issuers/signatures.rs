//! The public keys of an issuer, and the check of a token's signature.

use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Header, Validation};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::pki_types::pem::PemObject;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use x509_cert::der::Decode;
use x509_cert::der::asn1::UintRef;
use x509_cert::spki::{ObjectIdentifier, SubjectPublicKeyInfoRef};

/// Most keys of an issuer. A token without a key ID is checked against all of them.
const KEYS_MAX: usize = 100;
pub(super) const ALGORITHMS: &str =
    "RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 and EdDSA";
const SUPPORTED: &str =
    "supported keys are RSA with 2048 bits or more, ECDSA with P-256 or P-384, and Ed25519";
const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const ED25519: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");
const ECDSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
const P256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7");
const P384: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.132.0.34");

#[derive(Debug)]
struct Key {
    id: Option<String>,
    /// The only algorithm that may use it.
    algorithm: Option<Algorithm>,
    public: DecodingKey,
}

impl Key {
    fn bytes(&self) -> &[u8] {
        match self.public.kind() {
            DecodingKeyKind::RsaModulusExponent { n, .. } => n,
            DecodingKeyKind::SecretOrDer(bytes) => bytes,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct KeySet(Vec<Key>);

impl KeySet {
    /// Reads a JSON Web Key Set, or public keys in PEM.
    pub(super) fn parse(text: &str) -> Result<KeySet, String> {
        let text = text.trim_start_matches('\u{feff}');
        let is_json = text.trim_start().starts_with('{');
        let keys = if is_json { of_jwks(text)? } else { of_pem(text)? };
        match keys.len() {
            0 => Err(format!(
                "it has no signing key, as JWKS or as PEM with BEGIN PUBLIC KEY; {SUPPORTED}"
            )),
            1..=KEYS_MAX => Ok(KeySet(keys)),
            count => Err(format!("it has {count} keys; at most {KEYS_MAX} are allowed")),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn shares_key_with(&self, other: &KeySet) -> bool {
        self.0.iter().any(|own| other.0.iter().any(|other| own.bytes() == other.bytes()))
    }

    /// Whether one of the keys has signed a token with this header.
    pub(super) fn has_signed(&self, token: &str, header: &Header) -> bool {
        // The caller checks the claims, as the library would read the system's clock.
        let mut only_signature = Validation::new(header.alg);
        only_signature.required_spec_claims.clear();
        only_signature.validate_exp = false;
        only_signature.validate_aud = false;
        let mut keys = self.0.iter().filter(|key| {
            key.public.family() == header.alg.family()
                && key.algorithm.is_none_or(|algorithm| algorithm == header.alg)
                && key.id.as_ref().zip(header.kid.as_ref()).is_none_or(|(own, named)| own == named)
        });
        keys.any(|key| {
            jsonwebtoken::decode::<IgnoredAny>(token, &key.public, &only_signature).is_ok()
        })
    }
}

/// Skips keys for encryption and of unknown kinds, which providers publish in the same set.
fn of_jwks(text: &str) -> Result<Vec<Key>, String> {
    #[derive(Deserialize)]
    struct Set {
        keys: Vec<Value>,
    }
    let set: Set = serde_json::from_str(text).map_err(|error| format!("it is no JWKS: {error}"))?;
    let keys = set.keys.into_iter().filter_map(|mut json| {
        // Some providers write empty fields, and base64 that is not for URLs.
        json.as_object_mut()?.retain(|_, value| *value != "");
        for name in ["n", "e", "x", "y"] {
            if let Some(Value::String(text)) = json.get_mut(name) {
                *text = text.trim_end_matches('=').replace('+', "-").replace('/', "_");
            }
        }
        let named = json["alg"].as_str().unwrap_or_default();
        if ["RSA-OAEP", "RSA1_5", "ECDH"].iter().any(|start| named.starts_with(start)) {
            return None;
        }
        // Some providers have names of their own.
        let algorithm = named.parse().ok();
        let jwk: Jwk = serde_json::from_value(json).ok()?;
        let mut public = DecodingKey::from_jwk(&jwk).ok()?;
        if let DecodingKeyKind::RsaModulusExponent { n, e } = public.kind() {
            // Some providers write a sign byte.
            let n = Some(n.strip_prefix(&[0]).unwrap_or(n)).filter(|n| n.len() * 8 >= 2048)?;
            public = DecodingKey::from_rsa_raw_components(n, e);
        }
        let is_usable = public.family() != AlgorithmFamily::Hmac
            && jwk.common.public_key_use.is_none_or(|usage| usage == PublicKeyUse::Signature);
        is_usable.then_some(Key { id: jwk.common.key_id, algorithm, public })
    });
    Ok(keys.collect())
}

fn of_pem(text: &str) -> Result<Vec<Key>, String> {
    if text.matches("-----BEGIN ").count() > text.matches("-----BEGIN PUBLIC KEY").count() {
        return Err(
            "it has other PEM than BEGIN PUBLIC KEY: `openssl x509 -pubkey -noout` prints \
                    the key of a certificate"
                .to_owned(),
        );
    }
    let keys = SubjectPublicKeyInfoDer::pem_slice_iter(text.as_bytes()).map(|der| {
        let der = der.map_err(|_| "its PEM is damaged, or has lost its line breaks")?;
        let public =
            of_der(&der).ok_or_else(|| format!("a key is of another kind; {SUPPORTED}"))?;
        Ok(Key { id: None, algorithm: None, public })
    });
    keys.collect()
}

fn of_der(der: &[u8]) -> Option<DecodingKey> {
    let info = SubjectPublicKeyInfoRef::from_der(der).ok()?;
    let key = info.subject_public_key.as_bytes()?;
    match info.algorithm.oids().ok()? {
        (ED25519, None) => Some(DecodingKey::from_ed_der(key)),
        // The standard for tokens has only uncompressed points.
        (ECDSA, Some(P256 | P384)) if key.starts_with(&[4]) => Some(DecodingKey::from_ec_der(key)),
        (RSA, None) => {
            let modulus = *Vec::<UintRef<'_>>::from_der(key).ok()?.first()?;
            (modulus.as_bytes().len() * 8 >= 2048).then(|| DecodingKey::from_rsa_der(key))
        }
        _ => None,
    }
}
