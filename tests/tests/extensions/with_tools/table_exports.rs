//! Lookup tables from the exports of `sqlite3` and pandas. The script can also use PostgreSQL and MariaDB.

use std::process::Command;

use weir_tests::weir::binary;
use weir_tests::{python, workspace};

#[test]
fn filtering_by_an_export_equals_the_join() {
    let script = workspace().join("tests/python/table_exports.py");
    let output =
        Command::new(python::interpreter()).arg(script).arg("--weir").arg(binary()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
