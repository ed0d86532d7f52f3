//! What the nodes agree on about the bucket that they share.

use std::collections::BTreeSet;

use proto::TenantName;
use serde::{Deserialize, Serialize};

use super::NAME_BYTES_MAX;

/// The list of the bucket's blocks that the nodes share. The list itself is in the bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketList {
    /// Its place in the bucket: a ULID.
    pub key: String,
    /// CRC32C of what is there.
    pub crc32c: u32,
    /// The last entry that the listing node had applied when it began.
    pub applied: u64,
    /// Cluster time when it began, milliseconds since 1970.
    pub listed_ms: i64,
    /// The same for the last list of all blocks, from which it has its old blocks. 0: unknown.
    #[serde(default)]
    pub full_ms: i64,
}

/// Most external labels that can be left out.
const WITHOUT_MAX: usize = 100;

/// How blocks in the bucket are read that granary did not write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignBlocks {
    /// The tenant of blocks that name none.
    pub tenant: ForeignTenant,
    /// External labels that the series do not get.
    pub without: BTreeSet<String>,
}

/// The tenant of a block that names none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForeignTenant {
    /// Always this one.
    Named(String),
    /// The value of this external label. Blocks without it are left out.
    OfLabel(String),
}

impl ForeignBlocks {
    /// The reason why this cannot be agreed on.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.without.len() > WITHOUT_MAX {
            return Err(format!("at most {WITHOUT_MAX} labels can be left out"));
        }
        match &self.tenant {
            ForeignTenant::Named(name) => {
                TenantName::new(name).map_err(|error| error.to_string())?;
            }
            ForeignTenant::OfLabel(label) => check_label(label)?,
        }
        self.without.iter().try_for_each(|label| check_label(label))
    }
}

fn check_label(name: &str) -> Result<(), String> {
    match (1..=NAME_BYTES_MAX).contains(&name.len()) {
        true => Ok(()),
        false => Err(format!("the name of a label has 1 to {NAME_BYTES_MAX} bytes")),
    }
}
