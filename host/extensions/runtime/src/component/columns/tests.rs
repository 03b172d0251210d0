use std::sync::Arc;

use bytes::Bytes;

use super::*;

fn u32_at(batch: &[u8], at: usize) -> usize {
    u32::from_le_bytes(batch[at..at + 4].try_into().unwrap()) as usize
}

/// A cell as decoded by a guest.
#[derive(Debug, PartialEq)]
enum DecodedCell {
    Missing,
    Bytes(Vec<u8>),
    Number(i64),
}

/// Decodes a batch into the slot, type and cells of each column. Written from `wit/weir.wit`, independently
/// of the encoder.
fn read(batch: &[u8]) -> Vec<(usize, u8, Vec<DecodedCell>)> {
    let n = u32_at(batch, 4);
    assert_eq!((batch[0], batch[1], u32_at(batch, 8), u32_at(batch, 12)), (1, 0, batch.len(), 0));
    let columns = usize::from(batch[2]) + 256 * usize::from(batch[3]);
    let column = |at: usize| {
        let (kind, constant, all) = (batch[at + 2], batch[at + 3] & 1 != 0, batch[at + 3] & 2 != 0);
        let [presence, offsets, data] = [4, 8, 12].map(|field| u32_at(batch, at + field));
        assert!([presence, offsets, data].iter().all(|section| section % 8 == 0), "padded");
        assert!(!all || presence == 0);
        let cell = |row: usize| {
            let is_missing = !all && batch[presence + row / 8] >> (row % 8) & 1 == 0;
            let row = if constant { 0 } else { row };
            let read = if kind == 3 {
                DecodedCell::Number(i64::from_le_bytes(batch[data + 8 * row..][..8].try_into().unwrap()))
            } else {
                let [start, end] = [row, row + 1].map(|index| u32_at(batch, offsets + 4 * index));
                DecodedCell::Bytes(batch[data + start..data + end].to_vec())
            };
            assert!(
                !is_missing || [DecodedCell::Number(0), text("")].contains(&read),
                "a missing cell contains {read:?}"
            );
            if is_missing { DecodedCell::Missing } else { read }
        };
        (u32_at(batch, at) & 0xffff, kind, (0..n).map(cell).collect())
    };
    (0..columns).map(|index| column(16 + 16 * index)).collect()
}

fn write(columns: &mut BatchEncoder, filter: &[Field], messages: &Messages<'_>, rows: &[u32]) -> Vec<u8> {
    let mapping = &mut None;
    let mapping = ColumnMapping::of(mapping, filter, messages.fields());
    columns.write(messages, rows, mapping).unwrap().to_vec()
}

/// Constructor of a batch view.
type NewView = fn(Arc<[Field]>) -> Messages<'static>;

/// Both property layouts of a view.
const FORMS: [NewView; 2] = [Messages::new, Messages::for_components];

fn property(name: &str) -> Field {
    Field::Property(name.into())
}

fn text(text: &str) -> DecodedCell {
    DecodedCell::Bytes(text.as_bytes().to_vec())
}

#[test]
fn distinguishes_missing_and_empty_text() {
    let filter = [property("a"), property("b"), Field::Number("b".into()), Field::Number("a".into())];
    for new in FORMS {
        let mut messages = new(filter.to_vec().into()).recycle();
        for value in
            [Some(""), None, Some("x"), Some("grüße"), Some("0123456789"), Some("0123456789abcdefXYZ")]
        {
            let mut row = messages.row();
            row.property("b", "1234");
            if let Some(value) = value {
                row.property("a", value);
            }
        }
        let mut columns = BatchEncoder::new(&filter);
        let batch = read(&write(&mut columns, &filter, &messages, &[0, 1, 2, 3, 4, 5]));
        let a = vec![
            text(""),
            DecodedCell::Missing,
            text("x"),
            text("grüße"),
            text("0123456789"),
            text("0123456789abcdefXYZ"),
        ];
        assert_eq!(batch[0], (0, 2, a));
        assert_eq!(batch[1], (1, 2, (0..6).map(|_| text("1234")).collect()));
        assert_eq!(batch[2], (2, 3, (0..6).map(|_| DecodedCell::Number(1234)).collect()));
        assert_eq!(batch[3].2[3..5], [DecodedCell::Missing, DecodedCell::Number(123_456_789)]);
        let some = read(&write(&mut columns, &filter, &messages, &[1, 4]));
        assert_eq!(some[0].2, [DecodedCell::Missing, text("0123456789")]);
        assert_eq!(some[3].2, [DecodedCell::Missing, DecodedCell::Number(123_456_789)]);
    }
}

#[test]
fn values_of_every_length_round_trip() {
    let filter = [property("a")];
    let alphabet: String = ('a'..='z').cycle().take(300).collect();
    let lists: Vec<[(&str, &str); 1]> = (0..300).map(|len| [("a", &alphabet[..len])]).collect();
    let rows: Vec<u32> = (0..300).collect();
    for new in FORMS {
        let mut messages = new(filter.to_vec().into()).recycle();
        let first = messages.append(lists.len());
        messages.fill_properties(first, lists.iter().map(|list| &list[..]));
        let batch = read(&write(&mut BatchEncoder::new(&filter), &filter, &messages, &rows));
        assert_eq!(batch[0].2, (0..300).map(|len| text(&alphabet[..len])).collect::<Vec<_>>());
    }
}

#[test]
fn reused_buffer_has_no_stale_data() {
    let filter = [property("a"), Field::EventTime];
    let long = "y".repeat(5000);
    let mut columns = BatchEncoder::new(&filter);
    for (value, n) in [("x", 70), (&*long, 3), ("zz", 9), ("", 64)] {
        let mut messages = Messages::new(filter.to_vec().into());
        for at in 0..n {
            let mut row = messages.row();
            if at % 3 != 2 {
                row.property("a", value);
                row.number(&Field::EventTime, -at);
            }
        }
        let rows: Vec<u32> = (0..n as u32).collect();
        let batch = read(&write(&mut columns, &filter, &messages, &rows));
        for (at, (a, time)) in batch[0].2.iter().zip(&batch[1].2).enumerate() {
            let expected = if at % 3 == 2 {
                (DecodedCell::Missing, DecodedCell::Missing)
            } else {
                (text(value), DecodedCell::Number(-(at as i64)))
            };
            assert_eq!((a, time), (&expected.0, &expected.1), "{at}");
        }
    }
}

#[test]
fn shared_text_is_written_once() {
    let filter = [Field::Topic];
    let topic = String::from("persistent://a/b/c");
    let other = String::from("persistent://a/b/d");
    let mut messages = Messages::new(filter.to_vec().into());
    for _ in 0..100 {
        messages.row().text(&Field::Topic, &topic);
    }
    messages.row().text(&Field::Topic, &other);
    let mut columns = BatchEncoder::new(&filter);
    let rows: Vec<u32> = (0..100).collect();
    let shared = write(&mut columns, &filter, &messages, &rows);
    assert!(shared.len() < 100, "{}", shared.len());
    assert_eq!(read(&shared)[0].2, (0..100).map(|_| text(&topic)).collect::<Vec<_>>());
    let mixed = read(&write(&mut columns, &filter, &messages, &[0, 100]));
    assert_eq!(mixed[0].2, [text(&topic), text(&other)]);
}

#[test]
fn only_small_payloads_are_inlined() {
    let filter = [Field::Payload];
    let mut messages = Messages::new(filter.to_vec().into());
    let payloads = [vec![0xff; MAX_INLINE_PAYLOAD_BYTES], vec![7; MAX_INLINE_PAYLOAD_BYTES + 1], vec![]]
        .map(Bytes::from);
    for payload in &payloads {
        messages.row().payload(payload);
    }
    messages.row();
    let batch = read(&write(&mut BatchEncoder::new(&filter), &filter, &messages, &[0, 1, 2, 3]));
    let expected = vec![
        DecodedCell::Bytes(payloads[0].to_vec()),
        DecodedCell::Missing,
        DecodedCell::Bytes(vec![]),
        DecodedCell::Missing,
    ];
    assert_eq!(batch[0], (0, 1, expected));
}

#[test]
fn absent_fields_have_no_column() {
    let mut messages = Messages::new([property("b"), property("x")].to_vec().into());
    messages.row().property("b", "1");
    let filter = [property("a"), property("b")];
    let batch = read(&write(&mut BatchEncoder::new(&filter), &filter, &messages, &[0]));
    assert_eq!(batch, [(1, 2, vec![text("1")])]);
}

#[test]
fn oversized_batch_is_rejected() {
    let filter = [property("a")];
    let large = "x".repeat(1 << 20);
    for new in FORMS {
        let mut messages = new(filter.to_vec().into()).recycle();
        for _ in 0..65 {
            messages.row().property("a", &large);
        }
        let rows: Vec<u32> = (0..65).collect();
        let mut columns = BatchEncoder::new(&filter);
        let mapping = &mut None;
        let failure = columns
            .write(&messages, &rows, ColumnMapping::of(mapping, &filter, messages.fields()))
            .unwrap_err();
        assert_eq!(failure.kind, CallFailureKind::Memory);
        let alone = read(&write(&mut columns, &filter, &messages, &[3]));
        assert_eq!(alone[0].2, [text(&large)]);
    }
}

#[test]
fn large_value_does_not_inflate_later_batches() {
    let filter = [property("a"), property("b")];
    let large = "x".repeat(5 << 20);
    let mut messages = Messages::new(filter.to_vec().into());
    messages.row().property("a", &large);
    for _ in 0..2000 {
        messages.row().property("b", "small");
    }
    let mut columns = BatchEncoder::new(&filter);
    let rows: Vec<u32> = (0..2001).collect();
    for rows in [&rows[..1], &rows[1..], &rows[..]] {
        let batch = write(&mut columns, &filter, &messages, rows);
        let texts =
            if rows[0] == 0 { large.len() } else { 0 } + 5 * rows.iter().filter(|row| **row > 0).count();
        assert!(batch.len() <= texts + 2 * (5 * rows.len() + 64), "{} rows: {}", rows.len(), batch.len());
    }
    assert!(columns.columns.iter().all(|column| column.row_estimate <= MAX_INLINE_PAYLOAD_BYTES));
}

/// Arbitrary messages and row subsets round-trip; see `tests/fuzz.rs`.
#[test]
fn fuzz_batches_round_trip() {
    let filter = [
        property("a"),
        Field::PublishTime,
        property("b"),
        Field::OrderingKey,
        Field::Topic,
        Field::Number("c".into()),
    ];
    let mut columns = BatchEncoder::new(&filter);
    let seeds = [b"some text of which cells are made".to_vec(), "grüße \u{1f980}".repeat(40).into_bytes()];
    weir_fuzz::fuzz(&seeds, |bytes, rng| {
        let n = 1 + rng.below(40);
        let valid = String::from_utf8_lossy(bytes);
        // The end offset of each cell's text, or `None` for a missing cell.
        let mut end = || (rng.below(3) > 0).then(|| valid.floor_char_boundary(rng.below(valid.len() + 1)));
        let cells: Vec<[Option<usize>; 4]> = (0..n).map(|_| [end(), end(), end(), end()]).collect();
        let numbers: Vec<Option<String>> =
            cells.iter().map(|[a, ..]| a.map(|end| (end as i64 - 9).to_string())).collect();
        let mut messages = FORMS[rng.below(2)](filter.to_vec().into()).recycle();
        for ([a, number, b, key], c) in cells.iter().zip(&numbers) {
            let mut row = messages.row();
            if let Some(end) = a {
                row.property("a", &valid[..*end]);
            }
            if let Some(number) = number {
                row.number(&Field::PublishTime, *number as i64 - 20);
            }
            if let Some(end) = b {
                row.property("b", &valid[..*end]);
            }
            if let Some(c) = c {
                row.property("c", c);
            }
            if let Some(end) = key {
                row.bytes(&Field::OrderingKey, &valid.as_bytes()[*end..]);
            }
        }
        messages.fill_text(&Field::Topic, 0, "the topic");
        let rows: Vec<u32> = (0..n as u32).filter(|_| rng.below(4) > 0).collect();
        if rows.is_empty() {
            return;
        }
        let found = read(&write(&mut columns, &filter, &messages, &rows));
        assert_eq!(found.iter().map(|(slot, kind, _)| (*slot, *kind)).collect::<Vec<_>>(), {
            [(0, 2), (1, 3), (2, 2), (3, 1), (4, 2), (5, 3)]
        });
        for (at, row) in rows.iter().enumerate() {
            let [a, number, b, key] = cells[*row as usize];
            let until = |end: Option<usize>| end.map_or(DecodedCell::Missing, |end| text(&valid[..end]));
            let expected = [
                until(a),
                number.map_or(DecodedCell::Missing, |number| DecodedCell::Number(number as i64 - 20)),
                until(b),
                key.map_or(DecodedCell::Missing, |end| DecodedCell::Bytes(valid.as_bytes()[end..].to_vec())),
                text("the topic"),
                a.map_or(DecodedCell::Missing, |end| DecodedCell::Number(end as i64 - 9)),
            ];
            for (column, expected) in found.iter().zip(expected) {
                assert_eq!(column.2[at], expected);
            }
        }
    });
}
