//! Topic listings, pull sizes and subscription versions in weir's RocketMQ broker.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;

use serde_json::json;
use weir_tests::rocketmq::{Remoting, bodies, pull_header, send_header, with};
use weir_tests::weir::Home;

#[test]
fn topic_listing_shows_queues_and_group_lag() {
    let weir = Home::new().start();
    let mut connection = Remoting::connect(weir.rocketmq.unwrap());
    for n in 0..5 {
        let mut fields = send_header("T", "A", &n.to_string());
        fields["d"] = json!("2");
        assert_eq!(connection.request(310, &fields, b"x").code, 0);
    }
    let committed = json!({ "consumerGroup": "G", "topic": "T", "queueId": "0", "commitOffset": "2" });
    assert_eq!(connection.request(15, &committed, b"").code, 0);
    let all = weir.get("/weir/v1/rocketmq/topics");
    let topic = all.as_array().unwrap().iter().find(|topic| topic["topic"] == "T").unwrap();
    assert_eq!(topic["queues"], json!([{ "begin": 0, "end": 5 }, { "begin": 0, "end": 0 }]));
    assert_eq!(topic["groups"], json!([{ "group": "G", "behind": 3 }]));
    let named = weir.get("/weir/v1/rocketmq/topics?topic=T");
    assert_eq!(named[0]["groups"], json!([{ "group": "G", "behind": 3, "offsets": { "0": 2 } }]));
    let output = weir.command(&["rocketmq", "topics", "T"]);
    let output = String::from_utf8(output.stdout).unwrap();
    assert!(output.ends_with("T           2         5  G        3\n"), "{output:?}");
    let missing = weir.command(&["rocketmq", "topics", "none"]);
    assert!(String::from_utf8(missing.stderr).unwrap().contains("RocketMQ topic none does not exist"));
}

/// RocketMQ answers a size below 1 with one message.
#[test]
fn pull_without_a_size_gets_one_message() {
    let weir = Home::new().start();
    let mut connection = Remoting::connect(weir.rocketmq.unwrap());
    for body in ["a", "b", "c"] {
        assert_eq!(connection.request(310, &send_header("T", "A", body), body.as_bytes()).code, 0);
    }
    for (size, expected) in [(0, &["a"][..]), (-1, &["a"]), (2, &["a", "b"])] {
        let pull = with(pull_header("T", 0), &json!({ "maxMsgNums": size }));
        assert_eq!(bodies(&connection.request(11, &pull, b"")), expected, "{size}");
    }
}

#[test]
fn unconfirmed_subscription_version_is_rejected() {
    let weir = Home::new().start();
    let mut connection = Remoting::connect(weir.rocketmq.unwrap());
    assert_eq!(connection.request(310, &send_header("T", "other", "0"), b"x").code, 0);
    let heartbeat = json!({ "clientID": "c", "consumerDataSet": [{
        "groupName": "G", "subscriptionDataSet": [{ "topic": "T", "subString": "*", "subVersion": 1 }],
    }] });
    assert_eq!(connection.request(34, &json!({}), heartbeat.to_string().as_bytes()).code, 0);
    let pull = |version: &str| {
        json!({
            "consumerGroup": "G", "topic": "T", "queueId": "0", "queueOffset": "0", "maxMsgNums": "1", "sysFlag": "0",
            "commitOffset": "0", "suspendTimeoutMillis": "0", "subVersion": version,
        })
    };
    assert_eq!(connection.request(11, &pull("1"), &[]).code, 0);
    let rejected = connection.request(11, &pull("2"), &[]);
    assert_eq!((rejected.code, rejected.remark.as_str()), (25, "the consumer's subscription not latest"));
    let query = connection
        .server_requests
        .iter()
        .find(|request| request.code == 307)
        .expect("the broker queried the client");
    assert_eq!((query.fields["consumerGroup"].as_str(), query.fields["clientId"].as_str()), ("G", "c"));
}
