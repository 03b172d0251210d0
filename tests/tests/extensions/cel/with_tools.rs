//! The Avro helper of the Rust SDK.

use std::process::Command;

use serde_json::{Value, json};
use weir_tests::weir::Home;
use weir_tests::{http, stock};

use crate::extensions::cel::with_clients::{check_avro, run};

#[test]
fn rust_component_decodes_avro_across_a_schema_change() {
    const CLASS: &str = "demo.LargeOrders";
    let target = weir_tests::target().join("guest-avro");
    let built = Command::new("cargo")
        .args(["build", "--locked", "--target", "wasm32-wasip2", "--target-dir"])
        .arg(&target)
        .current_dir(weir_tests::workspace().join("tests/sdk/avro"))
        .output()
        .unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    let weir = Home::new().start();
    let _ = weir
        .register(CLASS, &std::fs::read(target.join("wasm32-wasip2/debug/guest_avro.wasm")).unwrap())
        .ok();
    // The first producer's schema equals this one, so the component gets the comment.
    let definition = r#"/** Licence. **/ {"type": "record", "name": "Schemas.Number", // The Java class.
        "fields": [{"name": "amount", "type": "int"}]}"#;
    let schema = json!({ "type": "AVRO", "schema": definition });
    http::send(weir.admin, "POST", "/admin/v2/schemas/public/default/avro/schema", &schema);
    check_avro(&weir, "avro", CLASS, &Value::Null);

    weir.bind("json", "any", CLASS, &Value::Null, "deliver");
    let mut client = stock::schemas(&weir.service_url());
    for line in ["send\tjson\tnumber\t1", "read\tjson\t1"] {
        client.request(line).unwrap();
    }
    let logs = run(&weir, &["extension", "logs", CLASS]);
    for expected in ["version Some(0)", "version Some(1)", "schema type is JSON (at src/lib.rs:"] {
        assert!(logs.contains(expected), "{logs}");
    }
}
