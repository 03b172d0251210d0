//! Pattern consumers of the stock Java 4.2 client with each kind of property. The gateway's tests use this check too.

use serde_json::{Value, json};
use weir_tests::stock::Session;
use weir_tests::wait;
use weir_tests::weir::Weir;

/// What Pulsar's runtime gives the consumers of a function.
const FUNCTION: &str = "\t.application=pulsar-function\t.id=a/b/c\t.instance_id=0\t.instance_hostname=host";

/// Checks which topics each consumer gets, the warning about a label, and its remedy. `admin` calls the broker's admin
/// API with a method, a path and a body.
pub(crate) fn check_each_kind_of_property(
    weir: &Weir,
    java: &mut Session,
    namespace: &str,
    admin: impl Fn(&str, &str, &Value) -> Value,
) {
    let path = |local: &str| format!("/admin/v2/persistent/{namespace}/{local}");
    let expect = |local: &str, expected: &[&str]| {
        wait::until(&format!("the subscriptions {expected:?} on {local}"), || {
            let found = admin("GET", &format!("{}/subscriptions", path(local)), &Value::Null);
            let mut found: Vec<String> = serde_json::from_value(found).unwrap();
            found.sort();
            if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
        });
    };
    let warnings = || {
        let items = weir.get("/weir/v1/overview")["attention"].as_array().unwrap().clone();
        let reasons = items.into_iter().map(|item| item["reason"].as_str().unwrap().to_owned());
        Vec::from_iter(reasons.filter(|reason| reason.contains("client-keys")))
    };
    admin("PUT", &path("k-plain"), &json!({}));
    admin("PUT", &path("k-shop"), &json!({ "application": "shop" }));
    for (name, properties) in [
        ("function", FUNCTION),
        ("label", "\t.owner=billing"),
        ("team", "\t.application=shop"),
        ("weir", "\t.weir.filter=cel:true\t.weir.batch-index-ack=true"),
    ] {
        // weir's listings do not apply a look-ahead, and the client never polls during the test.
        let pattern = format!("pattern=persistent://{namespace}/(?!x)k-.*\tperiod=3600");
        java.request(&format!("consume\tas={name}\tsubscription={name}\t{pattern}{properties}")).unwrap();
    }
    expect("k-shop", &["function", "team", "weir"]);
    expect("k-plain", &["function", "weir"]);
    admin("PUT", &path("k-new"), &json!({}));
    expect("k-new", &["function", "weir"]);

    weir.wait_for_log("has the property \"owner\"");
    wait::until("one warning, about the label", || match &warnings()[..] {
        [only] if only.contains("\"owner\"") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let preview = weir.get(&format!("/weir/v1/listing/preview/{namespace}?properties=typo=x"));
    assert!(preview["warnings"][0].as_str().unwrap().contains("\"typo\""), "{preview}");

    let setting = r#"{"client-keys": ["application", "env", "typo"]}"#;
    let output = weir.command(&["extension", "configure", "weir.PropertyEquality", setting]);
    assert!(output.status.success(), "{output:?}");
    expect("k-shop", &["function", "label", "team", "weir"]);
    expect("k-plain", &["function", "label", "weir"]);
    wait::until("the warning to end", || match &warnings()[..] {
        [] => Ok(()),
        other => Err(format!("{other:?}")),
    });
}
