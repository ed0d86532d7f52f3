//! Reads the operator's files: with a limit, and whatever byte order mark an editor gave them.

use std::io::{Error, ErrorKind, Read, Result};
use std::path::Path;

use super::FILE_BYTES_MAX;

/// Reads a text of at most [`FILE_BYTES_MAX`] bytes.
pub fn read_file(path: &Path) -> Result<String> {
    String::from_utf8(read_bytes(path)?).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.split(|byte| *byte == b'\n').count();
        Error::new(ErrorKind::InvalidData, format!("line {line} is not UTF-8: save it as UTF-8"))
    })
}

/// Like [`read_file`], for PEM files, whose comments may have any encoding.
pub fn read_bytes(path: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > FILE_BYTES_MAX {
        let message = format!("it is larger than {FILE_BYTES_MAX} bytes");
        return Err(Error::new(ErrorKind::FileTooLarge, message));
    }
    let text = match &bytes[..] {
        [0xef, 0xbb, 0xbf, rest @ ..] => return Ok(rest.to_vec()),
        // PowerShell's `>` writes UTF-16.
        [0xff, 0xfe, rest @ ..] => String::from_utf16le(rest),
        [0xfe, 0xff, rest @ ..] => String::from_utf16be(rest),
        _ => return Ok(bytes),
    };
    text.map(String::into_bytes)
        .map_err(|_| Error::new(ErrorKind::InvalidData, "it is broken UTF-16: save it as UTF-8"))
}

/// The files that a pattern like `rules/*.yml` matches, sorted. As in a shell, `*` matches no
/// leading dot: editors and Kubernetes keep their own files under such names.
pub fn matching(pattern: &str) -> std::result::Result<Vec<std::path::PathBuf>, String> {
    let options = glob::MatchOptions { require_literal_leading_dot: true, ..Default::default() };
    let options = glob::MatchOptions { case_sensitive: true, ..options };
    let paths = glob::glob_with(pattern, options).map_err(|error| format!("{pattern}: {error}"))?;
    paths.map(|path| path.map_err(|error| error.to_string())).collect()
}

/// The same for a pattern that is relative to a folder, whose own name is no pattern.
pub fn matching_in(
    folder: &std::path::Path,
    pattern: &str,
) -> std::result::Result<Vec<std::path::PathBuf>, String> {
    let folder = glob::Pattern::escape(&folder.to_string_lossy());
    matching(&std::path::Path::new(&folder).join(pattern).to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> std::result::Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        read_file(file.path()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_byte_order_mark_names_the_encoding_and_is_no_text() {
        for bytes in [
            &b"a\xc3\xa4"[..],
            b"\xef\xbb\xbfa\xc3\xa4",
            b"\xff\xfea\0\xe4\0",
            b"\xfe\xff\0a\0\xe4",
        ] {
            assert_eq!(read(bytes).as_deref(), Ok("aä"), "{bytes:?}");
        }
        assert!(read(b"a\n\xe4").unwrap_err().contains("line 2 is not UTF-8"));
        for broken in [&b"\xff\xfea"[..], b"\xff\xfea\0\0\xd8b\0"] {
            assert!(read(broken).unwrap_err().contains("broken UTF-16"), "{broken:?}");
        }
    }

    #[test]
    fn a_file_without_end_is_not_read_to_the_end() {
        let error = read_file(Path::new("/dev/zero")).expect_err("it has no end");
        assert!(error.to_string().contains("larger than 1048576 bytes"), "{error}");
    }
}
