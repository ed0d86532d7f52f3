//! Blocks as old Prometheus servers may have written them: an index of version 1, symbols and
//! chunks in any order, and a meta without numbers and files.

use proto::varint::{put_uvarint, put_varint};

use super::*;

fn put_checked(out: &mut Vec<u8>, content: &[u8]) {
    out.extend_from_slice(content);
    out.extend_from_slice(&crc32c::crc32c(content).to_be_bytes());
}

/// Appends a section with a number of entries, and returns where it begins.
fn put_section(file: &mut Vec<u8>, count: usize, entries: &[u8]) -> u64 {
    let at = file.len() as u64;
    file.extend_from_slice(&(entries.len() as u32 + 4).to_be_bytes());
    put_checked(file, &[&(count as u32).to_be_bytes(), entries].concat());
    at
}

fn chunk_of(number: usize) -> Chunk {
    chunk((0..100).map(|at| (at, (at as f64 + number as f64).sqrt())))
}

/// The segment of so many series, with the last chunk first, and the offset of each chunk.
fn segment(count: usize) -> (Vec<u8>, Vec<u64>) {
    let mut file = vec![0x85, 0xbd, 0x40, 0xdd, 1, 0, 0, 0];
    let mut offsets = vec![0; count];
    for number in (0..count).rev() {
        offsets[number] = file.len() as u64;
        let data = chunk_of(number).data;
        put_uvarint(&mut file, data.len() as u64);
        put_checked(&mut file, &[&[1], data.as_ref()].concat());
    }
    (file, offsets)
}

/// The index of one series for each value of the label `id`.
fn index(values: &[String], chunks: &[u64]) -> Vec<u8> {
    let mut file = vec![0xba, 0xaa, 0xd7, 0x00, 1];
    let mut symbols = Vec::new();
    let mut references = BTreeMap::new();
    for text in values.iter().rev().map(String::as_str).chain(["id"]) {
        references.insert(text, (file.len() + 8 + symbols.len()) as u64);
        symbols.push(text.len() as u8);
        symbols.extend_from_slice(text.as_bytes());
    }
    let symbols_at = put_section(&mut file, references.len(), &symbols);
    let series_at = file.len() as u64;
    let mut ids = Vec::new();
    for (value, chunk) in values.iter().zip(chunks) {
        ids.extend_from_slice(&(file.len() as u32).to_be_bytes());
        let mut entry = Vec::new();
        for field in [1, references["id"], references[value.as_str()], 1] {
            put_uvarint(&mut entry, field);
        }
        put_varint(&mut entry, 0);
        put_uvarint(&mut entry, 99);
        put_uvarint(&mut entry, *chunk);
        put_uvarint(&mut file, entry.len() as u64);
        put_checked(&mut file, &entry);
    }
    let postings_at = put_section(&mut file, values.len(), &ids);
    let mut table = vec![2, 0, 0];
    put_uvarint(&mut table, postings_at);
    let table_at = put_section(&mut file, 1, &table);
    let contents = [symbols_at, series_at, 0, 0, postings_at, table_at];
    put_checked(&mut file, &contents.map(u64::to_be_bytes).concat());
    file
}

/// Uploads such a block. Returns the bytes of its segment.
async fn add_foreign(fixture: &Fixture, values: &[String]) -> u64 {
    let (segment, chunks) = segment(values.len());
    let segment_bytes = segment.len() as u64;
    fixture.put(ulid(1), "chunks/000001", segment).await;
    fixture.put(ulid(1), INDEX_FILE, index(values, &chunks)).await;
    let meta = BlockMeta { ulid: ulid(1), max_time: 100, version: 1, ..BlockMeta::default() };
    fixture.put(ulid(1), META_FILE, meta.to_json()).await;
    segment_bytes
}

#[tokio::test]
async fn an_old_block_is_merged_without_a_long_read_for_each_chunk() {
    let mut fixture = Fixture::new();
    fixture.place.memory_bytes = 1 << 20;
    let values: Vec<String> = (0..500).map(|number| format!("{number:04}")).collect();
    let segment_bytes = add_foreign(&fixture, &values).await;
    assert!(segment_bytes > fixture.place.memory_bytes / 4);
    let mut expected = one_series([(7, 7.0)]);
    fixture.add(2, expected.clone()).await;
    let meta = merge(&job([1, 2], RESULT, 0), &fixture.place).await.unwrap();
    assert!(*fixture.store.read_bytes.lock() < 10 * segment_bytes);
    for (number, value) in values.iter().enumerate() {
        expected.push((Labels::from_pairs([("id", value)]).unwrap(), vec![chunk_of(number)]));
    }
    assert_eq!(samples(&fixture.read(&meta).await), samples(&expected));
}

#[tokio::test]
async fn series_that_no_reader_would_accept_name_their_block() {
    for (values, reason) in [(["b", "a"], "not in order"), (["", "a"], "empty")] {
        let fixture = Fixture::new();
        add_foreign(&fixture, &values.map(str::to_owned)).await;
        let error = fixture.failure(&job([1], RESULT, 0)).await;
        assert_eq!(error.input, Some(ulid(1)));
        assert!(error.to_string().contains(reason), "{error}");
    }
}
