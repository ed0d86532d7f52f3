//! The relabel rules for all tenants, from `--receive.relabel-config` or its file.

use std::path::PathBuf;
use std::sync::Arc;

use config::{Config, read_file, yaml};
use parking_lot::RwLock;

use crate::relabel::{RelabelConfigs, Relabeling};

/// What a node does to the series of all senders.
#[derive(Debug, Default)]
pub struct RelabelFile {
    /// Empty for no file.
    path: PathBuf,
    split_label: String,
    current: RwLock<Current>,
}

#[derive(Debug, Default)]
struct Current {
    text: String,
    rules: Arc<Relabeling>,
}

impl RelabelFile {
    pub fn open(config: &Config) -> Result<RelabelFile, String> {
        if !config.relabel_config.is_empty() && !config.relabel_file.as_os_str().is_empty() {
            let text = "give --receive.relabel-config or --receive.relabel-config-file, not both";
            return Err(text.to_owned());
        }
        let inline = parse(config.relabel_config.clone());
        let file = RelabelFile {
            path: config.relabel_file.clone(),
            split_label: config.split_tenant_label.clone(),
            current: inline.map_err(|error| format!("--receive.relabel-config: {error}"))?.into(),
        };
        file.reload()?;
        Ok(file)
    }

    /// Reads the file again, and returns whether it has changed. After an error the old rules stay.
    pub fn reload(&self) -> Result<bool, String> {
        if self.path.as_os_str().is_empty() {
            return Ok(false);
        }
        let flag = format!("--receive.relabel-config-file={}", self.path.display());
        let text = read_file(&self.path).map_err(|error| format!("{flag}: {error}"))?;
        if text == self.current.read().text {
            return Ok(false);
        }
        let is_blank = matches!(yaml::document::<Option<RelabelConfigs>>(&text), Ok(None));
        if is_blank && !self.rules().is_empty() {
            return Err(format!(
                "{flag}: it is empty, as if somebody were writing it: `[]` removes all rules"
            ));
        }
        *self.current.write() = parse(text).map_err(|error| format!("{flag}: {error}"))?;
        Ok(true)
    }

    pub fn rules(&self) -> Arc<Relabeling> {
        self.current.read().rules.clone()
    }

    /// The rules as they were read; `None` without any text.
    pub fn text(&self) -> Option<String> {
        Some(self.current.read().text.clone()).filter(|text| !text.is_empty())
    }

    /// The label that names the tenant of a series.
    pub fn split_label(&self) -> Option<&str> {
        Some(self.split_label.as_str()).filter(|label| !label.is_empty())
    }
}

fn parse(text: String) -> Result<Current, String> {
    let rules = yaml::document::<RelabelConfigs>(&text)?.compile("series")?.into();
    Ok(Current { text, rules })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_explicit_empty_list_removes_the_rules() {
        let path = tempfile::NamedTempFile::new().unwrap();
        let file = RelabelFile { path: path.path().to_owned(), ..RelabelFile::default() };
        for (text, is_valid, has_rules) in [
            ("# nothing yet", true, false),
            ("[{action: labeldrop, regex: id}]", true, true),
            ("", false, true),
            ("---\n# generated\n", false, true),
            ("[]", true, false),
        ] {
            std::fs::write(&path, text).unwrap();
            let found = (file.reload().is_ok(), !file.rules().is_empty());
            assert_eq!(found, (is_valid, has_rules), "{text:?}");
        }
    }
}
