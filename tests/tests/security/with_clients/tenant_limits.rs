//! A tenant's components share one memory limit, and log under their own names.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::stock::Client;
use weir_tests::wait;
use weir_tests::weir::Home;

use crate::driver::Driver;

const TENANTS: [&str; 2] = ["red", "blue"];

fn class(tenant: &str) -> String {
    format!("demo.Misbehaving@{tenant}")
}

fn topic(tenant: &str) -> String {
    format!("persistent://{tenant}/default/t")
}

#[test]
fn tenant_at_its_memory_limit_does_not_affect_another() {
    let filter = artifacts::read("misbehaving", Form::Component);
    let home = Home::new().set("plugins.max-tenant-memory=16MiB").set("limits.filter-threads=2");
    // A retry of the failing message would use up the tenant's memory again.
    let home = home.set("broker.withhold-initial-backoff=1m");
    let weir = home.start();
    let mut driver = Driver::start(Client::Python, &format!("pulsar://{}", weir.pulsar));
    for tenant in TENANTS {
        let _ = weir.call("PUT", &format!("/admin/v2/tenants/{tenant}"), b"").ok();
        let _ = weir.call("PUT", &format!("/admin/v2/namespaces/{tenant}/default"), b"").ok();
        let _ = weir.register(&class(tenant), &filter).ok();
        weir.bind(&topic(tenant), tenant, &class(tenant), &Value::Null, "withhold");
        // Later messages overtake a withheld one only on a Shared subscription.
        driver.subscribe(&topic(tenant), tenant, "\ttype=shared");
    }

    // The instance's own limit is 64 MiB, so the tenant's limit stops it.
    driver.publish(&topic("red"), "", &["before", "too much\t.do=grow"]);
    driver.consume("red", &["before"]);
    let failure = wait::until("the filter to fail", || {
        let stats = weir.stats("red/default/t");
        stats["subscriptions"]["red"]["filterLastFailure"].as_str().map(str::to_owned).ok_or(stats.clone())
    });
    assert!(failure.contains("tenant red") && failure.contains("plugins.max-tenant-memory"), "{failure}");

    // The failed instance has released its memory, and the message is withheld instead of lost.
    for tenant in TENANTS {
        driver.publish(&topic(tenant), "", &[format!("after\t.do=log\t.text=line of {tenant}")]);
        driver.consume(tenant, &["after"]);
    }
    weir.wait_for_backlog("red/default/t", "red", 1);
    for tenant in TENANTS {
        let logs = weir.command(&["extension", "logs", &class(tenant)]);
        let logs = String::from_utf8(logs.stdout).unwrap();
        assert_eq!(
            TENANTS.map(|of| logs.contains(&format!("line of {of}"))),
            TENANTS.map(|of| of == tenant),
            "{logs}"
        );
    }

    // Each configuration has its own instance. Together they exceed the limit, so idle ones make room.
    let refusal = (0..25).find_map(|n| {
        let (name, config) = (format!("s{n}"), json!({ "wanted": n.to_string() }));
        let filters = json!([{ "class": class("red"), "config": config }]);
        let binding =
            json!({ "topic": "persistent://red/default/many", "subscription": name, "filters": filters });
        let bound = weir.put("/weir/v1/bindings", &binding);
        if bound.status >= 300 {
            return Some(bound.to_string());
        }
        driver.subscribe("persistent://red/default/many", &name, "");
        // A worker keeps an instance only once its configuration has returned a verdict.
        driver.publish("persistent://red/default/many", "", &[&name]);
        wait::until("a verdict or a pause", || {
            let stats = &weir.stats("red/default/many")["subscriptions"][&name];
            match stats["paused"]["reason"].as_str() {
                None if stats["filterAcceptedMsgCount"] == 0 => Err(stats.clone()),
                reason => Ok(reason.map(str::to_owned)),
            }
        })
    });
    assert_eq!(refusal, None);
    weir.bind(&topic("blue"), "new", &class("blue"), &json!({ "wanted": "new" }), "withhold");
    driver.subscribe(&topic("blue"), "new", "");
    driver.publish(&topic("blue"), "", &["unaffected"]);
    driver.consume("blue", &["unaffected"]);
    wait::until("the new configuration to deliver", || match driver.receive("new")["payload"].as_str() {
        "unaffected" => Ok(()),
        earlier => Err(earlier.to_owned()),
    });
}
