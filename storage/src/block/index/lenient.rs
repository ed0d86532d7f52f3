//! Reads the series of an index whose labels [`super::Index`] refuses.

use std::ops::Range;

use bytes::Bytes;
use proto::varint::{take_bytes, take_uvarint};

use super::{ChunkLocation, SERIES_ENTRY_BYTES_MAX, parse_chunks, parse_contents, parse_version};
use crate::StorageError;
use crate::block::format::{Fields, INDEX_HEADER_BYTES, Origin, SERIES_ALIGN, TOC_BYTES, checked};
use crate::block::section::read_section;
use crate::block::source::Source;

/// An index of version 2, with all its symbols in memory. It checks only the checksums.
pub(crate) struct LenientIndex {
    source: Source,
    symbols: Vec<Bytes>,
    /// The offsets of the series section.
    pub(crate) series: Range<u64>,
}

pub(crate) struct LenientSeries<'i> {
    pub(crate) labels: Vec<[&'i [u8]; 2]>,
    pub(crate) chunks: Vec<ChunkLocation>,
    /// The number of its chunks, with the empty ones.
    pub(crate) chunks_named: u64,
    /// The offset of the next series.
    pub(crate) next: u64,
}

impl LenientIndex {
    pub(crate) async fn open(source: Source) -> Result<LenientIndex, StorageError> {
        let origin = Origin { file: source.name(), offset: 0 };
        if parse_version(&source.read(0..INDEX_HEADER_BYTES).await?, origin)? != 2 {
            return Err(origin.damaged("its version is not 2"));
        }
        let toc_at = source.size().saturating_sub(TOC_BYTES);
        let toc = source.read(toc_at..source.size()).await?;
        let [symbols_at, series_at, later @ ..] = parse_contents(&toc, origin)?;
        let end = later.into_iter().filter(|at| *at >= series_at).fold(toc_at, u64::min);
        let table = read_section(&source, symbols_at).await?;
        let mut rest = table.get(4..).unwrap_or_default();
        let symbols = std::iter::from_fn(|| take_bytes(&mut rest));
        let symbols = symbols.map(|symbol| table.slice_ref(symbol)).collect();
        let series = series_at.min(end).next_multiple_of(SERIES_ALIGN)..end;
        Ok(LenientIndex { source, symbols, series })
    }

    pub(crate) async fn series_at(&self, offset: u64) -> Result<LenientSeries<'_>, StorageError> {
        let origin = Origin { file: self.source.name(), offset };
        // The table of contents follows, so the file has these bytes.
        let head = self.source.read(offset..offset + SERIES_ALIGN).await?;
        let mut rest = &head[..];
        let length = take_uvarint(&mut rest).filter(|length| *length <= SERIES_ENTRY_BYTES_MAX);
        let length = length.ok_or_else(|| origin.damaged("an entry has no valid length"))?;
        let start = offset + (head.len() - rest.len()) as u64;
        let end = start + length + 4;
        let framed = self.source.read(start..end).await?;
        let mut fields = Fields::new(checked(&framed, origin)?, origin);
        let mut labels = Vec::new();
        for _ in 0..fields.uvarint()? {
            let references = [fields.uvarint32()?, fields.uvarint32()?];
            let [name, value] = references.map(|it| self.symbols.get(it as usize));
            let (name, value) =
                name.zip(value).ok_or_else(|| origin.damaged("a symbol does not exist"))?;
            labels.push([&name[..], &value[..]]);
        }
        let mut chunks = Vec::new();
        let chunks_named = parse_chunks(&mut fields, &mut chunks, |_| false)?;
        Ok(LenientSeries { labels, chunks, chunks_named, next: end.next_multiple_of(SERIES_ALIGN) })
    }
}
