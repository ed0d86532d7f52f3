//! What a node shows of the files that it has read: short hashes, and when certificates end.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{Context, SHA256};
use cluster::FileHashes;
use config::RuleObjectsConfig;
use rustls::pki_types::CertificateDer;
use tenants::certificate::ends_at;
use tenants::hashrings_file::HashringsFile;
use tenants::limits_file::Limits;
use tenants::otlp_file::OtlpFile;
use tenants::rule_files::RuleFiles;

use super::{Clients, PeerTls};

/// Bytes of a short hash. A secret has 16 random bytes or more, and this much of a hash tells
/// nothing of them.
const HASH_BYTES: usize = 4;
/// Shown where a node has no such file.
const NO_FILE: &str = "none";

/// What a node shows of the files that it has read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadedFiles {
    /// A short hash of each file that all nodes need alike.
    pub hashes: FileHashes,
    /// When the certificate of a listener ends, in seconds since 1970.
    pub certificate_ends: BTreeMap<&'static str, i64>,
}

const RULE_OBJECTS: &str = "rule-objects";

impl LoadedFiles {
    /// Takes them as they were read last.
    pub fn of(tls: &PeerTls, clients: &Clients, limits: &Limits) -> LoadedFiles {
        let files = [
            ("users", clients.hash()),
            ("limits", limits.text().as_deref().map(short_hash)),
            ("secret", tls.hash()),
        ];
        let hashes =
            files.map(|(kind, hash)| (kind.to_owned(), hash.unwrap_or_else(|| NO_FILE.to_owned())));
        let relabel =
            limits.relabel_file().text().map(|it| ("relabel".to_owned(), short_hash(&it)));
        let ends = [("http", clients.certificate_ends_at()), ("grpc", tls.certificate_ends_at())];
        let ends = ends.into_iter().filter_map(|(listener, end)| Some((listener, end?)));
        LoadedFiles {
            hashes: hashes.into_iter().chain(relabel).collect(),
            certificate_ends: ends.collect(),
        }
    }

    /// Adds the hashrings file. A node without one differs from no other.
    pub fn with_routes(mut self, file: &HashringsFile) -> LoadedFiles {
        if let Some(routes) = file.routes() {
            self.hashes.insert("hashrings".to_owned(), short_hash(&routes.checksum.to_string()));
        }
        self
    }

    /// Adds the rule files, in the same way.
    pub fn with_rules(mut self, files: &RuleFiles) -> LoadedFiles {
        if let Some(groups) = files.current() {
            self.hashes.insert("rules".to_owned(), short_hash(&groups.checksum.to_string()));
        }
        self
    }

    /// Adds the flags that choose PrometheusRule objects, in the same way.
    pub fn with_rule_objects(mut self, config: &RuleObjectsConfig) -> LoadedFiles {
        let hash = config.fingerprint().map(|text| (RULE_OBJECTS.to_owned(), short_hash(&text)));
        self.hashes.extend(hash);
        self
    }

    /// The hash of those flags; `None` for a node that reads no objects.
    pub fn rule_objects_of(hashes: &FileHashes) -> Option<String> {
        hashes.get(RULE_OBJECTS).cloned()
    }

    /// Adds the endpoints. A node without any differs from one with some: its queries lack data.
    pub fn with_endpoints(mut self, text: Option<String>) -> LoadedFiles {
        let hash = text.as_deref().map_or_else(|| NO_FILE.to_owned(), short_hash);
        self.hashes.insert("endpoints".to_owned(), hash);
        self
    }

    /// Adds the OTLP file, like the hashrings file.
    pub fn with_otlp(mut self, file: &OtlpFile) -> LoadedFiles {
        self.hashes.extend(file.text().map(|text| ("otlp".to_owned(), short_hash(&text))));
        self
    }
}

pub(super) fn short_hash(text: &str) -> String {
    let mut context = Context::new(&SHA256);
    context.update(b"granary file\0");
    context.update(text.as_bytes());
    let digest = context.finish();
    digest.as_ref()[..HASH_BYTES].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// When the first of these certificates ends: a chain is good for as long as all of it.
pub(super) fn first_end(chain: &[CertificateDer<'_>]) -> Option<i64> {
    chain.iter().filter_map(ends_at).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_short_and_follows_the_text() {
        let hash = short_hash("a");
        assert_eq!(hash.len(), 2 * HASH_BYTES);
        assert_eq!(short_hash("a"), hash);
        assert_ne!(short_hash("b"), hash);
    }
}
