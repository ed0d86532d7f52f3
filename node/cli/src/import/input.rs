//! Opens a text for an import.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::path::Path;

use flate2::read::MultiGzDecoder;
use storage::StorageError;

const GZIP: &[u8] = b"\x1f\x8b";
/// Enough to see the mark of a tar archive.
const HEAD_BYTES: u64 = 262;
const UTF_16: &str = "UTF-16; convert it with `iconv -f UTF-16 -t UTF-8`";
/// Files that are no such text: where their mark is, the mark, and what they are.
const OTHER_FILES: [(usize, &[u8], &str); 8] = [
    (0, b"\xff\xfe", UTF_16),
    (0, b"\xfe\xff", UTF_16),
    (0, b"\x28\xb5\x2f\xfd", "packed with zstd; pipe `zstdcat` into `granary import -`"),
    (0, b"\xfd7zXZ", "packed with xz; pipe `xzcat` into `granary import -`"),
    (4, b"1AY&SY", "packed with bzip2; pipe `bzcat` into `granary import -`"),
    (0, b"PK\x03\x04", "a zip archive; unpack it first"),
    (257, b"ustar", "a tar archive; unpack it first"),
    (0, b"\xba\xaa\xd7\x00", "the index of a block; name its directory"),
];

pub(super) fn is_stdin(path: &Path) -> bool {
    path == Path::new("-")
}

/// The text of a file or a pipe, unpacked if it is gzip.
pub(super) fn open(path: &Path, name: &str) -> Result<impl BufRead + use<>, StorageError> {
    let opened = unpacked(path);
    let (head, rest) = opened.map_err(|error| StorageError::io(format!("read {name}"), error))?;
    for (at, mark, what) in OTHER_FILES {
        if head.get(at..).is_some_and(|bytes| bytes.starts_with(mark)) && !is_text(&head) {
            return Err(StorageError::Invalid(format!("{name} is {what}")));
        }
    }
    if is_native_export(&head) {
        return Err(StorageError::Invalid(format!(
            "{name} looks like VictoriaMetrics' native format, which is not supported; save the \
             JSON lines of /api/v1/export instead, and import them with --from=victoriametrics"
        )));
    }
    Ok(BufReader::with_capacity(1 << 16, Cursor::new(head).chain(rest)))
}

/// It has no mark, but begins with two times in milliseconds, as big-endian 64-bit numbers.
fn is_native_export(head: &[u8]) -> bool {
    matches!(head, [0, 0, _, _, _, _, _, _, 0, 0, 1..=u8::MAX, ..])
}

/// Some marks are letters, which a text may have by chance. An archive has zeros, too.
fn is_text(head: &[u8]) -> bool {
    head.iter().all(|byte| *byte >= b'\t') && !head.starts_with(b"BZh")
}

/// The first bytes, and the rest.
fn unpacked(path: &Path) -> io::Result<(Vec<u8>, Box<dyn Read>)> {
    let mut input: Box<dyn Read> =
        if is_stdin(path) { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let mut head = read_head(&mut input)?;
    if head.starts_with(GZIP) {
        input = Box::new(MultiGzDecoder::new(Cursor::new(head).chain(input)));
        head = read_head(&mut input)?;
    }
    Ok((head, input))
}

fn read_head(input: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    input.take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok(head)
}
