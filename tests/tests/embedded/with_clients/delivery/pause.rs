//! The failure policy `pause`.

use weir_tests::stock::Client;
use weir_tests::weir::Home;

use super::{BAD, POSITIVE, batch, bind, chunk, publish, single, wait_for_all};
use crate::driver::Driver;

const KINDS: [&str; 4] = ["exclusive", "failover", "shared", "key-shared"];

fn is_stopped(stats: &serde_json::Value) -> bool {
    stats["paused"]["reason"]
        .as_str()
        .is_some_and(|it| it.contains("`pause` stops") && it.contains("weir.Cel failed"))
}

#[test]
fn every_subscription_type_stops_at_the_failing_entry_and_resumes_in_order() {
    let weir =
        Home::new().set("broker.withhold-initial-backoff=10ms").set("broker.quarantine-after=1").start();
    let mut client = Driver::start(Client::Python, &weir.service_url());
    bind(&weir, "t", POSITIVE, "pause");
    publish(&weir, "t", &[single("1"), batch(&["2", BAD, "3"]), single("4")]);
    client.run("read\tas=reader\ttopic=t");
    for kind in KINDS {
        client.subscribe("t", kind, &format!("\ttype={kind}"));
        client.expect(kind, &["1"]);
        client.run(&format!("refuse\tas={kind}\tpayload=1"));
        client.consume(kind, &["1"]);
    }
    wait_for_all(&weir, "t", |it| is_stopped(it) && it["filterWithheldAttemptCount"].as_u64() > Some(3));
    assert_eq!(weir.metric("weir_subscriptions_paused"), 5);
    bind(&weir, "t", "true", "pause");
    client.expect("reader", &["1", "2", BAD, "3", "4"]);
    KINDS.iter().for_each(|kind| client.consume(kind, &["2", BAD, "3", "4"]));
    wait_for_all(&weir, "t", |it| it["paused"].is_null() && it["quarantinedMsgNow"] == 0);
}

#[test]
fn paused_consumers_leave_the_memory_to_others_and_continue_after_a_skip() {
    let home = Home::new().set("limits.max-message-size=1MiB").set("limits.pending-deliveries=8MiB");
    let weir = home.set("limits.total-pending-deliveries=8MiB").start();
    let mut client = Driver::start(Client::Python, &weir.service_url());
    bind(&weir, "t", POSITIVE, "pause");
    publish(&weir, "t", &[BAD, "1"].map(single));
    publish(&weir, "t", &vec![single(&format!("2{}", " ".repeat(500_000))); 8]);
    (0..12).for_each(|n| client.subscribe("t", &format!("s{n}"), &format!("\ttype={}", KINDS[n % 4])));
    wait_for_all(&weir, "t", is_stopped);

    bind(&weir, "other", POSITIVE, "pause");
    publish(&weir, "other", &[chunk("stray", 1), single("3")]);
    client.subscribe("other", "s", "\ttype=key-shared");
    client.consume("s", &["3"]);

    let _ = weir.call("POST", "/admin/v2/persistent/public/default/t/subscription/s0/skip/1", b"").ok();
    client.consume("s0", &["1"]);
}
