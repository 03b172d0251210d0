//! Filters agree with what a stock consumer decodes, for each schema type of the Java, Go and Python clients.
//!
//! `tests/python/suites/payload_filters.py` runs the clients' tables, and prints every disagreement.
//! `payload_redaction.py` does the same for redacted messages.

use serde_json::json;
use weir_tests::security::setting;
use weir_tests::weir::{Home, Weir};
use weir_tests::{python, require, target};

/// Runs all rows against a weir with these settings, in a namespace that allows backward-compatible schemas.
pub(crate) fn check(home: Home, namespace: &str) {
    let weir = start(home);
    run("payload_redaction.py", &weir, namespace, &[]);
    run("payload_filters.py", &weir, namespace, &["--target"]);
}

fn start(home: Home) -> Weir {
    let built = target().join("pulsar/payloads");
    for name in ["java/.ready", "go", "v1.binpb"] {
        require(&built.join(name), "payload-drivers");
    }
    let descriptor_set = json!(built.join("v1.binpb"));
    let config = format!(
        r#"
        [[payloads]]
        pattern = ".*-described"
        descriptor-set = {descriptor_set}
        message-type = "shop.Order"

        [[payloads]]
        pattern = ".*-big-endian"
        byte-order = "big"

        [[payloads]]
        pattern = ".*-little-endian"
        byte-order = "little"
        "#
    );
    let key = home.directory().join("hash.key");
    std::fs::write(&key, "the key of the payload test\n").unwrap();
    let home = home.config(&config).set(&setting("plugins.hash-key-file", &key));
    home.set("broker.withhold-initial-backoff=20ms").set("broker.quarantine-after=2").start()
}

/// Runs a suite. Its last argument, after `options`, is the target directory.
fn run(script: &str, weir: &Weir, namespace: &str, options: &[&str]) {
    let mut command = python::command(&format!("suites/{script}"));
    command.arg(weir.service_url()).arg(format!("http://{}", weir.admin)).arg(namespace);
    let output = command.args(options).arg(target()).output().unwrap();
    let printed = [output.stderr, output.stdout].concat();
    assert!(output.status.success(), "{}\n{}", output.status, String::from_utf8_lossy(&printed));
}

mod full {
    use super::*;

    #[test]
    fn embedded_broker_filters_what_stock_consumers_decode() {
        check(Home::new().set("broker.schema-compatibility=BACKWARD"), "public/default");
    }

    /// Before 0.22, Go sends no schema version outside a batch.
    #[test]
    fn filters_agree_with_the_older_go_client() {
        require(&target().join("pulsar/payloads/go-older"), "older-go");
        let weir = start(Home::new().set("broker.schema-compatibility=BACKWARD"));
        run("payload_filters.py", &weir, "public/default", &["--client", "go-older", "--target"]);
    }
}
