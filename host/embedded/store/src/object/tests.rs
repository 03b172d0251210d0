//! Tests of writing and reading objects.

use std::cell::RefCell;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use proptest::prelude::*;
use weir_types::{Position, StoredEntry};

use super::writer::BLOCK_BYTES;
use super::*;
use crate::entries::{Counts, TopicId};

pub(super) fn metadata() -> ObjectMetadata {
    ObjectMetadata {
        topic: Some(TopicId(7)),
        name: "persistent://public/default/t".to_owned(),
        ledger: 42,
        created_at: 1000,
        closed_at: 2000,
        before: Counts { entries: 5, messages: 6, bytes: 70 },
        contents: Counts::default(),
    }
}

pub(super) fn object(entries: &[(u32, Vec<u8>)], compression: Compression) -> Bytes {
    let mut writer = ObjectWriter::new(Vec::new(), metadata(), compression).unwrap();
    for (messages, bytes) in entries {
        writer.push(*messages, bytes).unwrap();
    }
    let (object, written) = writer.finish().unwrap();
    assert_eq!(written.object_bytes, object.len() as u64);
    object.into()
}

/// Generates `count` text entries of `size` bytes.
fn text_entries(count: usize, size: usize) -> Vec<(u32, Vec<u8>)> {
    let entry = |i: usize| {
        let text = format!("{{\"id\":{i},\"region\":\"us-west-{}\",\"delay\":{}}}", i % 4, i * 7 % 300);
        (1 + (i % 3) as u32, text.bytes().cycle().take(size).collect())
    };
    (0..count).map(entry).collect()
}

fn stored(entries: &[(u32, Vec<u8>)]) -> Vec<StoredEntry> {
    let entry = |(i, (messages, bytes)): (u64, &(u32, Vec<u8>))| StoredEntry {
        position: Position { ledger: 42, entry: i },
        messages: *messages,
        bytes: Bytes::copy_from_slice(bytes),
    };
    (0..).zip(entries).map(entry).collect()
}

/// An object source that records its reads.
struct RecordingSource {
    object: Bytes,
    reads: RefCell<Vec<Range<u64>>>,
}

impl ObjectSource for RecordingSource {
    fn length(&self) -> io::Result<u64> {
        self.object.length()
    }

    fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        self.reads.borrow_mut().push(range.clone());
        self.object.read(range)
    }
}

fn read_all(object: &Bytes) -> Result<Vec<StoredEntry>, ObjectError> {
    let index = ObjectIndex::open(object)?;
    let Some(plan) = index.plan(0, usize::MAX, usize::MAX) else { return Ok(Vec::new()) };
    index.decode(&plan, &object.read(plan.bytes.clone())?)
}

#[test]
fn any_entry_range_takes_one_ranged_read() {
    let entries = text_entries(5000, 300);
    let expected = stored(&entries);
    for compression in [Compression::None, Compression::Lz4, Compression::Zstd(1)] {
        let source = RecordingSource { object: object(&entries, compression), reads: RefCell::default() };
        let index = ObjectIndex::open(&source).unwrap();
        assert_eq!(source.reads.take().len(), 1, "opening takes one read");
        assert!(index.blocks().len() > 4, "{}", index.blocks().len());
        for (from, count) in [(0, 1), (1, 1), (2500, 1), (4999, 1), (850, 3), (100, 4000)] {
            let plan = index.plan(from, count, usize::MAX).unwrap();
            let read = index.decode(&plan, &source.read(plan.bytes.clone()).unwrap()).unwrap();
            assert_eq!(source.reads.take().len(), 1);
            let first = usize::try_from(read[0].position.entry).unwrap();
            let from = usize::try_from(from).unwrap();
            assert!(first <= from && first + read.len() >= from + count);
            assert_eq!(read, expected[first..first + read.len()]);
        }
        assert_eq!(index.plan(5000, 1, usize::MAX), None);
        let one = index.plan(0, usize::MAX, 0).unwrap();
        assert_eq!(one.blocks, 0..1, "the first block is included regardless of its size");
        let block = index.blocks()[0].length as usize;
        assert_eq!(index.plan(0, usize::MAX, 3 * block + block / 2).unwrap().blocks.end, 3);
    }
}

#[test]
fn counts_before_an_entry_are_derived_from_its_block() {
    let entries = text_entries(3000, 300);
    let object = object(&entries, Compression::Lz4);
    let index = ObjectIndex::open(&object).unwrap();
    for entry in [0_usize, 1, 1500, 2999] {
        let plan = index.plan(entry as u64, 1, 0).unwrap();
        let read = index.decode(&plan, &object.read(plan.bytes.clone()).unwrap()).unwrap();
        let mut expected = metadata().before;
        for (messages, bytes) in &entries[..entry] {
            expected = expected.plus(Counts {
                entries: 1,
                messages: u64::from(*messages),
                bytes: bytes.len() as u64,
            });
        }
        assert_eq!(index.before(plan.blocks.start, &read, entry as u64), Some(expected));
    }
}

#[test]
fn intact_object_passes_verification() {
    for entries in [
        vec![],
        vec![(1, vec![])],
        text_entries(3000, 300),
        vec![(9, vec![1; 3 * BLOCK_BYTES]), (1, vec![2])],
    ] {
        for compression in [Compression::None, Compression::Lz4, Compression::Zstd(3)] {
            let object = object(&entries, compression);
            let mut progress = 0;
            let verified = verify(&object, |bytes| progress = bytes).unwrap();
            let contents = verified.index.metadata().contents;
            assert_eq!(contents.entries, entries.len() as u64);
            assert_eq!(
                contents.messages,
                entries.iter().map(|(messages, _)| u64::from(*messages)).sum::<u64>()
            );
            assert_eq!(verified.index.metadata(), &ObjectMetadata { contents, ..metadata() });
            assert!(progress < object.len() as u64 && (progress > 0) != entries.is_empty());
            assert_eq!(read_all(&object).unwrap(), stored(&entries));
        }
    }
}

#[test]
fn large_index_takes_two_reads() {
    let entries = vec![(1, vec![7; BLOCK_BYTES]); 2500];
    let source = RecordingSource { object: object(&entries, Compression::Lz4), reads: RefCell::default() };
    assert_eq!(ObjectIndex::open(&source).unwrap().blocks().len(), 2500);
    assert_eq!(source.reads.take().len(), 2);
}

#[test]
fn incompressible_block_is_stored_uncompressed() {
    let mut state = 1_u32;
    let mut noise = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0]
    };
    let entries = vec![(1, std::iter::repeat_with(&mut noise).take(100_000).collect::<Vec<u8>>())];
    let sizes: Vec<usize> = [Compression::None, Compression::Lz4, Compression::Zstd(9)]
        .map(|compression| object(&entries, compression).len())
        .to_vec();
    assert!(sizes.iter().all(|size| *size == sizes[0]), "{sizes:?}");
}

#[test]
fn every_corrupt_byte_and_truncation_is_detected() {
    let good = object(&text_entries(40, 20), Compression::Zstd(1));
    for at in 0..good.len() {
        let mut bad = good.to_vec();
        bad[at] ^= 0x10;
        let bad = Bytes::from(bad);
        let is_detected = verify(&bad, |_| {}).is_err() && verify::verify_checksums(&bad, |_| {}).is_err();
        assert!(is_detected, "byte {at} of {}", good.len());
    }
    for length in 0..good.len() {
        assert!(verify(&good.slice(..length), |_| {}).is_err(), "truncated to {length}");
    }
}

#[test]
fn errors_describe_the_corruption() {
    let good = object(&text_entries(40, 20), Compression::None);
    let error_after = |change: &dyn Fn(&mut Vec<u8>)| {
        let mut bad = good.to_vec();
        change(&mut bad);
        verify(&Bytes::from(bad), |_| {}).unwrap_err().to_string()
    };
    assert_eq!(error_after(&|bad| bad.clear()), "not a weir ledger object: it is too short");
    assert_eq!(
        error_after(&|bad| bad[0] = b'X'),
        "not a weir ledger object: it does not begin with WEIRLDGR"
    );
    assert_eq!(
        error_after(&|bad| bad.truncate(good.len() - 1)),
        "not a weir ledger object: it does not end with WEIREND1 (is it truncated?)"
    );
    let tail = good.len() - 48;
    assert_eq!(
        error_after(&|bad| bad[tail + 32] = 9),
        "object has format version 9, but this weir reads version 1"
    );
    assert_eq!(error_after(&|bad| bad[100] ^= 1), "object is damaged at byte 16: block checksum mismatch");
    let index = format!(
        "object is damaged at byte {}: ",
        u64::from_le_bytes(good[tail..tail + 8].try_into().unwrap())
    );
    assert_eq!(error_after(&|bad| bad[tail - 1] ^= 1), format!("{index}index checksum mismatch"));
}

#[test]
fn compression_names_round_trip() {
    for (text, compression) in [
        ("none", Compression::None),
        ("lz4", Compression::Lz4),
        ("zstd:1", Compression::Zstd(1)),
        ("zstd:19", Compression::Zstd(19)),
    ] {
        assert_eq!(text.parse(), Ok(compression));
        assert_eq!(compression.to_string(), text);
    }
    for text in ["", "gzip", "zstd:0", "zstd:20", "zstd:", "ZSTD"] {
        let error = text.parse::<Compression>().unwrap_err();
        assert!(error.starts_with(&format!("unknown compression {text:?}; expected \"none\"")), "{error}");
    }
}

#[test]
fn overlong_topic_name_is_rejected() {
    let metadata = ObjectMetadata { name: "x".repeat(65_537), ..metadata() };
    let error = ObjectWriter::new(Vec::new(), metadata, Compression::None).err().unwrap();
    assert_eq!(error.to_string(), "the topic name has 65537 bytes, but the limit in an object is 65536");
}

fn entries() -> impl Strategy<Value = Vec<(u32, Vec<u8>)>> {
    let bytes = prop_oneof![
        4 => proptest::collection::vec(any::<u8>(), 0..200),
        2 => (any::<u8>(), 0_usize..100_000).prop_map(|(byte, length)| vec![byte; length]),
    ];
    proptest::collection::vec((any::<u32>(), bytes), 0..60)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
    #[test]
    fn entries_round_trip(
        entries in entries(),
        compression in prop_oneof![Just(Compression::None), Just(Compression::Lz4), (1..4).prop_map(Compression::Zstd)],
        from in 0_u64..70, count in 0_usize..70, bytes in 0_usize..300_000,
    ) {
        let object = object(&entries, compression);
        let expected = stored(&entries);
        prop_assert_eq!(&read_all(&object).unwrap(), &expected);
        let index = verify(&object, |_| {}).unwrap().index;
        match index.plan(from, count, bytes) {
            None => prop_assert!(from >= entries.len() as u64 || count == 0),
            Some(plan) => {
                let read = index.decode(&plan, &object.read(plan.bytes.clone()).unwrap()).unwrap();
                let first = usize::try_from(read[0].position.entry).unwrap();
                prop_assert!(read.iter().any(|entry| entry.position.entry == from));
                prop_assert_eq!(&read[..], &expected[first..first + read.len()]);
                prop_assert!(plan.blocks.len() == 1 || plan.bytes.end - plan.bytes.start <= bytes as u64);
            }
        }
    }
}
