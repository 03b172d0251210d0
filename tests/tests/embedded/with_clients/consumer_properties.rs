//! Pattern consumers of the stock Java 4.2 client with each kind of property. The gateway's tests use this check too.

use serde_json::{Value, json};
use weir_tests::stock::Session;
use weir_tests::wait;
use weir_tests::weir::Weir;

/// What Pulsar's runtime gives the consumers of a function.
const FUNCTION: &str = "\t.application=pulsar-function\t.id=a/b/c\t.instance_id=0\t.instance_hostname=host";

/// Checks which topics each consumer gets, the warning about an ignored key, and its remedy. Afterwards, the key `env`
/// counts. `admin` calls the broker's admin API with a method, a path and a body.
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
    admin("PUT", &path("k-new"), &json!({}));
    for local in ["k-shop", "k-plain", "k-new"] {
        expect(local, &["function", "label", "team", "weir"]);
    }

    // A gateway fetches the properties after a first listing, and warns at a later one.
    let polling =
        format!("pattern=persistent://{namespace}/none-.*\tperiod=1\t.application=shop\t.owner=billing");
    java.request(&format!("consume\tas=polling\tsubscription=polling\t{polling}")).unwrap();
    wait::until("one warning, about the key that a topic has", || match &warnings()[..] {
        [only] if only.contains("\"application\"") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    java.request("close\tas=polling").unwrap();
    let preview = weir.get(&format!("/weir/v1/listing/preview/{namespace}?properties=typo=x"));
    assert!(preview["warnings"][0].as_str().unwrap().contains("\"typo\""), "{preview}");

    let setting = r#"{"client-keys": ["application", "env"]}"#;
    let output = weir.command(&["extension", "configure", "weir.PropertyEquality", setting]);
    assert!(output.status.success(), "{output:?}");
    admin("PUT", &path("k-other"), &json!({ "application": "other" }));
    admin("PUT", &path("k-last"), &json!({ "application": "shop" }));
    expect("k-last", &["function", "label", "team", "weir"]);
    expect("k-other", &["function", "label", "weir"]);
    wait::until("the warning to end", || match &warnings()[..] {
        [] => Ok(()),
        other => Err(format!("{other:?}")),
    });
}
