//! Lookup tables from the exports of `sqlite3` and pandas. The script can also use PostgreSQL and MariaDB.

use weir_tests::python;
use weir_tests::weir::binary;

#[test]
fn filtering_by_an_export_equals_the_join() {
    let output = python::command("suites/table_exports.py").arg("--weir").arg(binary()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
