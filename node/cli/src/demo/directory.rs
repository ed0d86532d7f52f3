//! The demo's data directory: the user's, or a temporary one that is removed at the end.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::plan::{RULES, SECRET};
use super::{DemoError, progress};

/// Most names that are tried for a temporary directory.
const NAMES_MAX: u32 = 100;

/// A directory. If it is temporary, dropping this removes it.
#[derive(Debug)]
pub(super) struct DataDir {
    path: PathBuf,
    temporary: bool,
}

impl DataDir {
    /// Creates `given`, or a temporary directory.
    pub(super) fn make(given: Option<&Path>) -> Result<DataDir, DemoError> {
        let Some(given) = given else { return DataDir::temporary() };
        let made = std::fs::create_dir_all(given).and_then(|()| given.canonicalize());
        let path = made
            .map_err(|error| DemoError::io(format!("cannot make --data-dir {given:?}"), error))?;
        Ok(DataDir { path, temporary: false })
    }

    fn temporary() -> Result<DataDir, DemoError> {
        let base = std::env::temp_dir();
        for number in 0..NAMES_MAX {
            let path = base.join(format!("granary-demo-{}-{number}", std::process::id()));
            // An existing directory belongs to another process, so try the next name.
            match std::fs::create_dir(&path) {
                Ok(()) => return Ok(DataDir { path, temporary: true }),
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(DemoError::io(format!("cannot make {path:?}"), error)),
            }
        }
        let error = std::io::Error::from(ErrorKind::AlreadyExists);
        Err(DemoError::io(format!("cannot make a new directory in {base:?}"), error))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes the rule file, unless the user has changed that of an earlier run.
    pub(super) fn write_rules(&self) -> Result<(), DemoError> {
        let path = self.path.join(RULES);
        let written =
            if path.exists() { Ok(()) } else { std::fs::write(&path, include_str!("rules.yml")) };
        written.map_err(|error| DemoError::io(format!("cannot write {path:?}"), error))
    }

    /// Writes a new secret that only this user can read.
    pub(super) fn write_secret(&self) -> Result<(), DemoError> {
        let path = self.path.join(SECRET);
        let secret = format!("{:032x}{:032x}\n", rand::random::<u128>(), rand::random::<u128>());
        let options =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).clone();
        let written = options.open(&path).and_then(|mut file| file.write_all(secret.as_bytes()));
        written.map_err(|error| DemoError::io(format!("cannot write {path:?}"), error))
    }
}

impl Drop for DataDir {
    fn drop(&mut self) {
        if !self.temporary {
            return;
        }
        if let Err(error) = std::fs::remove_dir_all(&self.path) {
            progress(&format!("cannot remove {:?}: {error}", self.path));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_directory_goes_away_and_a_given_one_stays() {
        let path = {
            let directory = DataDir::make(None).unwrap();
            // In this test, since one that runs beside it could take the name that gets free.
            assert_ne!(DataDir::make(None).unwrap().path(), directory.path());
            std::fs::write(directory.path().join("file"), "x").unwrap();
            directory.path().to_owned()
        };
        assert!(!path.exists());
        let kept = tempfile::tempdir().unwrap();
        drop(DataDir::make(Some(&kept.path().join("sub"))).unwrap());
        assert!(kept.path().join("sub").is_dir());
    }
}
