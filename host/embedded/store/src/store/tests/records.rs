//! Tests of records, cursors and topic IDs.

use super::*;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Tenant {
    name: String,
    clusters: Vec<String>,
}

#[test]
fn records_are_stored_by_table_and_key() {
    let dir = temp_dir();
    let records = open(&dir).records();
    let tenant = |name: &str| Tenant { name: name.to_owned(), clusters: vec!["one".to_owned()] };
    for key in ["b/1", "a/2", "a/1", "a/ü", "aa"] {
        records.put("tenants", key, &tenant(key)).unwrap();
    }
    records.put("tenant", "sa/1", &tenant("of another table")).unwrap();
    let keys = |prefix| -> Vec<String> {
        records.scan::<Tenant>("tenants", prefix).unwrap().into_iter().map(|(key, _)| key).collect()
    };
    assert_eq!(keys("a/"), ["a/1", "a/2", "a/ü"]);
    assert_eq!(keys(""), ["a/1", "a/2", "a/ü", "aa", "b/1"]);
    records.put("tenants", "a/1", &tenant("changed")).unwrap();
    assert_eq!(records.get("tenants", "a/1").unwrap(), Some(tenant("changed")));
    records.delete("tenants", "a/1").unwrap();
    records.delete("tenants", "never there").unwrap();
    assert_eq!(records.get::<Tenant>("tenants", "a/1").unwrap(), None);
    let error = records.get::<u32>("tenants", "aa").unwrap_err();
    assert_eq!(error.to_string(), "cannot serialize or deserialize record \"aa\" of table tenants");
}

#[test]
fn cursors_are_stored_by_topic_and_subscription() {
    let dir = temp_dir();
    let store = open(&dir);
    let records = store.records();
    let at =
        |entry| CursorState { mark_delete: Some(Position { ledger: 1, entry }), ..CursorState::default() };
    records.put_cursor(A, "late", &at(1)).unwrap();
    records.put_cursor(A, "late", &at(2)).unwrap();
    records.put_cursor(A, "all", &CursorState::default()).unwrap();
    records.put_cursor(B, "late", &at(9)).unwrap();
    let expected = [("all".to_owned(), CursorState::default()), ("late".to_owned(), at(2))];
    assert_eq!(records.cursors(A).unwrap(), expected);
    records.delete_cursor(A, "all").unwrap();
    assert_eq!(records.cursors(A).unwrap(), expected[1..]);
    let long = "s".repeat(40_000);
    assert!(matches!(records.put_cursor(A, &long, &at(1)), Err(StoreError::KeyTooLong { .. })));
}

#[test]
fn topic_ids_are_unique() {
    let dir = temp_dir();
    let mut ids = Vec::new();
    for _ in 0..2 {
        let records = open(&dir).records();
        let threads: Vec<_> = (0..4)
            .map(|_| {
                let records = records.clone();
                std::thread::spawn(move || {
                    (0..5).map(|_| records.new_topic_id().unwrap()).collect::<Vec<_>>()
                })
            })
            .collect();
        ids.extend(threads.into_iter().flat_map(|thread| thread.join().unwrap()));
    }
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), 40);
}
