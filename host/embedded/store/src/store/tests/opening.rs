//! Tests of opening a directory that has another format, is in use, or was left by an interrupted start.

use super::*;

#[test]
fn unsupported_format_is_rejected_without_changes() {
    let dir = temp_dir();
    append(&open(&dir), A, b"a", 1).unwrap();
    let file = dir.path().join("format");
    let open_error = |content: Option<&[u8]>| {
        match content {
            Some(content) => fs::write(&file, content).unwrap(),
            None => fs::remove_file(&file).unwrap(),
        }
        let error = Store::open(dir.path(), Options::default()).err().expect("opening fails").to_string();
        error
            .strip_prefix(&dir.path().display().to_string())
            .expect("the error names the directory")
            .to_owned()
    };
    let original = fs::read(&file).unwrap();
    assert_eq!(
        open_error(Some(b"weir store format 8\n")),
        " has data format 8, but this weir reads formats up to 7"
    );
    assert_eq!(
        open_error(Some(b"weir store format 0\n")),
        " has data format 0, but this weir reads formats up to 7"
    );
    assert_eq!(
        open_error(Some(b"\xff\xfe")),
        " has data format unknown (the `format` file is not text), but this weir reads formats up to \
             7"
    );
    assert_eq!(
        open_error(None),
        " has data format unknown (the `format` file is missing), but this weir reads formats up to 7"
    );
    fs::write(&file, original).unwrap();
    assert_eq!(payloads(&open(&dir), A), ["a"]);
}

#[test]
fn older_format_is_upgraded() {
    let dir = temp_dir();
    let file = dir.path().join("format");
    append(&open(&dir), A, b"a", 1).unwrap();
    fs::write(&file, "weir store format 1\n").unwrap();
    assert_eq!(payloads(&open(&dir), A), ["a"]);
    assert_eq!(fs::read_to_string(&file).unwrap(), "weir store format 7\n");
}

#[test]
fn directory_in_use_is_rejected_until_released() {
    let dir = temp_dir();
    let store = open(&dir);
    let records = store.records();
    drop(store);
    let error =
        Store::open(dir.path(), Options::default()).err().expect("the records handle still holds the lock");
    assert_eq!(error.to_string(), format!("{} is in use by another process", dir.path().display()));
    drop(records);
    open(&dir);
}

#[test]
fn interrupted_first_start_is_cleaned_up() {
    let dir = temp_dir();
    fs::create_dir_all(dir.path().join("engine.new/keyspaces")).unwrap();
    fs::write(dir.path().join("engine.new/0.jnl"), b"half").unwrap();
    append(&open(&dir), A, b"a", 1).unwrap();
    assert_eq!(payloads(&open(&dir), A), ["a"]);
}
