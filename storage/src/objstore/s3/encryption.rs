//! `sse_config`: the store encrypts the objects.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use object_store::HeaderValue;
use object_store::aws::AmazonS3Builder;

use super::read_named;
use crate::StorageError;
use crate::objstore::invalid;
use crate::objstore::keys::Section;

/// Length of a key for AES-256.
const KEY_BYTES: usize = 32;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) enum Encryption {
    /// The settings of the bucket decide.
    #[default]
    Unset,
    /// SSE-S3.
    StoreKey,
    Kms {
        key_id: String,
        context: BTreeMap<String, String>,
    },
    /// SSE-C.
    OwnKey {
        file: String,
    },
}

impl Encryption {
    pub(super) fn parse(
        mut keys: Section<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<Encryption, StorageError> {
        let (encryption, unused): (_, &[&str]) = match keys.text("type")?.as_str() {
            "" => (Encryption::Unset, &["kms_key_id", "kms_encryption_context", "encryption_key"]),
            "SSE-S3" => {
                (Encryption::StoreKey, &["kms_key_id", "kms_encryption_context", "encryption_key"])
            }
            "SSE-KMS" => {
                keys.required("kms_key_id")?;
                let key_id = keys.line("kms_key_id")?;
                let context = keys.texts("kms_encryption_context")?;
                (Encryption::Kms { key_id, context }, &["encryption_key"])
            }
            "SSE-C" => {
                let file = keys.required("encryption_key")?;
                (Encryption::OwnKey { file }, &["kms_key_id", "kms_encryption_context"])
            }
            _ => return Err(keys.fault("type", "is none of SSE-S3, SSE-KMS and SSE-C")),
        };
        unused.iter().for_each(|key| keys.ignore(key, warnings));
        keys.finish()?;
        Ok(encryption)
    }

    pub(super) fn add_to(&self, builder: AmazonS3Builder) -> Result<AmazonS3Builder, StorageError> {
        Ok(match self {
            Encryption::Unset => builder,
            Encryption::StoreKey => {
                let key = "aws_server_side_encryption".parse().expect("object_store has this key");
                builder.with_config(key, "AES256")
            }
            Encryption::Kms { key_id, .. } => builder.with_sse_kms_encryption(key_id),
            Encryption::OwnKey { file } => {
                builder.with_ssec_encryption(BASE64_STANDARD.encode(read_key(file)?))
            }
        })
    }

    /// The header with the context, which object_store does not send.
    pub(super) fn kms_context(&self) -> Option<HeaderValue> {
        let Encryption::Kms { context, .. } = self else { return None };
        let json = serde_json::to_string(context).ok().filter(|_| !context.is_empty())?;
        HeaderValue::from_str(&BASE64_STANDARD.encode(json)).ok()
    }
}

fn read_key(file: &str) -> Result<Vec<u8>, StorageError> {
    const KEY: &str = "config.sse_config.encryption_key";
    // The message must not show the name: it may be the key itself.
    if !std::path::Path::new(file).exists() {
        return Err(invalid(format!("{KEY} names no file; it is the path of a file with the key")));
    }
    let key = read_named(KEY, file)?;
    if key.len() != KEY_BYTES {
        let bytes = key.len();
        return Err(invalid(format!(
            "{KEY}: {file} has {bytes} bytes; a key has {KEY_BYTES}, without a line break"
        )));
    }
    Ok(key)
}
