//! Round-trip tests of the batch reader against an independent encoder.

use super::*;

/// Returns all rows, treating the first two fields as declared.
fn rows(batch: &Batch) -> Vec<Read<'_>> {
    let declared = Box::leak(Box::new(batch.declared(2)));
    // SAFETY: every index is below the batch's length.
    (0..batch.len() as usize)
        .map(|row| Read(unsafe { batch.row(declared, row - row % 3, row % 3) }))
        .collect()
}

/// A row that is read by slot number.
struct Read<'a>(Row<'a>);

impl<'a> Read<'a> {
    fn text(&self, slot: usize) -> Option<&'a str> {
        self.0.text(place(slot))
    }

    fn bytes(&self, slot: usize) -> Option<&'a [u8]> {
        self.0.bytes(place(slot))
    }

    fn number(&self, slot: usize) -> Option<i64> {
        self.0.number(place(slot))
    }
}

fn place(slot: usize) -> Place {
    if slot < 2 { Place::Declared(slot) } else { Place::Added(slot) }
}

/// Returns `n` fields, alternating between text and number properties.
fn properties(n: usize) -> Fields {
    [Field::Property("a"), Field::Number("b")].into_iter().cycle().take(n).fold(Fields::NONE, Fields::and)
}

/// A column in the format of the contract.
struct Written {
    slot: u16,
    kind: u8,
    flags: u8,
    presence: Vec<u8>,
    offsets: Vec<u32>,
    data: Vec<u8>,
}

/// Builds a text or bytes column with a presence bitmap.
fn column(slot: u16, kind: u8, cells: &[Option<&str>]) -> Written {
    let mut presence = vec![0; cells.len().div_ceil(8)];
    let (mut offsets, mut data) = (vec![0], Vec::new());
    for (row, cell) in cells.iter().enumerate() {
        if let Some(cell) = cell {
            presence[row / 8] |= 1 << (row % 8);
            data.extend_from_slice(cell.as_bytes());
        }
        offsets.push(u32::try_from(data.len()).unwrap());
    }
    Written { slot, kind, flags: 0, presence, offsets, data }
}

fn numbers(slot: u16, cells: &[i64]) -> Written {
    let data = cells.iter().flat_map(|n| n.to_le_bytes()).collect();
    Written { slot, kind: I64, flags: ALL_PRESENT, presence: Vec::new(), offsets: Vec::new(), data }
}

/// Encodes a batch, leaving a gap before each section.
fn encode(n: u32, columns: &[Written]) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.extend_from_slice(&LAYOUT.to_le_bytes());
    bytes.extend_from_slice(&u16::try_from(columns.len()).unwrap().to_le_bytes());
    bytes.extend_from_slice(&n.to_le_bytes());
    bytes.extend_from_slice(&[0; 8]);
    let sections = bytes.len();
    bytes.resize(sections + DESCRIPTOR * columns.len(), 0);
    let section = |bytes: &mut Vec<u8>, content: &[u8]| -> u32 {
        bytes.resize(bytes.len().next_multiple_of(8) + 8, 0xEE);
        let at = u32::try_from(bytes.len()).unwrap();
        bytes.extend_from_slice(content);
        at
    };
    for (i, column) in columns.iter().enumerate() {
        let presence =
            if column.flags & ALL_PRESENT == 0 { section(&mut bytes, &column.presence) } else { 0 };
        let offsets: Vec<u8> = column.offsets.iter().flat_map(|o| o.to_le_bytes()).collect();
        let offsets = section(&mut bytes, &offsets);
        let data = section(&mut bytes, &column.data);
        let at = sections + DESCRIPTOR * i;
        bytes[at..at + 2].copy_from_slice(&column.slot.to_le_bytes());
        bytes[at + 2..at + 4].copy_from_slice(&[column.kind, column.flags]);
        for (k, word) in [presence, offsets, data].into_iter().enumerate() {
            bytes[at + 4 + 4 * k..at + 8 + 4 * k].copy_from_slice(&word.to_le_bytes());
        }
    }
    let total = u32::try_from(bytes.len()).unwrap();
    bytes[8..12].copy_from_slice(&total.to_le_bytes());
    bytes
}

/// Reads a batch from both an even and an odd address, because a `list<u8>` can have any alignment.
#[track_caller]
fn check(fields: usize, n: u32, columns: &[Written], rows: impl Fn(&Batch)) {
    let bytes = encode(n, columns);
    for shift in 0..2 {
        let mut shifted = vec![0; shift];
        shifted.extend_from_slice(&bytes);
        let mut batch = Batch::new(&properties(fields));
        // SAFETY: `encode` writes a valid batch, and `shifted` outlives the reader.
        unsafe { batch.read(shifted.as_ptr().add(shift), bytes.len()) }.unwrap();
        assert_eq!(batch.len(), n);
        rows(&batch);
    }
}

#[test]
fn missing_and_empty_cells_are_distinct() {
    let cells = [Some("us"), None, Some(""), Some("grüße")];
    check(1, 4, &[column(0, UTF8, &cells)], |batch| {
        let read: Vec<Option<&str>> = rows(batch).iter().map(|row| row.text(0)).collect();
        assert_eq!(read, cells);
    });
}

#[test]
fn presence_bitmap_spans_several_bytes() {
    let texts: Vec<String> = (0..300).map(|row| "x".repeat(row % 7)).collect();
    let cells: Vec<Option<&str>> =
        texts.iter().enumerate().map(|(row, text)| (row % 3 != 1).then_some(text.as_str())).collect();
    check(1, 300, &[column(0, UTF8, &cells)], |batch| {
        let read: Vec<Option<&str>> = rows(batch).iter().map(|row| row.text(0)).collect();
        assert_eq!(read, cells);
    });
}

#[test]
fn numbers_keep_all_64_bits() {
    let cells = [0, -1, i64::MIN, i64::MAX];
    check(2, 4, &[numbers(1, &cells)], |batch| {
        let read: Vec<Option<i64>> = rows(batch).iter().map(|row| row.number(1)).collect();
        assert_eq!(read, cells.map(Some));
    });
}

#[test]
fn missing_and_zero_are_distinct() {
    check(1, 3, &[Written { flags: 0, presence: vec![0b101], ..numbers(0, &[0, 0, 7]) }], |batch| {
        let read: Vec<Option<i64>> = rows(batch).iter().map(|row| row.number(0)).collect();
        assert_eq!(read, [Some(0), None, Some(7)]);
    });
}

#[test]
fn constant_column_applies_to_every_row() {
    let mut topic = column(0, UTF8, &[Some("persistent://a/b/c")]);
    topic.flags = CONSTANT | ALL_PRESENT;
    check(1, 1000, &[topic], |batch| {
        assert_eq!(rows(batch)[0].text(0), Some("persistent://a/b/c"));
        assert_eq!(rows(batch)[999].text(0), Some("persistent://a/b/c"));
    });
}

#[test]
fn declared_properties_have_a_cell_per_row_in_every_encoding() {
    let constant = |column| Written { flags: CONSTANT | ALL_PRESENT, ..column };
    let per_row = Written { flags: 0, presence: vec![0b1101], ..numbers(1, &[0, 0, 7, 8]) };
    for (columns, texts, integers) in [
        (
            vec![column(0, UTF8, &[Some("us"), None, Some(""), Some("eu")]), per_row],
            [Some("us"), None, Some(""), Some("eu")],
            [Some(0), None, Some(7), Some(8)],
        ),
        (
            vec![constant(column(0, UTF8, &[Some("us")])), constant(numbers(1, &[7]))],
            [Some("us"); 4],
            [Some(7); 4],
        ),
        (
            vec![constant(column(0, UTF8, &[Some("")])), constant(numbers(1, &[0]))],
            [Some(""); 4],
            [Some(0); 4],
        ),
        (vec![], [None; 4], [None; 4]),
    ] {
        check(2, 4, &columns, |batch| {
            let read = |row: &Read<'_>| {
                (row.0.text(Place::Property(0)).map(str::to_owned), row.0.number(Place::Property(1)))
            };
            let expected = texts.map(|text| text.map(str::to_owned)).into_iter().zip(integers);
            assert_eq!(rows(batch).iter().map(read).collect::<Vec<_>>(), expected.collect::<Vec<_>>());
        });
    }
}

#[test]
fn absent_column_reads_as_missing() {
    check(3, 1, &[column(1, UTF8, &[Some("x")])], |batch| {
        let row = &rows(batch)[0];
        assert_eq!((row.text(0), row.text(1), row.bytes(2), row.number(2)), (None, Some("x"), None, None));
    });
}

#[test]
fn column_of_another_type_reads_as_missing() {
    check(2, 1, &[column(0, BYTES, &[Some("x")]), numbers(1, &[7])], |batch| {
        let row = &rows(batch)[0];
        assert_eq!((row.text(0), row.bytes(0), row.number(0)), (None, Some(&b"x"[..]), None));
        assert_eq!((row.text(1), row.bytes(1), row.number(1)), (None, None, Some(7)));
    });
}

#[test]
fn unknown_slot_is_ignored() {
    check(1, 1, &[column(9, UTF8, &[Some("later")]), column(0, UTF8, &[Some("x")])], |batch| {
        assert_eq!(rows(batch)[0].text(0), Some("x"));
    });
}

#[test]
fn previous_batch_leaves_no_columns() {
    let first = encode(1, &[column(0, UTF8, &[Some("old")])]);
    let second = encode(1, &[]);
    let mut batch = Batch::new(&properties(1));
    // SAFETY: `encode` writes valid batches, and both outlive the reader.
    unsafe {
        batch.read(first.as_ptr(), first.len()).unwrap();
        batch.read(second.as_ptr(), second.len()).unwrap();
    }
    assert_eq!(rows(&batch)[0].text(0), None);
}

#[test]
fn unknown_layout_version_is_rejected() {
    let mut bytes = encode(1, &[]);
    bytes[0] = 2;
    let mut batch = Batch::new(&properties(0));
    // SAFETY: only the header is read.
    let error = unsafe { batch.read(bytes.as_ptr(), bytes.len()) }.unwrap_err();
    assert!(error.message().contains("layout"), "{error}");
}
