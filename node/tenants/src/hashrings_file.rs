//! The file of `--receive.hashrings-file`: Thanos' `hashrings.json`. Only its routes count.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use cluster::ClusterState;
use cluster::state::{DEFAULT_HASHRING, FileRoutes, GLOBS_MAX, GlobRoute};
use cluster::state::{HASHRINGS_MAX, NAME_BYTES_MAX, ROUTES_MAX};
use config::yaml::or_default;
use config::{ReceiveConfig, read_file};
use parking_lot::RwLock;
use proto::TenantName;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// The routes that this node's file asks for. Those in effect are the cluster's state.
#[derive(Debug, Default)]
pub struct HashringsFile {
    /// Empty for none.
    path: PathBuf,
    current: RwLock<Loaded>,
}

#[derive(Debug, Default)]
struct Loaded {
    text: String,
    routes: Option<Arc<FileRoutes>>,
    /// Why the last reload failed.
    error: Option<String>,
}

/// Thanos skips unknown keys. But an entry whose `tenants` is misspelt would take all tenants.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "an object with the keys hashring and tenants")]
struct Entry {
    #[serde(deserialize_with = "or_default")]
    hashring: String,
    #[serde(deserialize_with = "or_default")]
    tenants: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    tenant_matcher_type: String,
    external_labels: Option<serde_json::Map<String, serde_json::Value>>,
    #[serde(rename = "endpoints")]
    _endpoints: Option<IgnoredAny>,
    #[serde(rename = "algorithm")]
    _algorithm: Option<IgnoredAny>,
    #[serde(rename = "shuffle_sharding_config")]
    _shuffle_sharding_config: Option<IgnoredAny>,
}

impl HashringsFile {
    /// Reads the file or the text that the flags name, if any.
    pub fn open(config: &ReceiveConfig) -> Result<HashringsFile, String> {
        let file = HashringsFile { path: config.hashrings_file.clone(), ..Default::default() };
        if let Some(text) = &config.hashrings {
            file.replace(text.clone()).map_err(|error| format!("--receive.hashrings: {error}"))?;
        }
        file.reload()?;
        Ok(file)
    }

    /// Reads the file again; whether it has changed. After an error the old routes stay.
    pub fn reload(&self) -> Result<bool, String> {
        if self.path.as_os_str().is_empty() {
            return Ok(false);
        }
        let read = read_file(&self.path).map_err(|error| error.to_string());
        let reloaded = read
            .and_then(|text| self.replace(text))
            .map_err(|error| format!("--receive.hashrings-file={}: {error}", self.path.display()));
        self.current.write().error = reloaded.clone().err();
        reloaded
    }

    /// Takes the routes of a text; whether it is another one.
    ///
    /// # Errors
    /// What is wrong with it. Then the old routes stay.
    pub fn replace(&self, text: String) -> Result<bool, String> {
        if self.routes().is_some() && self.current.read().text == text {
            return Ok(false);
        }
        let parsed = parse(&text)?;
        for warning in parsed.warnings {
            tracing::warn!(warning, "the hashrings file");
        }
        *self.current.write() = Loaded { text, routes: Some(Arc::new(parsed.routes)), error: None };
        Ok(true)
    }

    /// The routes of the last good text; `None` without a file.
    pub fn routes(&self) -> Option<Arc<FileRoutes>> {
        self.current.read().routes.clone()
    }

    /// Why tenants do not go where the file says.
    pub fn problem(&self, state: &ClusterState) -> Option<String> {
        if let Some(error) = &self.current.read().error {
            return Some(format!("the routes stay as they were: {error}"));
        }
        let own = self.routes().filter(|own| own.checksum != state.file_routes.checksum);
        if let Some(why) = own.and_then(|own| state.why_routes_wait(&own)) {
            return Some(format!("this node's hashrings file is not in effect: {why}"));
        }
        let missing = state.file_routes.rings().find(|ring| !state.hashrings.contains_key(*ring));
        let why = state.why_no_tenants(missing?)?;
        Some(format!("some tenants of the hashrings file get 503: {why}"))
    }
}

#[derive(Debug, Default)]
struct Parsed {
    routes: FileRoutes,
    warnings: Vec<String>,
}

fn parse(text: &str) -> Result<Parsed, String> {
    let entries = entries_of(text)?;
    let mut parsed = Parsed::default();
    for (number, entry) in entries.iter().enumerate() {
        parsed.add(entry).map_err(|error| format!("entry {}: {error}", number + 1))?;
    }
    // In Thanos the first entry without tenants hides all entries below it, which nobody means.
    let open = entries.iter().filter(|entry| entry.tenants.is_empty());
    let open: Vec<&str> = open.map(Entry::ring).collect();
    if let Some(first) = open.first().filter(|_| !open.contains(&DEFAULT_HASHRING)) {
        let rest = GlobRoute { glob: GlobRoute::ALL.to_owned(), hashring: (*first).to_owned() };
        parsed.routes.globs.push(rest);
    }
    let json = serde_json::to_vec(&parsed.routes).map_err(|error| error.to_string())?;
    let hash = digest(&SHA256, &json);
    parsed.routes.checksum = hash.as_ref().first_chunk().copied().map_or(0, u64::from_be_bytes);
    Ok(parsed)
}

fn entries_of(text: &str) -> Result<Vec<Entry>, String> {
    let example = r#"[{"hashring":"hashring-0","tenants":["a"]},{"hashring":"default"}]"#;
    if !text.trim_start().starts_with('[') {
        return Err(format!("it is no JSON list such as {example}"));
    }
    let entries: Vec<Entry> = serde_json::from_str(text).map_err(|error| {
        let is_copied = error.is_syntax() && text.contains(['\u{a0}', '\u{201c}', '\u{201d}']);
        let hint = if is_copied { "; it has no-break spaces or curly quotes" } else { "" };
        format!("{error}{hint}")
    })?;
    if entries.is_empty() {
        return Err(r#"it has no entry; [{"hashring":"default"}] removes all routes"#.to_owned());
    }
    let rings: BTreeSet<&str> = entries.iter().map(Entry::ring).collect();
    let tenants = entries.iter().map(|entry| entry.tenants.len()).sum();
    for (what, count, max) in
        [("hashrings", rings.len(), HASHRINGS_MAX), ("tenants", tenants, ROUTES_MAX)]
    {
        if count > max {
            return Err(format!("it has {count} {what}; {max} is the limit"));
        }
    }
    Ok(entries)
}

impl Entry {
    fn ring(&self) -> &str {
        if self.hashring.is_empty() { DEFAULT_HASHRING } else { &self.hashring }
    }
}

impl Parsed {
    fn add(&mut self, entry: &Entry) -> Result<(), String> {
        let ring = entry.ring();
        if entry.hashring.is_empty() && !entry.tenants.is_empty() {
            let text =
                r#"it has tenants, but no name: add "hashring" with the --hashring of its nodes"#;
            return Err(text.to_owned());
        }
        if ring.len() > NAME_BYTES_MAX {
            return Err(format!(
                "its name has {} bytes; {NAME_BYTES_MAX} is the limit",
                ring.len()
            ));
        }
        if entry.external_labels.as_ref().is_some_and(|labels| !labels.is_empty()) {
            self.warn(format!("external_labels of {ring:?} are ignored: give its nodes --label"));
        }
        let has_globs = match entry.tenant_matcher_type.as_str() {
            "" | "exact" => false,
            "glob" => true,
            other => return Err(format!("tenant_matcher_type is {other:?}, not exact or glob")),
        };
        for tenant in &entry.tenants {
            if !tenant.contains(['*', '?', '[', '\\']) {
                self.add_name(tenant, ring)?;
            } else if has_globs {
                self.add_glob(tenant, ring)?;
            } else {
                let hint = r#"a glob needs "tenant_matcher_type":"glob""#;
                self.add_name(tenant, ring).map_err(|error| format!("{error}; {hint}"))?;
                self.warn(format!("{tenant:?} is the name of one tenant: {hint}"));
            }
        }
        Ok(())
    }

    fn add_name(&mut self, tenant: &str, ring: &str) -> Result<(), String> {
        TenantName::new(tenant).map_err(|error| error.to_string())?;
        match self.routes.ring_of(tenant) {
            Some(first) if first == ring => {}
            Some(first) => {
                self.warn(format!("{tenant:?} goes to {first:?}, which is above {ring:?}"));
            }
            None => {
                self.routes.names.entry(ring.to_owned()).or_default().insert(tenant.to_owned());
            }
        }
        Ok(())
    }

    fn add_glob(&mut self, glob: &str, ring: &str) -> Result<(), String> {
        if glob.len() > NAME_BYTES_MAX {
            return Err(format!("a glob has {} bytes; {NAME_BYTES_MAX} is the limit", glob.len()));
        }
        let route = GlobRoute { glob: glob.to_owned(), hashring: ring.to_owned() };
        if !route.is_valid() {
            return Err(format!("{glob:?} is no glob such as team-*, team-? or team-[a-c]"));
        }
        if self.routes.globs.len() == GLOBS_MAX {
            return Err(format!("the file has more than {GLOBS_MAX} globs, its limit"));
        }
        self.routes.globs.push(route);
        Ok(())
    }

    fn warn(&mut self, warning: String) {
        const WARNINGS_MAX: usize = 10;
        if self.warnings.len() < WARNINGS_MAX {
            self.warnings.push(warning);
        }
    }
}

#[cfg(test)]
mod tests;
