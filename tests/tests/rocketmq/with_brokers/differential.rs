//! The sample of the RocketMQ differential test, a script that starts its own servers. `make full-rocketmq` runs the
//! whole matrix.

use weir_tests::weir::binary;
use weir_tests::{python, target};

#[test]
fn consumers_observe_what_they_would_on_rocketmq() {
    let mut command = python::command("suites/gateway_rocketmq_differential.py");
    let output = command.arg("--weir").arg(binary()).arg("--target").arg(target()).output().unwrap();
    let printed = [output.stderr, output.stdout].concat();
    assert!(output.status.success(), "{}\n{}", output.status, String::from_utf8_lossy(&printed));
}
