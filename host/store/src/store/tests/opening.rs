//! The folder: of another format, in use, left by a start that was interrupted.

use super::*;

#[test]
fn a_folder_of_another_format_is_refused_and_left_alone() {
    let folder = folder();
    append(&open(&folder), A, b"a", 1).unwrap();
    let file = folder.path().join("format");
    let refused = |content: Option<&[u8]>| {
        match content {
            Some(content) => fs::write(&file, content).unwrap(),
            None => fs::remove_file(&file).unwrap(),
        }
        let error = Store::open(folder.path(), Options::default()).err().expect("is refused").to_string();
        error.strip_prefix(&folder.path().display().to_string()).expect("names the folder").to_owned()
    };
    let ours = fs::read(&file).unwrap();
    assert_eq!(
        refused(Some(b"weir store format 8\n")),
        " holds data of format 8, this weir reads formats up to 7"
    );
    assert_eq!(
        refused(Some(b"weir store format 0\n")),
        " holds data of format 0, this weir reads formats up to 7"
    );
    assert_eq!(
        refused(Some(b"\xff\xfe")),
        " holds data of format unknown (its file `format` is not text), this weir reads formats up to 7"
    );
    assert_eq!(
        refused(None),
        " holds data of format unknown (its file `format` is missing), this weir reads formats up to 7"
    );
    fs::write(&file, ours).unwrap();
    assert_eq!(payloads(&open(&folder), A), ["a"]);
}

#[test]
fn a_folder_of_the_format_before_is_taken_up() {
    let folder = folder();
    let file = folder.path().join("format");
    append(&open(&folder), A, b"a", 1).unwrap();
    fs::write(&file, "weir store format 1\n").unwrap();
    assert_eq!(payloads(&open(&folder), A), ["a"]);
    assert_eq!(fs::read_to_string(&file).unwrap(), "weir store format 7\n");
}

#[test]
fn a_folder_in_use_is_refused_until_it_is_free() {
    let folder = folder();
    let store = open(&folder);
    let records = store.records();
    drop(store);
    let error = Store::open(folder.path(), Options::default()).err().expect("records still hold it");
    assert_eq!(error.to_string(), format!("{} is in use by another process", folder.path().display()));
    drop(records);
    open(&folder);
}

#[test]
fn a_first_start_that_was_interrupted_leaves_nothing_in_the_way() {
    let folder = folder();
    fs::create_dir_all(folder.path().join("engine.new/keyspaces")).unwrap();
    fs::write(folder.path().join("engine.new/0.jnl"), b"half").unwrap();
    append(&open(&folder), A, b"a", 1).unwrap();
    assert_eq!(payloads(&open(&folder), A), ["a"]);
}
