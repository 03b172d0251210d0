//! Entry tests: ordering, positions, ledgers, reads and reopening.

use super::*;

#[test]
fn appended_bytes_are_read_back_unchanged() {
    let dir = temp_dir();
    let store = open(&dir);
    let large: Vec<u8> = (0..3_000_000_u32).map(|i| i.to_le_bytes()[0] ^ i.to_le_bytes()[2]).collect();
    for (bytes, messages) in [(&b""[..], 1), (b"\0\xff", 7), (&large, 1000)] {
        append(&store, A, bytes, messages).unwrap();
    }
    let read = read_all(&store, A);
    assert_eq!(read.iter().map(|entry| entry.messages).collect::<Vec<_>>(), [1, 7, 1000]);
    assert_eq!(read[0].bytes, Bytes::new());
    assert_eq!(read[1].bytes, Bytes::from_static(b"\0\xff"));
    assert!(read[2].bytes == large);
}

#[test]
fn callbacks_run_in_append_order() {
    let dir = temp_dir();
    let store = open_rolling(&dir, 300);
    let log = store.entries();
    let (sender, results) = unbounded();
    for i in 0..5_000_u32 {
        send(&*log, if i % 3 == 0 { B } else { A }, &i.to_le_bytes(), 1, &sender);
    }
    let acknowledged: Vec<Position> = (0..5_000).map(|_| wait(&results).unwrap()).collect();
    let positions_of = |wanted: TopicId| -> Vec<Position> {
        let topic = |i: usize| if i.is_multiple_of(3) { B } else { A };
        (0..5_000).filter(|&i| topic(i) == wanted).map(|i| acknowledged[i]).collect()
    };
    for topic in [A, B] {
        let stored: Vec<Position> = read_all(&store, topic).iter().map(|entry| entry.position).collect();
        assert_eq!(positions_of(topic), stored, "acknowledged and stored positions of {topic:?}");
        assert!(stored.is_sorted());
    }
    let values: Vec<u32> = read_all(&store, B)
        .iter()
        .map(|entry| u32::from_le_bytes(entry.bytes[..].try_into().unwrap()))
        .collect();
    assert_eq!(values, (0..5_000).step_by(3).collect::<Vec<_>>());
}

/// Entries are stored in runs, so the required bytes can appear to match across the boundary of two entries.
#[test]
fn required_bytes_do_not_change_search_results() {
    let dir = temp_dir();
    let store = open_rolling(&dir, 700);
    let (sender, results) = unbounded();
    // Varied strings of a few letters, in pseudo-random order.
    let entry = |n: usize| -> Vec<u8> { (0..n % 23).map(|at| b"abc"[n * 7 % (at + 5) % 3]).collect() };
    (0..2_000).for_each(|n| send(&*store.entries(), A, &entry(n), 1, &sender));
    let positions: Vec<Position> = (0..2_000).map(|_| wait(&results).unwrap()).collect();
    for required_bytes in [&b"a"[..], b"ab", b"bca", b"ccccc"] {
        let wanted =
            |bytes: &[u8]| bytes.windows(required_bytes.len()).any(|window| window == required_bytes);
        for from in [0, 1, 333, 699, 1_900].map(|index| positions[index]) {
            for max_entries in [1, 5, usize::MAX] {
                for limit in [1, 9, 400, usize::MAX] {
                    for (max_bytes, max_scanned) in [(limit, usize::MAX), (usize::MAX, limit)] {
                        let all = Search {
                            max_entries,
                            max_bytes,
                            max_scanned,
                            required_bytes: b"",
                            predicate: &wanted,
                        };
                        let found = store.entries().search(A, from, all).unwrap();
                        let with_required =
                            store.entries().search(A, from, Search { required_bytes, ..all }).unwrap();
                        assert_eq!((with_required.entries, with_required.last), (found.entries, found.last));
                    }
                }
            }
        }
    }
}

#[test]
fn entry_ids_restart_at_zero_after_rollover() {
    let dir = temp_dir();
    let store = open_rolling(&dir, 3);
    let positions: Vec<(u64, u64)> = (0..8)
        .map(|_| append(&store, A, b"x", 1).unwrap())
        .map(|position| (position.ledger, position.entry))
        .collect();
    let first = positions[0].0;
    let expected: Vec<(u64, u64)> = (0..8).map(|i| (first + i / 3, i % 3)).collect();
    assert_eq!(positions, expected);
}

#[test]
fn ledger_ids_are_never_reused_across_restarts() {
    let dir = temp_dir();
    let mut seen = Vec::new();
    for _ in 0..3 {
        let store = open(&dir);
        for topic in [A, B] {
            seen.push(append(&store, topic, b"x", 1).unwrap().ledger);
        }
        delete(&store, B);
    }
    assert!(seen.windows(2).all(|pair| pair[0] < pair[1]), "{seen:?}");
}

#[test]
fn reads_span_ledgers_and_respect_limits() {
    let dir = temp_dir();
    let store = open_rolling(&dir, 2);
    let positions: Vec<Position> =
        (0..7).map(|i| append(&store, A, format!("{i:04}").as_bytes(), 1).unwrap()).collect();
    let log = store.entries();
    let read = |from, entries, bytes| -> Vec<Position> {
        log.read(A, from, entries, bytes).unwrap().iter().map(|entry| entry.position).collect()
    };
    assert_eq!(read(positions[1], 4, usize::MAX), positions[1..5]);
    assert_eq!(read(positions[3], usize::MAX, usize::MAX), positions[3..]);
    assert_eq!(read(positions[0], 100, 11), positions[..2], "two entries of 4 bytes fit into 11");
    assert_eq!(
        read(positions[0], 100, 0),
        positions[..1],
        "the first entry is returned regardless of its size"
    );
    assert_eq!(read(positions[0], 0, 100), []);
    let beyond = Position { entry: positions[6].entry + 1, ..positions[6] };
    assert_eq!(read(beyond, 100, 100), []);
    let between = Position { entry: 99, ..positions[1] };
    assert_eq!(read(between, 1, 100), positions[2..3], "a missing position resolves to the next entry");
}

#[test]
fn topics_are_isolated() {
    let dir = temp_dir();
    let store = open(&dir);
    append(&store, B, b"b", 1).unwrap();
    append(&store, TopicId(u64::MAX), b"m", 1).unwrap();
    assert_eq!(read_all(&store, A), []);
    assert_eq!(store.entries().bounds(A).unwrap(), None);
    assert_eq!(store.entries().count_after(A, None).unwrap(), Counts::default());
    assert_eq!(payloads(&store, TopicId(u64::MAX)), ["m"]);
}

#[test]
fn bounds_and_counts_match_the_entries() {
    let dir = temp_dir();
    let store = open_rolling(&dir, 2);
    let positions: Vec<Position> = (1..=5).map(|i| append(&store, A, &[0; 10], i).unwrap()).collect();
    let log = store.entries();
    assert_eq!(log.bounds(A).unwrap(), Some((positions[0], positions[4])));
    assert_eq!(log.count_after(A, None).unwrap(), Counts { entries: 5, messages: 15, bytes: 50 });
    for (i, position) in positions.iter().enumerate() {
        let counts = log.count_after(A, Some(*position)).unwrap();
        let rest = &[1, 2, 3, 4, 5][i + 1..];
        assert_eq!(counts.entries, rest.len() as u64);
        assert_eq!(counts.messages, rest.iter().sum::<u64>());
        assert_eq!(counts.bytes, 10 * rest.len() as u64);
    }
}

#[test]
fn all_data_survives_reopening() {
    let dir = temp_dir();
    let cursor = CursorState {
        mark_delete: Some(Position { ledger: 0, entry: 3 }),
        acked_ranges: vec![(Position { ledger: 0, entry: 7 }, Position { ledger: 4, entry: 8 })],
        partly_acked: vec![(Position { ledger: 0, entry: 5 }, vec![1, 4])],
        filtered: Some(crate::CursorFilterState::default()),
        ..CursorState::default()
    };
    let before = {
        let store = open(&dir);
        for i in 0..10 {
            append(&store, A, format!("{i}").as_bytes(), 2).unwrap();
        }
        store.records().put("topics", "a", &"A".to_owned()).unwrap();
        store.records().put_cursor(A, "sub", &cursor).unwrap();
        read_all(&store, A)
    };
    let (store, recovered) = Store::open(dir.path(), Options::default()).unwrap();
    assert_eq!(recovered, RecoveryReport { topics: 1, repairs: Vec::new() });
    assert_eq!(read_all(&store, A), before);
    assert_eq!(store.records().get("topics", "a").unwrap(), Some("A".to_owned()));
    assert_eq!(store.records().cursors(A).unwrap(), [("sub".to_owned(), cursor)]);
    append(&store, A, b"10", 2).unwrap();
    assert_eq!(
        store.entries().count_after(A, None).unwrap().messages,
        22,
        "counts continue after the restart"
    );
}
