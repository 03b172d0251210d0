//! Subscription features for consumers and operators: cursor positions within batches, filtering of encrypted
//! messages and binary properties, and statistics.

use serde_json::{Value, json};
use weir_tests::pulsar::{Connection, Fields, entry_of, kind};
use weir_tests::stock::{Client, Session};
use weir_tests::wait::{self, TEST_TIMEOUT};
use weir_tests::weir::{Home, Weir};

#[track_caller]
fn run_commands(client: &mut Session, lines: &[&str]) {
    for line in lines {
        assert!(client.request(line).unwrap().is_some(), "{line}");
    }
}

#[track_caller]
fn receive(client: &mut Session, count: usize) -> Vec<String> {
    let line = format!("receive\tas=c\twithin={}", TEST_TIMEOUT.as_millis());
    (0..count).map(|_| client.request(&line).unwrap().expect("a message")["payload"].clone()).collect()
}

fn bind_sql(weir: &Weir, topic: &str, expression: &str) {
    weir.bind(topic, "s", "weir.Sql92", &json!({ "expression": expression }), "withhold");
}

fn check_reset_within_batch(weir: &Weir, client: &mut Session) {
    const PATH: &str = "/admin/v2/persistent/public/default/reset";
    run_commands(client, &["produce\tas=p\ttopic=reset\tbatch=9"]);
    (0..4).for_each(|n| run_commands(client, &[&format!("send\tas=p\tpayload=m{n}")]));
    run_commands(client, &["flush\tas=p"]);
    let last = weir.get(&format!("{PATH}/lastMessageId"));
    assert_eq!(last["batchIndex"], 3);
    let id = |index: u32, excluded: bool| json!({ "ledgerId": last["ledgerId"], "entryId": last["entryId"], "batchIndex": index, "excluded": excluded });
    let rejected = weir.put(&format!("{PATH}/subscription/s"), &json!({ "ledgerId": "first" }));
    assert_eq!(rejected.status, 400);
    let _ = weir.put(&format!("{PATH}/subscription/s"), &id(3, false)).ok();
    assert_eq!(weir.backlog("public/default/reset", "s"), 1);
    for (index, excluded, expected) in [(1, false, &["m1", "m2", "m3"][..]), (1, true, &["m2", "m3"])] {
        let body = id(index, excluded).to_string();
        let _ = weir.call("POST", &format!("{PATH}/subscription/s/resetcursor"), body.as_bytes()).ok();
        run_commands(client, &["consume\tas=c\ttopic=reset\tsubscription=s"]);
        assert_eq!(receive(client, expected.len()), expected);
        run_commands(client, &["close\tas=c"]);
    }
}

fn check_encrypted_message_properties(weir: &Weir, client: &mut Session) {
    bind_sql(weir, "cards", "region = 'eu'");
    run_commands(
        client,
        &[
            "produce\tas=p\ttopic=cards\tencrypted=yes",
            "send\tas=p\tpayload=one\t.region=us",
            "send\tas=p\tpayload=two\t.region=eu",
            "flush\tas=p",
            "consume\tas=c\ttopic=cards\tsubscription=s\tencrypted=yes",
        ],
    );
    assert_eq!(receive(client, 1), ["two"]);
    run_commands(client, &["acknowledge\tas=c\tpayload=two", "close\tas=c"]);
    weir.wait_for_backlog("public/default/cards", "s", 0);
}

fn check_binary_property(weir: &Weir, client: &mut Session) {
    bind_sql(weir, "traced", "trace STARTSWITH 'a'");
    let mut producer = Connection::open(weir.pulsar);
    producer.producer("traced", 1, 1);
    for (sequence, trace, payload) in [(0, b"b\xff", "other"), (1, b"a\xff", "wanted")] {
        let property = Fields::new().bytes(1, "trace").bytes(2, trace).done();
        let metadata =
            Fields::new().bytes(1, "p").int(2, sequence).int(3, 1).bytes(4, property).bytes(6, trace);
        assert_eq!(
            producer.publish(1, sequence, &entry_of(metadata, payload.as_bytes())).kind,
            kind::SEND_RECEIPT
        );
    }
    run_commands(client, &["consume\tas=c\ttopic=traced\tsubscription=s"]);
    assert_eq!(receive(client, 1), ["wanted"]);
    run_commands(client, &["close\tas=c"]);
    let _ = weir.call("GET", "/admin/v2/persistent/public/default/traced/examinemessage", b"").ok();
}

fn check_statistics(weir: &Weir, client: &mut Session) {
    run_commands(
        client,
        &[
            "consume\tas=c\ttopic=meters\tsubscription=s\ttype=shared",
            "produce\tas=p\ttopic=meters",
            "send\tas=p\tpayload=now",
            "send\tas=p\tpayload=later\tdelay=3600000",
            "flush\tas=p",
        ],
    );
    let stats: Value = wait::until("the delayed message to be read", || {
        let stats =
            weir.get("/admin/v2/persistent/public/default/meters/stats?getEarliestTimeInBacklog=true");
        if stats["subscriptions"]["s"]["msgDelayed"] == 1 { Ok(stats) } else { Err(stats) }
    });
    let subscription = &stats["subscriptions"]["s"];
    assert_eq!([&subscription["msgBacklog"], &subscription["msgBacklogNoDelayed"]], [2, 1]);
    for peer in [&stats["publishers"][0], &subscription["consumers"][0]] {
        assert_eq!(peer["clientVersion"], "Pulsar-Java-v4.2.4");
        assert!(peer["address"].as_str().unwrap().starts_with("/127.0.0.1:"), "{peer}");
    }
    let times = [
        &stats["topicCreationTimeStamp"],
        &subscription["earliestMsgPublishTimeInBacklog"],
        &stats["earliestMsgPublishTimeInBacklogs"],
        &stats["lastPublishTimeStamp"],
    ];
    let times = times.map(|time| time.as_u64().unwrap());
    assert!(times[0] > 0 && times.is_sorted(), "{times:?}");
    assert!(subscription["consumers"][0]["lastConsumedFlowTimestamp"].as_u64().unwrap() >= times[0]);
}

#[test]
fn subscriptions_behave_as_the_java_client_expects() {
    let weir = Home::new().start();
    let mut client = Client::Java("4.2.4").start(&weir.service_url());
    check_reset_within_batch(&weir, &mut client);
    check_encrypted_message_properties(&weir, &mut client);
    check_binary_property(&weir, &mut client);
    check_statistics(&weir, &mut client);
}
