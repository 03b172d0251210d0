//! The Avro helper of the Rust SDK.

use serde_json::{Value, json};
use weir_tests::weir::Home;
use weir_tests::{http, require, stock, target};

use crate::extensions::cel::with_clients::{check_avro, run};

#[test]
fn rust_library_decodes_avro_across_a_schema_change() {
    check("avro.so", "avro-library");
}

/// Runs the filter in the `file` that the target `make` builds.
fn check(file: &str, make: &str) {
    const CLASS: &str = "demo.LargeOrders";
    let (home, built) = (Home::new(), target().join("guests").join(file));
    require(&built, make);
    let artifact = std::fs::read(built).unwrap();
    home.install_plugin(file, &artifact);
    let weir = home.start();
    weir.wait_until_active(CLASS, &artifact);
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
    for expected in
        ["version Some(0)", "version Some(1)", "schema type is JSON (at tests/sdk/avro/src/lib.rs:"]
    {
        assert!(logs.contains(expected), "{logs}");
    }
}

mod full {
    #[test]
    fn rust_component_decodes_avro_across_a_schema_change() {
        super::check("avro.wasm", "avro-component");
    }
}
