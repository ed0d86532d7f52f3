//! The sessions that `granary login` has saved: one file for each address of a node.

use std::io::{ErrorKind, Write};
use std::path::PathBuf;

use config::read_file;

/// The token for this scheme, host and port.
pub(super) fn find(node: &str) -> Option<String> {
    Some(read_file(&path_of(node).ok()?).ok()?.trim().to_owned())
}

pub(super) fn save(node: &str, token: &str) -> Result<(), String> {
    let path = path_of(node)?;
    let folder = journal::files::parent(&path);
    let saved = std::fs::create_dir_all(folder).and_then(|()| {
        // Only its owner can read a temporary file.
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        file.write_all(token.as_bytes())?;
        Ok(file.persist(&path)?)
    });
    saved.map(drop).map_err(|error| format!("cannot save {}: {error}", path.display()))
}

/// Whether there was a session.
pub(super) fn remove(node: &str) -> Result<bool, String> {
    let path = path_of(node)?;
    match std::fs::remove_file(&path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(format!("cannot delete {}: {error}", path.display())),
    }
}

fn path_of(node: &str) -> Result<PathBuf, String> {
    let [config, home] = ["XDG_CONFIG_HOME", "HOME"]
        .map(|name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute()));
    let folder = config.or_else(|| Some(home?.join(".config"))).ok_or("HOME is not set")?;
    Ok(folder.join("granary/sessions").join(node.replace("://", ":")))
}
