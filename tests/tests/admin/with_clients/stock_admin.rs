//! The stock Java admin client.
//!
//! The first test mirrors Pulsar's end-to-end test of PIP-452 (`CustomizedPulsarResourcesExtendedTest`): the
//! client's properties determine both what the admin client lists and what a pattern consumer subscribes to.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::stock::{self, Client, DriverError, Session};
use weir_tests::wait;
use weir_tests::weir::Home;

fn name(topic: &str) -> String {
    format!("persistent://public/default/{topic}")
}

/// Calls a `topics` method whose first argument is a topic, and returns the result.
#[track_caller]
fn topic_call(admin: &mut Session, call: &str, topic: &str, more: &str) -> Value {
    result(admin, &format!("topics.{call}\t{}{more}", name(topic)))
}

#[track_caller]
fn result(admin: &mut Session, line: &str) -> Value {
    let reply = admin.request(line).unwrap_or_else(|rejected| panic!("{line}: {rejected:?}"));
    serde_json::from_str(&reply.expect("a call has a result")["result"]).expect("the result is JSON")
}

/// Returns the topics that the admin client lists for these properties.
#[track_caller]
fn listed(admin: &mut Session, properties: &Value) -> BTreeSet<String> {
    let line = format!("topics.getList\tpublic/default\t\"persistent\"\t{properties}");
    serde_json::from_value(result(admin, &line)).expect("names")
}

/// Returns the topics that have the subscription `s`.
fn subscribed(admin: &mut Session, all: &BTreeSet<String>) -> BTreeSet<String> {
    let mut has =
        |topic: &String| result(admin, &format!("topics.getSubscriptions\t{topic}")) == json!(["s"]);
    all.iter().filter(|topic| has(topic)).cloned().collect()
}

#[test]
fn properties_select_listed_and_subscribed_topics() {
    let weir = Home::new().set("listing.config={client-keys=['env','region']}").start();
    let mut admin = stock::admin(&format!("http://{}", weir.admin));
    let mut client = Client::Java("4.2.4").start(&weir.service_url());
    let properties = json!({ "env": "prod", "region": "us-west" });

    for topic in ["test-topic", "test-topic2", "test-topic4"] {
        topic_call(&mut admin, "createPartitionedTopic", topic, "\t3");
    }
    let topic3 = name("test-topic3-non-partitioned");
    client
        .request(&format!("produce\tas=producer\ttopic={topic3}"))
        .expect("the producer auto-creates its topic");
    for topic in ["test-topic", "test-topic2", "test-topic3-non-partitioned"] {
        topic_call(&mut admin, "updateProperties", topic, &format!("\t{properties}"));
    }
    topic_call(&mut admin, "updateProperties", "test-topic4", "\t{\"env\":\"test\"}");

    let partitions =
        |topic: &str| (0..3).map(|n| name(&format!("{topic}-partition-{n}"))).collect::<Vec<_>>();
    let mut selected = BTreeSet::from([topic3]);
    selected.extend(partitions("test-topic"));
    selected.extend(partitions("test-topic2"));
    assert_eq!(selected.len(), 7);
    assert_eq!(listed(&mut admin, &properties), selected);
    let all = listed(&mut admin, &json!({}));
    assert_eq!(all.len(), 10);

    let pattern = name(".*");
    let line = format!("consume\tas=c\tpattern={pattern}\tsubscription=s\t.env=prod\t.region=us-west");
    client.request(&line).expect("a pattern consumer");
    assert_eq!(subscribed(&mut admin, &all), selected);

    // A property change is listed immediately, and consumed after the client's next discovery.
    topic_call(&mut admin, "updateProperties", "test-topic4", &format!("\t{properties}"));
    assert_eq!(listed(&mut admin, &properties), all);
    wait::until("all topics to be subscribed to", || match subscribed(&mut admin, &all) {
        found if found == all => Ok(()),
        found => Err(format!("{found:?}")),
    });
    let stored_properties = result(&mut admin, &format!("topics.getProperties\t{}", name("test-topic4")));
    assert_eq!(stored_properties, properties);
    let missing = admin.request(&format!("topics.getProperties\t{}", name("missing")));
    assert_eq!(missing, Err(DriverError::Error(format!("404 Topic {} not found", name("missing")))));
}

/// Pulsar's entry filter API and statistics names, used through its admin client.
#[test]
fn admin_client_sets_counts_and_analyzes_entry_filters() {
    const CLASS: &str = "demo.Misbehaving";
    let filter = artifacts::read("misbehaving", Form::Component);
    let weir = Home::new().start();
    let mut admin = stock::admin(&format!("http://{}", weir.admin));
    let _ = weir.register(CLASS, &filter).ok();
    let (t, u) = (name("t"), name("u"));
    for topic in [&t, &u] {
        result(&mut admin, &format!("topics.createNonPartitionedTopic\t{topic}"));
        result(&mut admin, &format!("topics.createSubscription\t{topic}\ts\tearliest"));
    }
    let named = |names: &str| json!({ "entryFilterNames": names });

    let get = "namespaces.getNamespaceEntryFilters\tpublic/default";
    assert_eq!(result(&mut admin, get), Value::Null);
    result(&mut admin, &format!("namespaces.setNamespaceEntryFilters\tpublic/default\t{}", named(CLASS)));
    assert_eq!(result(&mut admin, get), named(CLASS));
    let of_topic = |applied: bool| format!("topicPolicies.getEntryFiltersPerTopic\t{t}\t{applied}");
    assert_eq!(result(&mut admin, &of_topic(false)), Value::Null);
    assert_eq!(result(&mut admin, &of_topic(true)), named(CLASS));
    let both = format!("weir.Tag,{CLASS}");
    let set = |names: &str| format!("topicPolicies.setEntryFiltersPerTopic\t{t}\t{}", named(names));
    // Unknown and empty names are rejected, as is a built-in filter that needs a configuration.
    for (names, text) in [
        ("no.Such", "400 Entry filter 'no.Such' not found"),
        ("", "400 entryFilterNames can't be empty. To remove entry filters use the remove method."),
    ] {
        assert_eq!(admin.request(&set(names)), Err(DriverError::Error(text.to_owned())));
    }
    assert!(matches!(admin.request(&set(&both)), Err(DriverError::Error(text)) if text.contains("weir.Tag")));
    result(&mut admin, &set(CLASS));
    result(&mut admin, "namespaces.removeNamespaceEntryFilters\tpublic/default");
    assert_eq!(result(&mut admin, get), Value::Null);
    assert_eq!(result(&mut admin, &of_topic(false)), named(CLASS));

    // Both topics get the same messages, but only one is filtered.
    let mut client = Client::Java("4.2.4").start(&weir.service_url());
    for topic in [&t, &u] {
        client.request(&format!("produce\tas=p-{topic}\ttopic={topic}\tbatch=1")).expect("a producer");
        for action in ["accept", "reject", "reject", "reschedule"] {
            client
                .request(&format!("send\tas=p-{topic}\tpayload={action}\t.do={action}\t.ms=3600000"))
                .expect("the send succeeds");
        }
        client.request(&format!("flush\tas=p-{topic}")).expect("the flush succeeds");
    }
    let mut analysis = |topic: &str| {
        let found = result(&mut admin, &format!("topics.analyzeSubscriptionBacklog\t{topic}\ts\tnull"));
        let of = |name: &str| found[name].as_u64().unwrap_or_else(|| panic!("{name} of {found}"));
        assert_eq!((of("entries"), of("messages"), &found["aborted"]), (4, 4, &json!(false)));
        let names = ["filterAcceptedMessages", "filterRejectedMessages", "filterRescheduledMessages"];
        names.map(of)
    };
    assert_eq!((analysis(&t), analysis(&u)), ([1, 2, 1], [4, 0, 0]));
    assert_eq!(
        weir.backlog("public/default/t", "s"),
        4,
        "the analysis should not deliver or acknowledge anything"
    );

    client.request(&format!("consume\tas=c\ttopic={t}\tsubscription=s")).expect("a consumer");
    let received =
        client.request("receive\tas=c\twithin=60000").expect("the receive succeeds").expect("a message");
    assert_eq!(received["payload"], "accept");
    let counts = wait::until("all messages to be evaluated", || {
        let stats = result(&mut admin, &format!("topics.getStats\t{t}"));
        let one = &stats["subscriptions"]["s"];
        let counts = ["Processed", "Accepted", "Rejected", "Rescheduled"].map(|what| {
            one[format!("filter{what}MsgCount")].as_u64().expect("the client exposes the counter")
        });
        if counts[0] == 4 { Ok(counts) } else { Err(one.to_string()) }
    });
    assert_eq!(counts, [4, 1, 2, 1]);
    let labels =
        format!("cluster=\"standalone\",namespace=\"public/default\",topic=\"{t}\",subscription=\"s\"");
    for (what, count) in ["processed", "accepted", "rejected", "rescheduled"].into_iter().zip(counts) {
        let metric = format!("pulsar_subscription_filter_{what}_msg_count{{{labels}}}");
        assert_eq!(weir.metric(&metric), count, "{metric}");
    }
    result(&mut admin, &format!("topicPolicies.removeEntryFiltersPerTopic\t{t}"));
    assert_eq!(weir.get("/weir/v1/bindings"), json!([]));
}

/// The inspection and cursor operations behind `pulsar-admin topics`, `subscriptions` and `brokers`.
#[test]
fn admin_client_inspects_messages_and_moves_cursors() {
    // Without retention, acknowledged messages would be deleted before a cursor is reset to them.
    let keep = ["storage.retention-size=unlimited", "storage.retention-time=unlimited"];
    let weir = keep.into_iter().fold(Home::new(), Home::set).start();
    let mut admin = stock::admin(&format!("http://{}", weir.admin));
    let mut client = Client::Java("4.2.4").start(&weir.service_url());
    let t = name("t");
    result(&mut admin, &format!("topics.createNonPartitionedTopic\t{t}"));
    result(&mut admin, &format!("topics.createSubscription\t{t}\ts\tearliest"));
    client.request(&format!("produce\tas=p\ttopic={t}\tbatch=1\tcompression=zstd")).expect("a producer");
    for payload in ["one", "two", "three"] {
        client.request(&format!("send\tas=p\tpayload={payload}\t.n={payload}")).expect("the send succeeds");
        client.request("flush\tas=p").expect("the flush succeeds");
    }
    let payloads = |found: &Value| -> Vec<String> {
        let found = found.as_array().expect("messages").iter();
        found.map(|message| message["payload"].as_str().expect("a text").to_owned()).collect()
    };
    let peeked = result(&mut admin, &format!("topics.peekMessages\t{t}\ts\t5"));
    assert_eq!(payloads(&peeked), ["one", "two", "three"], "{peeked}");
    assert_eq!(peeked[1]["properties"]["n"], "two", "{peeked}");
    let last = result(&mut admin, &format!("topics.getLastMessageId\t{t}"));
    let id = |found: &Value| found.as_str().expect("an id").to_owned();
    assert!(id(&peeked[2]["id"]).starts_with(&id(&last)), "{last}, {peeked}");
    let examined = result(&mut admin, &format!("topics.examineMessage\t{t}\tlatest\t2"));
    assert_eq!(examined["payload"], "two", "{examined}");
    let missing = admin.request(&format!("topics.examineMessage\t{t}\tearliest\t9"));
    assert!(matches!(&missing, Err(DriverError::Error(text)) if text.starts_with("404")), "{missing:?}");

    // A subscription created at a message ID starts with that message.
    let second = id(&peeked[1]["id"]);
    result(&mut admin, &format!("topics.createSubscription\t{t}\tlater\t{second}"));
    assert_eq!(weir.backlog("public/default/t", "later"), 2);
    result(&mut admin, &format!("topics.deleteSubscription\t{t}\tlater"));

    let backlog = || weir.backlog("public/default/t", "s");
    result(&mut admin, &format!("topics.skipAllMessages\t{t}\ts"));
    assert_eq!(backlog(), 0);
    result(&mut admin, &format!("topics.resetCursor\t{t}\ts\t0"));
    assert_eq!(backlog(), 3);
    result(&mut admin, &format!("topics.skipMessages\t{t}\ts\t2"));
    assert_eq!(backlog(), 1);
    result(&mut admin, &format!("topics.expireMessages\t{t}\ts\t3600"));
    assert_eq!(backlog(), 1, "no message should be old enough to expire");
    result(&mut admin, &format!("topics.resetCursor\t{t}\ts\tlatest"));
    assert_eq!(backlog(), 0);

    for call in
        ["clearNamespaceBacklog\tpublic/default", "clearNamespaceBacklogForSubscription\tpublic/default\ts"]
    {
        result(&mut admin, &format!("topics.resetCursor\t{t}\ts\t0"));
        assert_eq!(backlog(), 3);
        result(&mut admin, &format!("namespaces.{call}"));
        assert_eq!(backlog(), 0, "{call}");
    }
    result(&mut admin, "namespaces.unsubscribeNamespace\tpublic/default\ts");
    assert_eq!(result(&mut admin, &format!("topics.getSubscriptions\t{t}")), json!([]));

    let expected = json!({ "region": "west" });
    result(&mut admin, &format!("topics.createSubscription\t{t}\twest\t{second}\tfalse\t{expected}"));
    let properties = format!("topics.getSubscriptionProperties\t{t}\twest");
    assert_eq!(result(&mut admin, &properties), expected);
    let expected = json!({ "region": "east" });
    result(&mut admin, &format!("topics.updateSubscriptionProperties\t{t}\twest\t{expected}"));
    assert_eq!(result(&mut admin, &properties), expected);

    // Clients reconnect after an unload, and no data is lost.
    client.request(&format!("consume\tas=c\ttopic={t}\tsubscription=west")).expect("a consumer");
    for unload in [format!("topics.unload\t{t}"), "namespaces.unload\tpublic/default".to_owned()] {
        result(&mut admin, &unload);
        client.request("send\tas=p\tpayload=after").expect("the send succeeds");
        client.request("flush\tas=p").expect("the flush succeeds");
    }
    let mut received = Vec::new();
    while received.iter().filter(|payload| *payload == "after").count() < 2 {
        let message = client
            .request("receive\tas=c\twithin=60000")
            .expect("the receive succeeds")
            .expect("a message arrives in time");
        client
            .request(&format!("acknowledge\tas=c\tpayload={}", message["payload"]))
            .expect("the acknowledgement succeeds");
        received.push(message["payload"].clone());
    }
    assert!(received.contains(&"two".to_owned()), "{received:?}");

    let address = weir.admin.to_string();
    assert_eq!(result(&mut admin, "brokers.getActiveBrokers"), json!([address]));
    assert_eq!(result(&mut admin, "brokers.getLeaderBroker")["serviceUrl"], format!("http://{address}"));
    // Unsupported features get responses that the client understands.
    assert_eq!(result(&mut admin, "namespaces.getPublishRate\tpublic/default"), Value::Null);
    let terminated = admin.request(&format!("topics.terminateTopic\t{t}"));
    assert!(
        matches!(&terminated, Err(DriverError::Error(text)) if text.starts_with("405 weir does not support")),
        "{terminated:?}"
    );
}

/// Acknowledged messages are retained according to the namespace or topic policy, and can be deleted on
/// request.
#[test]
fn retention_policies_trim_and_truncate_work() {
    let weir = Home::new()
        .set("storage.max-entries-per-ledger=1")
        .set("storage.min-ledger-age=0s")
        .set("storage.retention-check=100ms")
        .start();
    let mut admin = stock::admin(&format!("http://{}", weir.admin));
    let mut client = Client::Java("4.2.4").start(&weir.service_url());
    let t = name("t");
    let retention = |minutes: i32, megabytes: i64| json!({ "retentionTimeInMinutes": minutes, "retentionSizeInMB": megabytes });
    let (get, remove) =
        ("namespaces.getRetention\tpublic/default", "namespaces.removeRetention\tpublic/default");
    assert_eq!(result(&mut admin, get), Value::Null);
    result(&mut admin, &format!("namespaces.setRetention\tpublic/default\t{}", retention(60, -1)));
    assert_eq!(result(&mut admin, get), retention(60, -1));

    let entries =
        || weir.get("/admin/v2/persistent/public/default/t/internalStats")["numberOfEntries"].clone();
    client.request(&format!("produce\tas=p\ttopic={t}\tbatch=1")).expect("a producer");
    let mut send = |n: usize| {
        for _ in 0..n {
            client.request("send\tas=p\tpayload=x").expect("the send succeeds");
            client.request("flush\tas=p").expect("the flush succeeds");
        }
    };
    send(3);
    result(&mut admin, &format!("topics.createSubscription\t{t}\ts\tlatest"));
    result(&mut admin, &format!("topics.trimTopic\t{t}"));
    assert_eq!(entries(), 3, "the namespace policy should retain them");
    let applied = format!("topicPolicies.getRetention\t{t}\ttrue");
    assert_eq!(result(&mut admin, &applied), retention(60, -1));

    // The topic policy retains no acknowledged messages. The backlog is always kept.
    result(&mut admin, &format!("topicPolicies.setRetention\t{t}\t{}", retention(0, 0)));
    assert_eq!(result(&mut admin, &applied), retention(0, 0));
    wait::until("the acknowledged messages to be deleted", || match entries() {
        remaining if remaining.as_u64() < Some(2) => Ok(()),
        remaining => Err(remaining),
    });
    result(&mut admin, &format!("topicPolicies.removeRetention\t{t}"));
    send(3);
    assert_eq!(weir.backlog("public/default/t", "s"), 3);
    result(&mut admin, &format!("topics.truncate\t{t}"));
    assert_eq!((entries(), weir.backlog("public/default/t", "s")), (json!(0), 0));
    send(1);
    assert_eq!(weir.backlog("public/default/t", "s"), 1, "the topic should still work after truncation");
    result(&mut admin, remove);
    assert_eq!(result(&mut admin, get), Value::Null);

    // Policies sent with a new namespace are either stored or rejected.
    let new = |name: &str, policies: &Value| {
        weir.call("PUT", &format!("/admin/v2/namespaces/public/{name}"), policies.to_string().as_bytes())
    };
    let policies = json!({
        "retention_policies": retention(1, 2), "message_ttl_in_seconds": 3, "deduplicationEnabled": true,
        "schema_compatibility_strategy": "FULL", "encryption_required": false,
        "offload_policies": { "managedLedgerOffloadThresholdInBytes": 4 }, "offload_threshold": -1,
        "offload_threshold_in_seconds": 5, "replication_clusters": [], "bundles": { "numBundles": 4 },
        "auth_policies": { "namespace_auth": {} }, "subscription_auth_mode": "None",
        "is_allow_auto_update_schema": true, "schema_auto_update_compatibility_strategy": "Full",
    });
    assert_eq!(new("told", &policies).status, 204);
    let stored = weir.get("/admin/v2/namespaces/public/told");
    for name in [
        "retention_policies",
        "message_ttl_in_seconds",
        "deduplicationEnabled",
        "schema_compatibility_strategy",
        "offload_threshold_in_seconds",
    ] {
        assert_eq!(stored[name], policies[name], "{name}");
    }
    assert_eq!(stored["offload_threshold"], 4);
    for (name, value) in [
        ("encryption_required", json!(true)),
        ("max_producers_per_topic", json!(3)),
        ("replication_clusters", json!(["elsewhere"])),
        ("autoTopicCreationOverride", json!({ "allowAutoTopicCreation": false, "topicType": null })),
        ("is_allow_auto_update_schema", json!(false)),
    ] {
        let rejected = new("sealed", &json!({ name: value }));
        assert_eq!((rejected.status, rejected.reason().contains(name)), (405, true), "{rejected}");
    }
    assert_eq!(
        weir.call("GET", "/admin/v2/namespaces/public/sealed", b"").status,
        404,
        "the namespace should not have been created"
    );

    // A policy with only one limit set to 0 is invalid, since it would retain nothing.
    let rejected = admin.request(&format!("namespaces.setRetention\tpublic/default\t{}", retention(0, 5)));
    assert!(
        matches!(&rejected, Err(DriverError::Error(text)) if text.starts_with("400 Invalid retention policy")),
        "{rejected:?}"
    );
    let rates = wait::until("the message rate to be computed", || {
        send(1);
        let stats = weir.stats("public/default/t");
        match stats["msgRateIn"].as_f64() {
            Some(rate) if rate > 0.0 => Ok((rate, stats)),
            _ => Err(stats),
        }
    });
    assert!(rates.0 < 1e5, "{rates:?}");
}
