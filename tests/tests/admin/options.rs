//! Paths, query parameters and bodies of the admin REST API. weir parses them as Pulsar does, and either
//! honours or rejects each option.

pub(crate) mod with_clients;

use serde_json::{Value, json};
use weir_tests::pulsar::{Connection, kind};
use weir_tests::weir::Home;

const TOPICS: &str = "/admin/v2/persistent/public/default";

#[test]
fn each_option_is_honoured_or_rejected() {
    let weir = Home::new().start();
    let topics = |rest: &str| format!("{TOPICS}{rest}");
    let path = |path: &str| path.to_owned();
    let lookup = |query: &str| format!("/lookup/v2/topic/persistent/public/default/t{query}");
    let long = "n".repeat(5000);
    let longest_topic = "n".repeat(4096 - "persistent://public/default/".len());
    for (method, path, body, status, reason) in [
        ("PUT", topics("/t"), "null", 204, ""),
        ("PUT", topics("/t/properties"), "null", 204, ""),
        ("PUT", topics("/t/subscription/s/"), "", 204, ""),
        ("PUT", topics("/t/subscription/s/properties"), "null", 204, ""),
        ("POST", topics("/t/retention"), "null", 400, "null"),
        ("POST", topics("/t/offloadPolicies"), "null", 400, "null"),
        ("GET", path("/metrics/"), "", 200, ""),
        ("GET", path("/weir/v1/ready/"), "", 200, ""),
        ("GET", topics("/?bundle=0x00000000_0xffffffff"), "", 200, ""),
        ("GET", topics("?bundle=0x00000000_0x40000000"), "", 412, "no bundle"),
        ("PUT", topics("/t/subscription/r?replicated=true"), "", 405, "geo-replication"),
        ("PUT", topics("/t/subscription/r?replicated=false"), "", 204, ""),
        ("DELETE", topics("/t/retention?isGlobal=true"), "", 405, "geo-replication"),
        ("GET", topics("/t/internalStats?metadata=true"), "", 405, "metadata"),
        ("PUT", topics("/q/partitions"), r#""3""#, 204, ""),
        ("GET", topics("/q-partition-2/stats"), "", 200, ""),
        ("DELETE", topics("/q/partitions"), "", 204, ""),
        ("PUT", topics("/d/partitions"), r#""three""#, 400, "a number of partitions"),
        ("PUT", topics("/d/partitions"), r#""0""#, 406, ""),
        ("PUT", topics("/d/partitions"), r#"{"partitions": 1, "deleted": true}"#, 400, "deleted"),
        ("PUT", path("/admin/v2/namespaces/public/m"), r#"{"migrated": true}"#, 405, "migrated"),
        ("DELETE", path("/admin/v2/namespaces/public/default?force=true"), "", 405, "force"),
        ("DELETE", path("/admin/v2/tenants/public?force=true"), "", 405, "force"),
        ("GET", lookup("?listenerName="), "", 200, ""),
        ("GET", lookup("?listenerName=outside"), "", 400, "no listener named \"outside\""),
        ("GET", format!("/admin/v2/brokers/health?brokerId={}", weir.admin), "", 200, ""),
        ("GET", path("/admin/v2/brokers/health?brokerId=other:8080"), "", 404, "other:8080"),
        ("POST", topics("/t/offloadPolicies"), r#"{"managedLedgerOffloadDriver": "S3"}"#, 412, "Driver"),
        ("POST", topics("/t/offloadPolicies"), r#"{"s3ManagedLedgerOffloadBucket": "b"}"#, 412, "Bucket"),
        ("POST", topics("/t/offloadPolicies"), r#"{"s3ManagedLedgerOffloadRole": "r"}"#, 412, "Role"),
        ("POST", topics("/t/offloadPolicies"), r#"{"s3ManagedLedgerOffloadRole": null}"#, 204, ""),
        ("GET", path("/weir/v1/bindings?topic=t"), "", 400, "`topic`"),
        ("PUT", topics(&format!("/{long}")), "", 400, "4096"),
        ("PUT", topics(&format!("/{longest_topic}n")), "", 400, "4096"),
        ("PUT", topics(&format!("/{longest_topic}/partitions")), "2", 400, "4096"),
        ("PUT", topics(&format!("/{longest_topic}")), "", 204, ""),
        ("PUT", topics(&format!("/t/subscription/{long}")), "", 400, "4096"),
        ("PUT", format!("/admin/v2/tenants/{long}"), "", 400, "4096"),
        ("GET", format!("/weir/v1/quarantine?topic=t&subscription={long}"), "", 400, "4096"),
    ] {
        let response = weir.call(method, &path, body.as_bytes());
        assert_eq!(response.status, status, "{method} {path:.200} {body}: {response}");
        assert!(reason.is_empty() || response.reason().contains(reason), "{method} {path:.200}: {response}");
    }
    let by_header = weir.try_call("GET", &lookup(""), &[("X-Pulsar-ListenerName", "outside")], b"");
    assert_eq!(by_header.unwrap().status, 400);

    for topic in ["p", "__change_events"] {
        let _ = weir.put(&topics(&format!("/{topic}/partitions")), &json!(1)).ok();
    }
    let partition = "persistent://public/default/p-partition-0";
    let mut client = Connection::open(weir.pulsar);
    assert_eq!(client.producer(partition, 1, 1).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(client.subscribe(partition, "s", 1, 2).kind, kind::SUCCESS);
    let consumers = "/subscriptions/s/consumers";
    for (call, pointer, count) in [
        ("/partitioned", "", 1),
        ("/partitioned?includeSystemTopic=true", "", 2),
        ("/p-partition-0/stats?excludeConsumers=true", "/publishers", 1),
        ("/p-partition-0/stats?excludeConsumers=true", consumers, 0),
        ("/p/partitioned-stats?excludePublishers=true", "/publishers", 0),
        ("/p/partitioned-stats?excludePublishers=true", consumers, 1),
        ("/p/partitioned-stats", "/partitions", 1),
        ("/p/partitioned-stats?perPartition=false", "/partitions", 0),
    ] {
        let found = match weir.get(&topics(call)).pointer(pointer) {
            Some(Value::Array(items)) => items.len(),
            Some(Value::Object(items)) => items.len(),
            other => panic!("{call}: {pointer} is {other:?}"),
        };
        assert_eq!(found, count, "{call}: {pointer}");
    }
}

#[test]
fn singly_encoded_names_are_resolved() {
    let weir = Home::new().start();
    let _ = weir.call("PUT", &format!("{TOPICS}/a%2Bb/subscription/c%252Bd"), b"").ok();
    let subscriptions = |topic: &str| weir.get(&format!("{TOPICS}/{topic}/subscriptions"));
    assert_eq!(subscriptions("a+b"), json!(["c+d"]));
    let _ = weir.call("POST", &format!("{TOPICS}/a+b/subscription/c+d/skip_all"), b"").ok();
    let agent = [("User-Agent", "Pulsar-Java-v4.2.4")];
    let deleted =
        weir_tests::http::call(weir.admin, "DELETE", &format!("{TOPICS}/a+b"), &agent, b"").unwrap();
    assert_eq!(deleted.status, 404, "for a Pulsar client, `+` should mean a space");
    assert_eq!(weir.call("GET", &format!("{TOPICS}/a+b/stats?excludeConsumers=True"), b"").status, 200);
    // If both topics exist, Pulsar's interpretation takes precedence.
    let _ = weir.call("PUT", &format!("{TOPICS}/a%20b"), b"").ok();
    assert_eq!(subscriptions("a+b"), json!([]));
}
