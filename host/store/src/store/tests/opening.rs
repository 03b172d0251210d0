//! Tests of opening a directory that has another format, is in use, or was left by an interrupted start.

use super::*;

#[test]
fn unsupported_format_is_rejected_without_changes() {
    let folder = folder();
    append(&open(&folder), A, b"a", 1).unwrap();
    let file = folder.path().join("format");
    let refused = |content: Option<&[u8]>| {
        match content {
            Some(content) => fs::write(&file, content).unwrap(),
            None => fs::remove_file(&file).unwrap(),
        }
        let error = Store::open(folder.path(), Options::default()).err().expect("opening fails").to_string();
        error
            .strip_prefix(&folder.path().display().to_string())
            .expect("the error names the directory")
            .to_owned()
    };
    let ours = fs::read(&file).unwrap();
    assert_eq!(
        refused(Some(b"weir store format 8\n")),
        " has data format 8, but this weir reads formats up to 7"
    );
    assert_eq!(
        refused(Some(b"weir store format 0\n")),
        " has data format 0, but this weir reads formats up to 7"
    );
    assert_eq!(
        refused(Some(b"\xff\xfe")),
        " has data format unknown (the `format` file is not text), but this weir reads formats up to \
             7"
    );
    assert_eq!(
        refused(None),
        " has data format unknown (the `format` file is missing), but this weir reads formats up to 7"
    );
    fs::write(&file, ours).unwrap();
    assert_eq!(payloads(&open(&folder), A), ["a"]);
}

#[test]
fn older_format_is_upgraded() {
    let folder = folder();
    let file = folder.path().join("format");
    append(&open(&folder), A, b"a", 1).unwrap();
    fs::write(&file, "weir store format 1\n").unwrap();
    assert_eq!(payloads(&open(&folder), A), ["a"]);
    assert_eq!(fs::read_to_string(&file).unwrap(), "weir store format 7\n");
}

#[test]
fn directory_in_use_is_rejected_until_released() {
    let folder = folder();
    let store = open(&folder);
    let records = store.records();
    drop(store);
    let error = Store::open(folder.path(), Options::default())
        .err()
        .expect("the records handle still holds the lock");
    assert_eq!(error.to_string(), format!("{} is in use by another process", folder.path().display()));
    drop(records);
    open(&folder);
}

#[test]
fn interrupted_first_start_is_cleaned_up() {
    let folder = folder();
    fs::create_dir_all(folder.path().join("engine.new/keyspaces")).unwrap();
    fs::write(folder.path().join("engine.new/0.jnl"), b"half").unwrap();
    append(&open(&folder), A, b"a", 1).unwrap();
    assert_eq!(payloads(&open(&folder), A), ["a"]);
}
