//! Golden files: files in the repository that tests generate and compare with observed behaviour.

use std::fs;
use std::path::Path;

/// Environment variable that makes tests regenerate the golden files.
pub const WRITE: &str = "WEIR_TESTS_WRITE";

/// Compares a golden file with the expected content, or writes it if [`WRITE`] is set.
///
/// # Panics
/// Panics if they differ. The message shows the first differing line, the `make` target that regenerates the
/// file, and `details`.
#[track_caller]
pub fn check(path: &Path, expected: &str, make: &str, details: &str) {
    if std::env::var_os(WRITE).is_some() {
        fs::create_dir_all(path.parent().expect("the file has a parent directory"))
            .expect("the directory is created");
        fs::write(path, expected).expect("the file is written");
        return;
    }
    let stored = fs::read_to_string(path).unwrap_or_default();
    let mut lines = stored.lines().zip(expected.lines());
    let first = lines.find(|(stored, expected)| stored != expected);
    assert!(
        stored == expected,
        "{} is out of date; regenerate it with `make {make}`.\nstored and observed: \
             {first:#?}\n{details}",
        path.display()
    );
}
