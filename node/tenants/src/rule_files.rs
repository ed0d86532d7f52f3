//! The files of `--rule-file`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use cluster::state::{GroupKey, RULES_BYTES_MAX};
use config::{Config, RulePattern, matching, read_file};
use parking_lot::{Mutex, RwLock};
use proto::TenantName;
use rules::{FileGroup, UnknownKeys};

use super::stored_group::{describe, pack};

/// The text of each file by tenant and path.
type Texts = BTreeMap<(TenantName, String), String>;

/// The groups of all files, as the cluster stores them.
#[derive(Debug, Default)]
pub struct FileGroups {
    pub groups: BTreeMap<GroupKey, Arc<str>>,
    /// Nodes compare it.
    pub checksum: u64,
}

#[derive(Debug, Default)]
pub struct RuleFiles {
    /// Each has its tenant.
    patterns: Vec<RulePattern>,
    current: RwLock<Option<Arc<FileGroups>>>,
    /// What was read last, so that nothing is parsed twice.
    last: Mutex<Option<Texts>>,
    /// Why that does not count.
    error: Mutex<Option<String>>,
}

impl RuleFiles {
    /// Reads the files.
    ///
    /// # Errors
    /// What is wrong with the first one that is broken.
    pub fn open(config: &Config) -> Result<RuleFiles, String> {
        let mut patterns = config.rules.files.clone();
        for pattern in &mut patterns {
            pattern.tenant.get_or_insert_with(|| config.receive.default_tenant.clone());
        }
        let files = RuleFiles { patterns, ..RuleFiles::default() };
        files.reload()?;
        Ok(files)
    }

    /// Takes the text of a tenant's only file.
    ///
    /// # Errors
    /// What is wrong with it. Then the old groups stay.
    pub fn replace(&self, tenant: &TenantName, path: &str, text: &str) -> Result<bool, String> {
        self.take(&[((tenant.clone(), path.to_owned()), text.to_owned())].into())
    }

    /// Reads the files again; whether the groups have changed. After an error the old ones stay.
    pub fn reload(&self) -> Result<bool, String> {
        if self.patterns.is_empty() {
            return Ok(false);
        }
        let before = self.last.lock().take();
        let taken = self.read().and_then(|texts| {
            let taken = match before.as_ref() == Some(&texts) {
                true => self.error().map_or(Ok(false), Err),
                false => self.take(&texts),
            };
            *self.last.lock() = Some(texts);
            taken
        });
        *self.error.lock() = taken.clone().err();
        taken
    }

    /// The groups that count; `None` without the flag.
    pub fn current(&self) -> Option<Arc<FileGroups>> {
        self.current.read().clone()
    }

    /// Why the files as they are now do not count.
    pub fn error(&self) -> Option<String> {
        self.error.lock().clone()
    }

    fn read(&self) -> Result<Texts, String> {
        let mut texts = Texts::new();
        let current = self.current();
        for pattern in &self.patterns {
            let RulePattern { tenant: Some(tenant), glob } = pattern else { continue };
            let is_plain = !glob.contains(['*', '?', '[']);
            let mut paths = if is_plain { vec![glob.into()] } else { matching(glob)? };
            paths.retain(|path| is_plain || !path.is_dir());
            match &current {
                None if paths.is_empty() => tracing::warn!("--rule-file={pattern} matches no file"),
                Some(current) if paths.is_empty() => current.check_folder(tenant, glob)?,
                _ => {}
            }
            for path in paths {
                let text = read_text(&path)
                    .map_err(|why| format!("--rule-file: {}: {why}", path.display()))?;
                texts.insert((tenant.clone(), path.display().to_string()), text);
            }
        }
        Ok(texts)
    }

    fn take(&self, texts: &Texts) -> Result<bool, String> {
        let old = self.current();
        let mut groups = BTreeMap::new();
        // Many tenants may have the same file.
        let mut parsed = BTreeMap::new();
        for ((tenant, path), text) in texts {
            let failed = |why: String| format!("--rule-file: {path}: {why}");
            if text.trim().is_empty() && old.as_ref().is_some_and(|old| old.has_file(tenant, path))
            {
                return Err(failed(
                    "it is empty, as if somebody were writing it: `groups: []` removes its rules"
                        .to_owned(),
                ));
            }
            if !parsed.contains_key(text) {
                let found = rules::read_file_leniently(text, UnknownKeys::Refused);
                parsed.insert(text, found.map_err(|errors| failed(describe(&errors)))?);
            }
            for FileGroup { object, group } in &parsed[text] {
                let namespace =
                    if object.is_empty() { path.clone() } else { format!("{path}#{object}") };
                let key =
                    GroupKey { tenant: tenant.to_string(), namespace, name: group.name.clone() };
                let packed = pack(&key, group)
                    .map_err(|why| failed(format!("group {:?}: {why}", group.name)))?;
                groups.insert(key, packed);
            }
        }
        if groups.values().map(|packed| packed.len()).sum::<usize>() > RULES_BYTES_MAX {
            return Err(format!(
                "--rule-file: all rules may have {RULES_BYTES_MAX} bytes compressed"
            ));
        }
        let each = groups.iter().map(|(key, packed)| {
            proto::SeriesId::of(packed.as_bytes(), key.hash() as u64).0 as u64
        });
        let checksum = each.fold(0, u64::wrapping_add);
        *self.current.write() = Some(Arc::new(FileGroups { groups, checksum }));
        Ok(old.is_none_or(|old| old.checksum != checksum))
    }
}

impl FileGroups {
    /// A folder that had rules and is gone is a mount that failed, or a move that is under way.
    fn check_folder(&self, tenant: &TenantName, glob: &str) -> Result<(), String> {
        let mut folders = Path::new(glob).ancestors();
        let folder = folders
            .find(|path| !path.to_string_lossy().contains(['*', '?', '[']))
            .unwrap_or(Path::new(""));
        let folder = folder.strip_prefix(".").unwrap_or(folder);
        let mut own = self.groups.keys().filter(|key| key.tenant == tenant.as_str());
        if folder == Path::new("")
            || folder.is_dir()
            || !own.any(|key| Path::new(&key.namespace).starts_with(folder))
        {
            return Ok(());
        }
        Err(format!(
            "--rule-file: {} is gone: an empty directory removes its rules",
            folder.display()
        ))
    }

    fn has_file(&self, tenant: &TenantName, path: &str) -> bool {
        self.groups.keys().any(|key| {
            let rest = key.namespace.strip_prefix(path);
            key.tenant == tenant.as_str()
                && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('#'))
        })
    }
}

fn read_text(path: &Path) -> Result<String, String> {
    if path.is_dir() {
        return Err(format!(
            "it is a directory: give a pattern such as '{}'",
            path.join("*.yml").display()
        ));
    }
    read_file(path).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_go_with_their_file_but_not_with_their_folder_or_with_an_emptied_file() {
        let home = tempfile::tempdir().unwrap();
        let folder = home.path().join("rules");
        let file = folder.join("a.yml");
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(&file, "groups: [{name: g, rules: []}]").unwrap();
        let mut config = Config::default();
        config.rules.files =
            vec![RulePattern { tenant: None, glob: format!("{}/*.yml", folder.display()) }];
        let files = RuleFiles::open(&config).unwrap();
        std::fs::write(&file, "").unwrap();
        assert!(files.reload().unwrap_err().contains("it is empty"));
        std::fs::remove_dir_all(&folder).unwrap();
        assert!(files.reload().unwrap_err().contains("is gone"));
        assert_eq!(files.current().unwrap().groups.len(), 1);
        std::fs::create_dir(&folder).unwrap();
        assert_eq!(files.reload(), Ok(true));
        assert!(files.current().unwrap().groups.is_empty() && files.error().is_none());
    }
}
