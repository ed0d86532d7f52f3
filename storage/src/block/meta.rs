//! `meta.json` of a block: the fields of Prometheus and the section of Thanos.

use std::collections::BTreeMap;

use proto::TenantName;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use ulid::Ulid;

use super::ForeignBlocks;
use super::foreign::tenant_of;
use crate::StorageError;

pub const META_FILE: &str = "meta.json";
/// Largest `meta.json` that is read.
pub(crate) const META_BYTES_MAX: u64 = 16 << 20;
/// `thanos.source` in blocks of granary, and in those of Thanos' receivers.
pub(crate) const SOURCE: &str = "receive";
/// Key of granary's section in `thanos.extensions`.
pub(crate) const EXTENSION: &str = "granary";
/// Key of the checksum in `thanos.extensions`; see [`BlockMeta::seal`].
pub(crate) const EXTENSION_CRC: &str = "granary_crc32c";

/// Key of another one; see [`BlockMeta::seal_result`].
const EXTENSION_RESULT_CRC: &str = "granary_result_crc32c";
/// Key that only packed blocks have.
const EXTENSION_PACKED: &str = "granary_packed";

/// The first 25 of the 80 random bits in the ULIDs of granary's blocks: `GRANA` in their text.
const TAG: u128 = 0b10000_11000_01010_10101_01010 << 55;
/// The same bits in the ULIDs of imported blocks and of their sources: `1MPRT`.
const IMPORT_TAG: u128 = 0b00001_10100_10110_11000_11010 << 55;
/// The same in a result of blocks of others whose ULID is older than its job: `BACKD`.
const BACKDATED_TAG: u128 = 0b01011_01010_01100_10011_01101 << 55;
const TAG_MASK: u128 = ((1 << 25) - 1) << 55;

/// A ULID that shows its block to be granary's. Of its sources a merged block keeps only the ULIDs.
pub fn tagged(ulid: Ulid) -> Ulid {
    Ulid(ulid.0 & !TAG_MASK | TAG)
}

pub(crate) fn is_tagged(ulid: Ulid) -> bool {
    ulid.0 & TAG_MASK == TAG
}

/// A ULID that shows the samples of its block to be imported.
pub(crate) fn tagged_as_import(ulid: Ulid) -> Ulid {
    Ulid(ulid.0 & !TAG_MASK | IMPORT_TAG)
}

pub fn is_tagged_as_import(ulid: Ulid) -> bool {
    ulid.0 & TAG_MASK == IMPORT_TAG
}

/// A ULID whose time is that of the block which it replaces.
pub(crate) fn tagged_as_backdated(ulid: Ulid) -> Ulid {
    Ulid(ulid.0 & !TAG_MASK | BACKDATED_TAG)
}

pub(crate) fn is_tagged_as_backdated(ulid: Ulid) -> bool {
    ulid.0 & TAG_MASK == BACKDATED_TAG
}

/// The content of `meta.json`. Unknown fields are dropped, since granary rewrites no block.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BlockMeta {
    /// The block's identity and the name of its directory.
    #[serde(with = "ulid_text")]
    pub ulid: Ulid,
    /// First timestamp, milliseconds since the Unix epoch.
    pub min_time: i64,
    /// End of the time range, exclusive: the last timestamp plus 1.
    pub max_time: i64,
    /// Numbers of series, chunks and samples.
    #[serde(default)]
    pub stats: BlockStats,
    /// The blocks that it was made of.
    #[serde(default)]
    pub compaction: Compaction,
    /// Version of the format: 1.
    pub version: u32,
    /// Thanos' section; missing in blocks of a plain Prometheus.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thanos: Option<ThanosMeta>,
}

/// Numbers of series, chunks and samples in a block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BlockStats {
    pub num_samples: u64,
    pub num_float_samples: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub num_histogram_samples: u64,
    pub num_series: u64,
    pub num_chunks: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub num_tombstones: u64,
}

/// Where the data of a block comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Compaction {
    /// 1 for a block that was cut from a head.
    pub level: u32,
    /// Identities of the level 1 blocks it is made of.
    #[serde(deserialize_with = "or_default")]
    pub sources: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ThanosMeta {
    /// Version of the section: 1.
    #[serde(default)]
    pub version: u32,
    /// External labels: tenant, replica and those of the operator.
    #[serde(default, deserialize_with = "or_default")]
    pub labels: BTreeMap<String, String>,
    #[serde(default)]
    pub downsample: Downsample,
    /// The component that made the block, [`SOURCE`] for granary.
    #[serde(default)]
    pub source: String,
    /// Names in `chunks/`, for old readers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub segment_files: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<BlockFile>,
    /// Greatest lengths in the block, from which readers choose the length of their requests.
    #[serde(default, skip_serializing_if = "IndexStats::is_empty")]
    pub index_stats: IndexStats,
    /// Sections of other programs; granary's is [`EXTENSION`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extensions: Option<Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Downsample {
    /// Milliseconds between samples; 0 for raw ones.
    pub resolution: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockFile {
    pub rel_path: String,
    /// Size; absent for `meta.json`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
}

/// Greatest lengths of entries in a block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IndexStats {
    /// Longest series entry, bytes.
    #[serde(skip_serializing_if = "is_zero")]
    pub series_max_size: u64,
    /// Longest chunk entry, bytes.
    #[serde(skip_serializing_if = "is_zero")]
    pub chunk_max_size: u64,
}

impl IndexStats {
    fn is_empty(&self) -> bool {
        *self == IndexStats::default()
    }
}

/// Go writes an empty map or list as `null`.
fn or_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: serde::Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}

impl BlockMeta {
    /// Reads a `meta.json`; `what` names it in the error.
    pub fn parse(what: &str, bytes: &[u8]) -> Result<BlockMeta, StorageError> {
        let meta: BlockMeta = serde_json::from_slice(bytes)
            .map_err(|error| StorageError::corrupt(what, error.to_string()))?;
        if meta.version != 1 {
            let reason = format!("version {} of meta.json is not supported", meta.version);
            return Err(StorageError::corrupt(what, reason));
        }
        if meta.min_time > meta.max_time {
            return Err(StorageError::corrupt(what, "minTime is greater than maxTime"));
        }
        meta.check_seal(what)?;
        Ok(meta)
    }

    /// The file's bytes: JSON, indented with tabs, as Prometheus and Thanos write it.
    pub fn to_json(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let formatter = serde_json::ser::PrettyFormatter::with_indent(b"\t");
        let mut serializer = serde_json::Serializer::with_formatter(&mut out, formatter);
        self.serialize(&mut serializer).expect("writing plain fields to memory cannot fail");
        out.push(b'\n');
        out
    }

    /// Whether the block may hold samples of `start_ms..=end_ms`.
    pub fn overlaps(&self, start_ms: i64, end_ms: i64) -> bool {
        self.min_time <= end_ms && self.max_time > start_ms
    }

    pub fn label(&self, name: &str) -> Option<&str> {
        self.thanos.as_ref()?.labels.get(name).map(String::as_str)
    }

    /// The tenant in the external label `tenant_label`, or by the rule for blocks that name none.
    pub fn tenant(
        &self,
        tenant_label: &str,
        foreign: Option<&ForeignBlocks>,
    ) -> Result<TenantName, StorageError> {
        let none = BTreeMap::new();
        let labels = self.thanos.as_ref().map_or(&none, |thanos| &thanos.labels);
        tenant_of(labels, tenant_label, foreign).map_err(|reason| {
            StorageError::corrupt(format!("{}/{META_FILE}", self.ulid), reason.to_string())
        })
    }

    /// Granary's section, if granary wrote this very block.
    pub fn extension(&self) -> Option<&Value> {
        self.own_extensions()?.get(EXTENSION)
    }

    /// The node that has cut this very block from its head.
    pub(crate) fn node(&self) -> Option<u64> {
        u64::from_str_radix(self.extension()?.get("node")?.as_str()?, 16).ok()
    }

    /// Extensions that describe this block. Thanos copies those of granary's blocks into the blocks
    /// that it makes of them. A block of granary has only itself as its source.
    fn own_extensions(&self) -> Option<&Value> {
        let thanos = self.thanos.as_ref()?;
        let is_own = thanos.source == SOURCE && self.sources().eq([self.ulid]);
        thanos.extensions.as_ref().filter(|_| is_own)
    }

    /// Whether the block has granary's section. A merged block may still have samples of others;
    /// see [`crate::bucket::ListedBlock::has_only_samples_of_nodes`].
    pub(crate) fn is_of_nodes(&self) -> bool {
        let extensions = self.thanos.as_ref().and_then(|thanos| thanos.extensions.as_ref());
        extensions.is_some_and(|sections| sections.get(EXTENSION).is_some())
    }

    /// The blocks, cut from heads, that this one is made of.
    pub fn sources(&self) -> impl Iterator<Item = Ulid> {
        self.compaction.sources.iter().filter_map(|source| Ulid::from_string(source).ok())
    }

    /// The same, but a block whose meta names none is its own source.
    pub fn origins(&self) -> impl Iterator<Item = Ulid> {
        self.sources().chain(self.sources().next().is_none().then_some(self.ulid))
    }

    /// The time that each of its samples stands for, in milliseconds; 0 if they are raw.
    pub fn resolution_ms(&self) -> i64 {
        self.thanos.as_ref().map_or(0, |thanos| thanos.downsample.resolution.max(0))
    }

    /// Adds a checksum, which JSON lacks, of all fields that granary needs: ULID, time range,
    /// stats, labels and its own section. Other tools may change the rest.
    pub fn seal(&mut self) {
        self.set_extension(EXTENSION_CRC, self.crc().into());
    }

    fn set_extension(&mut self, key: &str, value: Value) {
        let thanos = self.thanos.get_or_insert_default();
        let extensions = thanos.extensions.get_or_insert_with(|| serde_json::json!({}));
        if let Some(sections) = extensions.as_object_mut() {
            sections.insert(key.to_owned(), value);
        }
    }

    /// Adds a checksum that shows this very block to be the result of a job of granary. Thanos
    /// copies it onto other blocks, where it is wrong.
    pub(crate) fn seal_result(&mut self) {
        self.set_extension(EXTENSION_RESULT_CRC, self.result_crc().into());
    }

    pub(crate) fn mark_packed(&mut self) {
        self.set_extension(EXTENSION_PACKED, true.into());
    }

    /// Whether the block may have decimal chunks, which no other program reads.
    pub fn is_packed(&self) -> bool {
        let extensions = self.thanos.as_ref().and_then(|thanos| thanos.extensions.as_ref());
        extensions.is_some_and(|sections| sections.get(EXTENSION_PACKED).is_some())
    }

    /// Whether a job of granary wrote the block.
    pub fn is_result(&self) -> bool {
        let extensions = self.thanos.as_ref().and_then(|thanos| thanos.extensions.as_ref());
        let stored = extensions.and_then(|sections| sections.get(EXTENSION_RESULT_CRC)?.as_u64());
        stored.is_some_and(|stored| stored == u64::from(self.result_crc()))
    }

    /// Checks the checksum of a result on a node's disk, where no other program copies it.
    pub(super) fn check_result(&self) -> Result<(), StorageError> {
        let extensions = self.thanos.as_ref().and_then(|thanos| thanos.extensions.as_ref());
        if extensions.is_none_or(|all| all.get(EXTENSION_RESULT_CRC).is_none()) || self.is_result()
        {
            return Ok(());
        }
        let what = format!("{}/{META_FILE}", self.ulid);
        Err(StorageError::corrupt(what, format!("wrong checksum {EXTENSION_RESULT_CRC}")))
    }

    fn result_crc(&self) -> u32 {
        let labels = self.thanos.as_ref().map(|thanos| &thanos.labels);
        let times = (self.min_time, self.max_time, self.resolution_ms());
        let relied = (self.ulid.to_string(), &self.compaction.sources, times, labels);
        let crc =
            crc32c::crc32c(&serde_json::to_vec(&relied).expect("plain fields can be written"));
        // So a packed block never passes for a standard one, not even with an older release.
        if self.is_packed() { !crc } else { crc }
    }

    fn check_seal(&self, what: &str) -> Result<(), StorageError> {
        match self.own_extensions().and_then(|sections| sections.get(EXTENSION_CRC)) {
            Some(crc) if crc.as_u64() != Some(self.crc().into()) => {
                Err(StorageError::corrupt(what, format!("wrong checksum {EXTENSION_CRC}")))
            }
            _ => Ok(()),
        }
    }

    fn crc(&self) -> u32 {
        let labels = self.thanos.as_ref().map(|thanos| &thanos.labels);
        let stats = (self.stats.num_samples, self.stats.num_series);
        let relied = (
            self.ulid.to_string(),
            (self.min_time, self.max_time),
            stats,
            labels,
            self.extension().map(with_sorted_keys),
        );
        let bytes = serde_json::to_vec(&relied).expect("plain fields can be written");
        crc32c::crc32c(&bytes)
    }

    /// Sizes of the block's files according to the meta, without `meta.json`.
    pub fn file_bytes(&self) -> BTreeMap<&str, u64> {
        let files = self.thanos.iter().flat_map(|thanos| &thanos.files);
        files.filter_map(|f| Some((f.rel_path.as_str(), f.size_bytes?))).collect()
    }
}

/// Sorts the keys of all objects, so that their order in the file does not change the checksum.
fn with_sorted_keys(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields: BTreeMap<&String, &Value> = fields.iter().collect();
            fields.into_iter().map(|(k, v)| (k.clone(), with_sorted_keys(v))).collect()
        }
        Value::Array(items) => items.iter().map(with_sorted_keys).collect(),
        plain => plain.clone(),
    }
}

/// Serde of a ULID as its 26 characters.
pub(crate) mod ulid_text {
    use serde::{Deserialize, Deserializer, Serializer};
    use ulid::Ulid;

    pub(crate) fn serialize<S: Serializer>(ulid: &Ulid, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(ulid)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Ulid, D::Error> {
        let text = String::deserialize(from)?;
        Ulid::from_string(&text).map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::block::ForeignTenant;

    const THANOS: &str = r#"{"ulid":"01HZ0000000000000000000000","minTime":0,"maxTime":7200000,
        "stats":{"numSamples":3,"numSeries":1,"numChunks":1},
        "compaction":{"level":1,"sources":["01HZ0000000000000000000000"]},"version":1,
        "thanos":{"version":1,"labels":{"tenant_id":"a","receive_replica":"0"},
        "downsample":{"resolution":0},"source":"receive","segment_files":["000001"],
        "files":[{"rel_path":"chunks/000001","size_bytes":99},{"rel_path":"meta.json"}],
        "index_stats":{"series_max_size":20},"upload_time":"0001-01-01T00:00:00Z"}}"#;

    #[test]
    fn metas_of_thanos_are_read() {
        let meta = BlockMeta::parse("m", THANOS.as_bytes()).unwrap();
        assert_eq!(meta.tenant("tenant_id", None).unwrap().as_str(), "a");
        let named = ForeignTenant::Named(TenantName::new("x").unwrap());
        let of_label = |name: &str| ForeignTenant::OfLabel(name.to_owned());
        for (tenant, expected) in [
            (named, Some("x")),
            (of_label("receive_replica"), Some("0")),
            (of_label("missing"), None),
        ] {
            let rule = ForeignBlocks { tenant, without: BTreeSet::new() };
            let found = meta.tenant("other", Some(&rule)).ok();
            assert_eq!(found.as_ref().map(TenantName::as_str), expected);
        }
        assert!(meta.tenant("other", None).is_err());
        assert_eq!(meta.file_bytes(), BTreeMap::from([("chunks/000001", 99)]));
        assert!(meta.overlaps(7_199_999, 9_000_000) && !meta.overlaps(7_200_000, 9_000_000));
        assert_eq!(BlockMeta::parse("m", &meta.to_json()).unwrap(), meta);
    }

    #[test]
    fn the_label_of_the_prometheus_operator_names_a_tenant() {
        let mut meta = BlockMeta::parse("m", THANOS.as_bytes()).unwrap();
        meta.thanos.as_mut().unwrap().labels =
            [("prometheus".to_owned(), "monitoring/eu".to_owned())].into();
        let tenant = ForeignTenant::OfLabel("prometheus".to_owned());
        let rule = ForeignBlocks { tenant, without: BTreeSet::new() };
        assert_eq!(meta.tenant("tenant_id", Some(&rule)).unwrap().as_str(), "monitoring:eu");
    }

    #[test]
    fn json_is_indented_with_tabs_and_leaves_out_what_is_empty() {
        let meta = BlockMeta { version: 1, ..BlockMeta::default() };
        let text = String::from_utf8(meta.to_json()).unwrap();
        assert!(text.starts_with("{\n\t\"ulid\": \"00000000000000000000000000\",\n\t\"minTime\""));
        assert!(!text.contains("thanos") && !text.contains("numTombstones"));
    }

    #[test]
    fn a_sealed_meta_is_checked() {
        let mut meta = BlockMeta::parse("m", THANOS.as_bytes()).unwrap();
        meta.seal();
        let text = String::from_utf8(meta.to_json()).unwrap();
        assert_eq!(BlockMeta::parse("m", text.as_bytes()).unwrap(), meta);
        let other_tenant = text.replace("\"tenant_id\": \"a\"", "\"tenant_id\": \"b\"");
        assert_ne!(other_tenant, text);
        assert!(BlockMeta::parse("m", other_tenant.as_bytes()).is_err());
    }

    #[test]
    fn extensions_that_thanos_copied_say_nothing_of_the_block() {
        let mut ours = BlockMeta::parse("m", THANOS.as_bytes()).unwrap();
        let section = serde_json::json!({ EXTENSION: { "part": 0 } });
        ours.thanos.as_mut().unwrap().extensions = Some(section);
        ours.seal();
        assert!(ours.extension().is_some());
        let text = String::from_utf8(ours.to_json()).unwrap();
        let own = "01HZ0000000000000000000000";
        let other = "01HZ0000000000000000000001";
        let merged = text.replacen(own, other, 1).replace("\"receive\"", "\"compactor\"");
        assert_eq!(BlockMeta::parse("m", merged.as_bytes()).unwrap().extension(), None);
    }

    #[test]
    fn a_tag_keeps_the_time_and_the_end_of_a_ulid() {
        let drawn = Ulid::from_string("01HZ000000ZZZZZZZZZZZZZZZZ").unwrap();
        assert_eq!(tagged(drawn).to_string(), "01HZ000000GRANAZZZZZZZZZZZ");
        assert!(is_tagged(tagged(drawn)) && !is_tagged(drawn));
        assert_eq!(tagged_as_import(drawn).to_string(), "01HZ0000001MPRTZZZZZZZZZZZ");
    }

    #[test]
    fn other_versions_and_nonsense_are_refused() {
        let other =
            THANOS.replace("\"version\":1,\n        \"thanos\"", "\"version\":2,\"thanos\"");
        assert!(BlockMeta::parse("m", other.as_bytes()).unwrap_err().to_string().contains("2"));
        assert!(BlockMeta::parse("m", b"{").is_err());
        assert!(BlockMeta::parse("m", b"{}").is_err());
    }
}
