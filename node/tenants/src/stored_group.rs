//! The form in which the cluster keeps a rule group: base64 of a length, and of its JSON as LZ4.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cluster::state::{GROUP_BYTES_MAX, GroupKey};
use rules::{Group, GroupSpec, RuleError};

/// LZ4 makes no more of a byte.
const EXPANSION_MAX: usize = 255;

/// Packs a group that nodes can evaluate.
///
/// # Errors
/// It is too large, or its times are no whole seconds.
pub fn pack(key: &GroupKey, group: &Group) -> Result<Arc<str>, String> {
    if group.interval_ms.is_some_and(|interval_ms| interval_ms % 1000 != 0) {
        return Err("interval must be in whole seconds".to_owned());
    }
    let compressed = lz4_flex::block::compress_prepend_size(group.spec.to_json().as_bytes());
    let packed = BASE64_STANDARD.encode(compressed);
    key.check(&packed)?;
    Ok(packed.into())
}

pub fn spec_of(packed: &str) -> Result<GroupSpec, String> {
    let compressed = BASE64_STANDARD.decode(packed).map_err(|error| error.to_string())?;
    let (length, block) =
        lz4_flex::block::uncompressed_size(&compressed).map_err(|e| e.to_string())?;
    let json = lz4_flex::block::decompress(block, length.min(GROUP_BYTES_MAX * EXPANSION_MAX));
    GroupSpec::from_json(&String::from_utf8_lossy(&json.map_err(|error| error.to_string())?))
}

/// A stored group, ready to be evaluated.
pub fn unpack(packed: &str) -> Result<Group, String> {
    Group::new(spec_of(packed)?).map_err(|errors| describe(&errors))
}

/// The first few errors on one line.
pub fn describe(errors: &[RuleError]) -> String {
    errors.iter().take(5).map(ToString::to_string).collect::<Vec<_>>().join("; ")
}
