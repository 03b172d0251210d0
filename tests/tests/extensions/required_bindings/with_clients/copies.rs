//! Copies in retry and dead-letter topics whose names do not give their source away.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::stock::Client;

use super::shop::{ANALYST, BILLING, Shop, TENANT_ADMIN, redact};
use super::{MARKER, MASK, Mode};
use crate::extensions::shadow::with_clients::command;

pub(crate) fn check(mode: Mode) {
    let shop = Shop::open(mode, "sources");
    let [orders, invoices, notes, eu] = ["orders", "invoices", "notes", "eu"].map(|name| shop.topic(name));
    let (retries, original) = (format!("{invoices}-b-RETRY"), json!({ "email": MARKER }).to_string());
    shop.require("pii", &orders, &redact(&json!([{ "path": "email", "action": "remove" }])));
    let [mut analyst, mut billing] = [ANALYST, BILLING].map(|role| shop.client(Client::Java("4.2.4"), role));

    // The client names the retry topic after the first of its topics.
    billing.subscribe(&format!("{invoices},{orders}"), "b", "\ttype=shared\tretries=yes");
    for topic in [&orders, &invoices] {
        billing.publish(topic, "", &[&original]);
        billing.expect("b", &[&original]);
        billing.run(&format!("later\tas=b\tpayload={original}\tdelay=1"));
        billing.expect("b", &[&original]);
    }
    analyst.run(&format!("read\tas=retries\ttopic={retries}"));
    analyst.expect("retries", &["{}", &original]);
    let peeked = command(&shop.weir, &["message", "peek", &retries, "--as", ANALYST], 0);
    assert_eq!(peeked.matches(MARKER).count(), 1, "{peeked}");
    let raw = format!(
        "/admin/v2/persistent/{}/subscription/b/position/1",
        retries.trim_start_matches("persistent://")
    );
    assert_eq!(shop.call(ANALYST, "GET", &raw, &Value::Null).status, 403);

    let spring = format!("{orders}-b-DLT");
    analyst.subscribe(&spring, "spring", "");
    billing.publish(&spring, "", &[&original]);
    analyst.expect("spring", &["{}"]);

    // The name of the topic does not matter.
    let (named, from) =
        (shop.topic("dead-letters"), |text: &str, source: &str| format!("{text}\t.REAL_TOPIC={source}"));
    analyst.subscribe(&named, "named", "");
    billing.publish(&named, "", &[original.clone(), from(&original, &orders)]);
    let raw = |number| {
        let path = format!(
            "/admin/v2/persistent/{}/live/dead-letters/subscription/named/position/{number}",
            shop.tenant
        );
        shop.call(ANALYST, "GET", &path, &Value::Null).status
    };
    assert_eq!([raw(1), raw(2)], [200, 403]);
    assert_eq!(
        command(&shop.weir, &["message", "peek", &named, "--as", ANALYST], 0).matches(MARKER).count(),
        1
    );
    // Its consumers connect again when the first such copy arrives.
    assert!(
        (0..3).map(|_| analyst.receive("named")).find(|it| it.contains_key(".REAL_TOPIC")).unwrap()["payload"]
            == "{}"
    );
    let batched = shop.topic("batched");
    let mut go = shop.client(Client::Go, BILLING);
    analyst.subscribe(&batched, "batched", "");
    go.publish(
        &batched,
        "\tbatch=2\tcompression=lz4",
        &[from(&original, &orders), from(&original, &invoices)],
    );
    analyst.expect("batched", &["{}", &original]);

    // Any producer can name a source. That never loses or stops a message.
    let _ = shop.weir.register(MASK, &artifacts::read("mask", Form::Component)).ok();
    shop.require("notes", &notes, &json!({ "class": MASK, "config": { "text": MARKER } }));
    let foreign = "persistent://public/default/foreign";
    let _ = shop.weir.register(&format!("{MASK}@public"), &artifacts::read("mask", Form::Component)).ok();
    shop.require(
        "foreign@public",
        foreign,
        &json!({ "class": format!("{MASK}@public"), "config": { "text": MARKER } }),
    );
    let sql = json!({ "class": "weir.Sql92", "config": { "expression": "region = 'eu'" } });
    let discarding = json!({ "required": "eu", "topic": eu, "on-failure": "discard", "filters": [sql] });
    let _ = shop.weir.put("/weir/v1/bindings", &discarding).ok();
    shop.require("missing", &shop.topic("missing"), &json!("demo.Missing"));
    let letters = shop.topic("a-DLQ");
    analyst.subscribe(&letters, "letters", "");
    let copies = [
        from("foreign", foreign),
        from("us\t.region=us", &eu),
        from("waits", &shop.topic("missing")),
        from(&format!("{MARKER}\t.mask=fail"), &notes),
        from("eu\t.region=eu", &eu),
        from(MARKER, &format!("{notes}-partition-3")),
        from("last", "no topic/"),
    ];
    billing.publish(&letters, "", &copies);
    analyst.expect("letters", &["eu", "******", "last"]);
    for reason in ["another tenant's class", "do not accept it", "cannot run now", "fail on it"] {
        shop.expect_quarantined(&letters, "letters", reason);
    }
    assert!(!shop.weir.log().concat().contains(MARKER));

    // The bindings do not keep the admins of other namespaces from their own settings.
    let other = format!("/admin/v2/namespaces/{}/other", shop.tenant);
    let clusters = shop.weir.get("/admin/v2/clusters");
    let _ = shop.weir.put(&other, &json!({ "replication_clusters": clusters })).ok();
    if mode == Mode::Gateway {
        let status =
            |path: &str| shop.call(TENANT_ADMIN, "POST", &format!("{path}/replication"), &clusters).status;
        assert_eq!([&other, &other.replace("/other", "/live")].map(|path| status(path).max(204)), [204, 403]);
    }
}

#[test]
fn embedded_copies_bring_the_bindings_of_their_source() {
    check(Mode::Embedded);
}
