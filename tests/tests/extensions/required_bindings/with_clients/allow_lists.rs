//! Allow lists, and the filters behind them.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::stock::Client;
use weir_tests::wait;

use super::shop::{ANALYST, BILLING, Shop, TENANT_ADMIN};
use super::{MARKER, Mode};
use crate::extensions::shadow::with_clients::command;

pub(crate) fn check(mode: Mode) {
    let shop = Shop::open(mode, "allow");
    let (topic, mut analyst) = (shop.topic("orders"), shop.client(Client::Python, ANALYST));
    let bind = |allow: &[&str], code| {
        let fields = json!([{ "path": "email", "action": "keep-last", "count": 1 }]);
        let config = json!({ "allow": allow, "allow-properties": ["region"], "fields": fields });
        shop.bind("pii", &["--topic", &topic, "--except-role", BILLING], &config, code)
    };
    assert!(bind(&["..id"], 1).contains("write each path in full"));
    bind(&["id", "items[*].sku"], 0);
    analyst.subscribe(&topic, "all", "");
    let order = json!({ "amount": 120, "email": "ab", "id": 1, "items": [{ "new": MARKER, "sku": "x" }] });
    analyst.publish(&topic, "", &[format!("{order}\t.region=eu\t.phone={MARKER}\t.RECONSUMETIMES=2")]);
    let got = analyst.receive("all");
    assert_eq!(got["payload"], r#"{"email":"*b","id":1,"items":[{"sku":"x"}]}"#);
    assert_eq!(
        [".region", ".phone", ".RECONSUMETIMES"].map(|name| got.contains_key(name)),
        [true, false, true]
    );

    let filter = |name, filter: &[&str]| {
        shop.run(&[&["filter", "bind", "--topic", &topic, "-s", name], filter].concat(), 0)
    };
    assert!(!filter("skus", &["--cel", "payload.items.exists(i, i.sku == 'x')"]).contains("allow list"));
    let _ =
        shop.weir.register("demo.UrgentPayload", &artifacts::read("urgent-payload", Form::Component)).ok();
    for reader in
        [&["weir.Sql92", "--config", r#"{"expression": "phone IS NULL"}"#][..], &["demo.UrgentPayload"]]
    {
        let refusal = shop.run(&[&["filter", "bind", "--topic", &topic, "-s", "other"], reader].concat(), 1);
        assert!(
            [reader[0], "--sees original", "--sees output"].iter().all(|it| refusal.contains(it)),
            "{refusal}"
        );
    }
    filter("hidden", &["--cel", "payload.amount > 100", "--sees", "original"]);
    analyst.subscribe(&topic, "hidden", "");
    analyst.expect("hidden", &[&got["payload"]]);
    let of_hidden = format!("/weir/v1/bindings?topic={topic}&subscription=hidden");
    assert_eq!(shop.call(TENANT_ADMIN, "DELETE", &of_hidden, &Value::Null).status, 403);
    shop.run(&["filter", "unbind", "--topic", &topic, "-s", "skus"], 0);
    analyst.subscribe(&topic, "large", "\t.weir.filter=cel:has(payload.amount) && payload.amount > 100");
    wait::until("the pause", || {
        let listed = command(&shop.weir, &["subscription", "list", &topic], 0);
        if listed.contains("large is paused") && listed.contains("amount") { Ok(()) } else { Err(listed) }
    });
    // Nothing has been rejected meanwhile.
    bind(&["amount"], 0);
    analyst.expect("large", &[r#"{"amount":120,"email":"*b"}"#]);

    // The allowed path is no leaf, so the filter does not see it.
    bind(&["address", "amount"], 0);
    filter("located", &["--cel", "has(payload.address)"]);
    analyst.subscribe(&topic, "located", "");
    analyst.publish(&topic, "", &[json!({ "address": { "city": "Ulm" } }).to_string()]);
    shop.expect_quarantined(&topic, "located", "allow its leaves, or address.**");

    // A copy brings the allow list of its source.
    let letters = shop.topic("other-s-DLQ");
    shop.run(&["filter", "bind", "--topic", &letters, "--cel", "has(payload.items)"], 0);
    analyst.subscribe(&letters, "letters", "");
    analyst.publish(&letters, "", &[format!("{order}\t.REAL_TOPIC={topic}")]);
    shop.expect_quarantined(&letters, "letters", "a filter would read a redacted value");

    let typed = shop.topic("typed");
    analyst.subscribe(&typed, "typed", "");
    shop.add_schema(
        "typed",
        "AVRO",
        &json!([{ "name": "tags", "type": { "type": "array", "items": "string" } }]),
    );
    assert!(shop.bind("typed", &["--topic", &typed], &json!({ "allow": ["tags"] }), 1).contains("tags.**"));
    shop.bind("typed", &["--topic", &typed], &json!({ "allow": ["tags.**"] }), 0);
}

#[test]
fn embedded_allow_list_hides_the_rest_and_pauses_filters_that_need_it() {
    check(Mode::Embedded);
}
