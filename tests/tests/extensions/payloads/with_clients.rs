//! Filters agree with what a stock consumer decodes, for each schema type of the Java, Go and Python clients.
//!
//! `tests/python/suites/payload_filters.py` runs the clients' tables, and prints every disagreement.
//! `payload_redaction.py` does the same for redacted messages.

use serde_json::json;
use weir_tests::security::setting;
use weir_tests::weir::Home;
use weir_tests::{python, require, target};

/// Runs all rows against a weir with these settings, in a namespace that allows backward-compatible schemas.
pub(crate) fn check(home: Home, namespace: &str) {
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
    let weir = home.set("broker.withhold-initial-backoff=20ms").set("broker.quarantine-after=2").start();

    for (script, option) in [("payload_redaction.py", None), ("payload_filters.py", Some("--target"))] {
        let mut command = python::command(&format!("suites/{script}"));
        command.arg(weir.service_url()).arg(format!("http://{}", weir.admin)).arg(namespace);
        let output = command.args(option).arg(target()).output().unwrap();
        let printed = [output.stderr, output.stdout].concat();
        assert!(output.status.success(), "{}\n{}", output.status, String::from_utf8_lossy(&printed));
    }
}

mod full {
    use super::*;

    #[test]
    fn embedded_broker_filters_what_stock_consumers_decode() {
        check(Home::new().set("broker.schema-compatibility=BACKWARD"), "public/default");
    }
}
