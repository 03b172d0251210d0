//! Copies in retry and dead-letter topics whose names do not give their source away.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::stock::Client;

use super::shop::{ANALYST, BILLING, Shop, TENANT_ADMIN, redact};
use super::{MARKER, MASK, Mode};
use crate::driver::Driver;
use crate::extensions::shadow::with_clients::command;

pub(crate) fn check(mode: Mode) {
    let shop = Shop::open(mode, "sources");
    let [orders, invoices, notes, eu] = ["orders", "invoices", "notes", "eu"].map(|name| shop.topic(name));
    let (retries, original) = (format!("{invoices}-b-RETRY"), json!({ "email": MARKER }).to_string());
    shop.require("pii", &orders, &redact(&json!([{ "path": "email", "action": "remove" }])));
    let state = |binding: &str, option: &str, name: &str| {
        shop.run(&["filter", "bind", "--required", binding, option, &shop.topic(name)], 0)
    };
    assert!(
        state("pii", "--copies-in", "(invoices-b-RETRY|dead-letters|batched)")
            .contains("except billing, copies in")
    );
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
    analyst.expect("named", &[&original, "{}"]);
    let batched = shop.topic("batched");
    let mut go = shop.client(Client::Go, BILLING);
    analyst.subscribe(&batched, "batched", "");
    go.publish(
        &batched,
        "\tbatch=2\tcompression=lz4",
        &[from(&original, &orders.replace("persistent", "topic")), from(&original, &invoices)],
    );
    analyst.expect("batched", &["{}", &original]);
    check_unknown_topics(&shop, &mut analyst, &mut billing, &state);
    check_second_claim(&shop, &state);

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
    state("notes", "--copies-in", "a-DLQ");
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
    for reason in ["another tenant's class", "does not accept it", "cannot run now", "fails on it"] {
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

/// On a topic that is not known to hold copies, a message arrives as it is, or not at all.
fn check_unknown_topics(
    shop: &Shop,
    analyst: &mut Driver,
    billing: &mut Driver,
    state: &dyn Fn(&str, &str, &str) -> String,
) {
    let (topic, claim) = (shop.topic("receipts"), format!("\t.REAL_TOPIC={}", shop.topic("orders")));
    let [receipt, plain] = [json!({ "email": MARKER }), json!({ "total": 1 })].map(|it| it.to_string());
    billing.publish(&topic, "", &[format!("{receipt}{claim}"), format!("{plain}{claim}")]);
    analyst.subscribe(&topic, "receipts", "\ttype=shared");
    analyst.expect("receipts", &[&plain]);
    let command = format!("weir filter bind --required pii --no-copies-in {}/live/receipts", shop.tenant);
    shop.expect_quarantined(&topic, "receipts", &command);
    shop.run(&["filter", "bind", "--required", "pii", "--topic", &topic, "--no-copies-in", "a/b/c"], 1);
    state("pii", "--no-copies-in", "receipts");
    let rules = json!({ "fields": [{ "path": "email", "action": "remove" }] });
    let same = shop.bind("pii", &["--topic", &shop.topic("orders"), "--except-role", BILLING], &rules, 0);
    assert!(same.contains("(unchanged)"), "{same}");
    analyst.subscribe(&topic, "later", "");
    analyst.expect("later", &[&receipt, &plain]);

    let foreign = json!({
        "required": format!("own@{}", shop.tenant), "topic": shop.topic("own"), "copies-in": ["public/default/.*"],
        "filters": [redact(&json!([{ "property": "a", "action": "remove" }]))],
    });
    assert_eq!(shop.call(TENANT_ADMIN, "PUT", "/weir/v1/bindings", &foreign).status, 403);
}

/// The Python client adds a claim for each dead-letter policy that a message passes.
fn check_second_claim(shop: &Shop, state: &dyn Fn(&str, &str, &str) -> String) {
    let [mut analyst, mut billing] = [ANALYST, BILLING].map(|role| shop.client(Client::Python, role));
    let (topics, original) = (
        ["leads", "leads_retry", "failed"].map(|name| shop.topic(name)),
        json!({ "email": MARKER }).to_string(),
    );
    shop.require(
        "leads",
        &topics[0],
        &json!({ "class": "weir.Redact", "config": { "allow": [], "allow-properties": [] } }),
    );
    state("leads", "--copies-in", "failed");
    billing.publish(&topics[0], "", &[&original]);
    for (step, [source, target]) in topics.array_windows().enumerate() {
        let (reader, failing) = (format!("reader{step}"), format!("failing{step}"));
        analyst.subscribe(target, &reader, "");
        billing.subscribe(source, &failing, &format!("\ttype=shared\tdead-letters={target}"));
        for _ in 0..2 {
            billing.expect(&failing, &[&original]);
            billing.run(&format!("refuse\tas={failing}\tpayload={original}"));
        }
        let letter = analyst.receive(&reader);
        assert_eq!([&letter["payload"], &letter[".REAL_TOPIC"]], ["{}", &topics[0]], "{target}");
    }
}

#[test]
fn embedded_copies_bring_the_bindings_of_their_source() {
    check(Mode::Embedded);
}
