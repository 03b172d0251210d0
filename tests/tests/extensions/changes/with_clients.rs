//! Every message is evaluated by a state that someone chose.
//! `tests/python/suites/changes` has the model and the scenarios.

use weir_tests::weir::binary;
use weir_tests::{python, target};

pub(crate) fn run(arguments: &[&str]) {
    let mut command = python::command("suites/gateway_changes.py");
    command.args(arguments);
    let output = command.arg("--weir").arg(binary()).arg("--target").arg(target()).output().unwrap();
    let printed = [output.stderr, output.stdout].concat();
    assert!(output.status.success(), "{}\n{}", output.status, String::from_utf8_lossy(&printed));
}

#[test]
fn every_route_gives_the_old_outcome_or_the_previewed_one() {
    run(&["--only", "embedded-(?!apply|follow)", "--length=1"]);
}
