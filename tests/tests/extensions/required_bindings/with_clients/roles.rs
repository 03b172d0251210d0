//! What consumers of exempt and restricted roles get, and which subscriptions they may use.

use serde_json::{Value, json};
use weir_tests::pulsar_cluster::topic_path;
use weir_tests::stock::{Client, DriverError};

use super::Mode;
use super::shop::{ANALYST, BILLING, Shop, TENANT_ADMIN, redact};
use crate::driver::Driver;
use crate::extensions::shadow::with_clients::command;

const JAVA: Client = Client::Java("4.2.4");

#[track_caller]
fn assert_refused(client: &mut Driver, topic: &str, subscription: &str) {
    let reply = client
        .session
        .request(&format!("consume\tas=x\ttopic={topic}\tsubscription={subscription}\ttype=shared"));
    assert!(
        matches!(&reply, Err(DriverError::Error(it)) if it.contains("weir subscription assign")),
        "{reply:?}"
    );
}

pub(crate) fn subscription_serves_one_kind_of_role(mode: Mode) {
    let shop = Shop::open(mode, "roles");
    let topic = shop.topic("orders");
    shop.require(
        "eu",
        &topic,
        &json!({ "class": "weir.Sql92", "config": { "expression": "region = 'eu'" } }),
    );
    let [mut analyst, mut billing] = [ANALYST, BILLING].map(|role| shop.client(JAVA, role));
    billing.subscribe(&topic, "all", "\ttype=shared");
    billing.run("close\tas=all");
    analyst.subscribe(&topic, "some", "\ttype=shared");
    billing.publish(&topic, "\tbatch=3", &["us-1\t.region=us", "eu-1\t.region=eu", "us-2\t.region=us"]);
    analyst.consume("some", &["eu-1"]);
    assert_refused(&mut analyst, &topic, "all");
    assert_refused(&mut billing, &topic, "some");
    let listed = shop.weir.get(&format!("/weir/v1/subscriptions?topic={topic}"));
    assert_eq!([&listed[0]["role"], &listed[0]["attention"][0]["kind"]], [BILLING, "refused-role"]);
    assert!(command(&shop.weir, &["subscription", "list", &topic], 0).contains("was refused"));
    analyst.run(&format!("read\tas=reader\ttopic={topic}"));
    analyst.expect("reader", &["eu-1"]);
    billing.publish(&topic, "", &["marker\t.region=eu"]);
    analyst.expect("reader", &["marker"]);
    let assign = |shop: &Shop, name, code| {
        command(&shop.weir, &["subscription", "assign", &topic, "-s", name, "--role", ANALYST], code)
    };
    assert!(assign(&shop, "some", 1).contains("connected consumers"));

    drop((analyst, billing));
    let shop = shop.crash_and_restart();
    let [mut analyst, mut billing] = [ANALYST, BILLING].map(|role| shop.client(JAVA, role));
    assert_refused(&mut analyst, &topic, "all");
    billing.subscribe(&topic, "all", "\ttype=shared");
    billing.expect("all", &["us-1", "eu-1", "us-2"]);
    billing.run("close\tas=all");
    assign(&shop, "all", 0);
    assert_refused(&mut billing, &topic, "all");
    analyst.subscribe(&topic, "all", "\ttype=shared");
    analyst.expect("all", &["eu-1"]);
    renamed_role_keeps_its_subscription(&shop, analyst, billing);
}

/// The exempt role [`BILLING`] becomes [`ANALYST`] in the usual steps.
fn renamed_role_keeps_its_subscription(shop: &Shop, mut new: Driver, mut old: Driver) {
    let (topic, config) = (shop.topic("invoices"), json!({ "allow-properties": [] }));
    let exempt = |roles: &[&str]| {
        let options = roles.iter().flat_map(|role| ["--except-role", role]).chain(["--topic", &topic]);
        shop.bind("invoices", &Vec::from_iter(options), &config, 0)
    };
    exempt(&[BILLING]);
    old.subscribe(&topic, "s", "\ttype=shared");
    old.run("close\tas=s");
    exempt(&[BILLING, ANALYST]);
    new.subscribe(&topic, "s", "\ttype=shared");
    assert!(!exempt(&[ANALYST]).contains("would be refused"));
    assert_refused(&mut old, &topic, "s");
    old.publish(&topic, "", &["invoice\t.iban=kept"]);
    assert_eq!(new.receive("s")[".iban"], "kept");
}

pub(crate) fn later_filters_and_copies_see_only_the_result(mode: Mode) {
    let shop = Shop::open(mode, "copies");
    let topic = shop.topic("orders");
    let [mut analyst, mut billing] = [ANALYST, BILLING].map(|role| shop.client(JAVA, role));
    let retrying = |name: &str| {
        format!(
            "\ttype=shared\tretries=yes\tredeliveries=5\tretry-topic={topic}-{name}-RETRY\tdead-letters={topic}-{name}-DLQ"
        )
    };
    // These consumers are connected before there is a binding.
    analyst.subscribe(&topic, "a", &retrying("a"));
    billing.subscribe(&topic, "b", &retrying("b"));
    shop.require("pii", &topic, &redact(&json!([{ "path": "email", "action": "hash" }])));
    analyst.subscribe(
        &topic,
        "probe",
        "\tfilter=output:cel:payload.email.indexOf('ann@') == 0 || payload.last",
    );
    let [first, last] = [false, true].map(|last| json!({ "email": "ann@x", "last": last }).to_string());
    billing.publish(&topic, "", &[&first, &last]);
    let hidden = [(); 2].map(|()| analyst.receive("a")["payload"].clone());
    assert!(!hidden.concat().contains("ann@"), "{hidden:?}");
    analyst.run(&format!("later\tas=a\tpayload={}\tdelay=1", hidden[0]));
    analyst.expect("a", &hidden[..1]);
    analyst.expect("probe", &hidden[1..]);

    billing.expect("b", &[&first, &last]);
    billing.run(&format!("later\tas=b\tpayload={first}\tdelay=1"));
    billing.expect("b", &[&first]);
    analyst.run(&format!("read\tas=copies\ttopic={topic}-b-RETRY"));
    analyst.expect("copies", &hidden[..1]);
}

#[test]
fn embedded_subscription_serves_one_kind_of_role() {
    subscription_serves_one_kind_of_role(Mode::Embedded);
}

#[test]
fn embedded_filters_and_copies_see_only_the_result() {
    later_filters_and_copies_see_only_the_result(Mode::Embedded);
}

/// Consumers of both kinds are connected to all partitions when the binding is set.
pub(crate) fn idle_consumers_are_admitted_again_for_one_role(mode: Mode) {
    let shop = Shop::open(mode, "idle");
    let topic = shop.topic("orders");
    let _ = shop.weir.put(&format!("{}/partitions", topic_path(&topic)), &json!(4)).ok();
    let [mut analyst, mut billing] = [ANALYST, BILLING].map(|role| shop.client(Client::Python, role));
    analyst.subscribe(&topic, "s", "\ttype=shared");
    billing.subscribe(&topic, "s", "\ttype=shared");
    command(&shop.weir, &["subscription", "assign", &topic, "-s", "s", "--role", BILLING], 0);
    let step = redact(&json!([{ "property": "p", "action": "remove" }]));
    shop.require("orders", &topic, &step);
    shop.weir.wait_for_log("weir subscription assign");
    let messages = Vec::from_iter((0..8).map(|n| format!("{n}\tkey={n}\t.p=kept")));
    billing.publish(&topic, "", &messages);
    assert!(messages.iter().all(|_| billing.receive("s")[".p"] == "kept"));

    // A filter on that subscription would test the originals.
    let subscription = format!("{}/subscription/s", topic_path(&topic));
    let filter = json!({ "weir.filter": "cel:properties.p == 'kept'" });
    assert_eq!(shop.call(ANALYST, "PUT", &format!("{subscription}/properties"), &filter).status, 403);
    let schema = format!("/admin/v2/schemas/{}/live/orders/schema?force=true", shop.tenant);
    assert_eq!(shop.call(TENANT_ADMIN, "DELETE", &schema, &Value::Null).status, 403);

    drop((analyst, billing));
    let _ = shop.weir.call("DELETE", &format!("{subscription}?force=true"), b"").ok();
    shop.client(Client::Python, ANALYST).subscribe(&topic, "s", "\ttype=shared");
}

#[test]
fn embedded_idle_consumers_are_admitted_again_for_one_role() {
    idle_consumers_are_admitted_again_for_one_role(Mode::Embedded);
}
