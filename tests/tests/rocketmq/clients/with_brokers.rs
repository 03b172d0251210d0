//! What `mqadmin` lists and deletes.

use serde_json::json;
use weir_tests::java::{admin_tool, consume, produce, receive, start, wait_until_committed};
use weir_tests::rocketmq::{Remoting, broker_of};
use weir_tests::wait::until;
use weir_tests::weir::Home;

#[test]
fn admin_tool_lists_and_deletes_groups() {
    let weir = Home::new().start();
    let name_server = weir.rocketmq.unwrap().to_string();
    // A batch of the size that RocketMQ's example produces when it splits at 1 MB.
    let batch: Vec<String> =
        (0..10_000).map(|n| format!("{}\tx", if n == 0 { "first" } else { "other" })).collect();
    let _ = produce(&weir, "5.4.0", "T", "batch", &batch);
    let mut consumer = consume(&weir, "5.4.0", &["T", "G", "TAG", "first"]);
    assert_eq!(receive(&consumer).tag, "first");
    wait_until_committed(&weir, "G", "T");
    let mut producer = start("5.4.0", &["produce", &name_server, "T", "one"]);
    producer.send("other\tx");
    assert!(producer.line().unwrap().starts_with("sent SEND_OK"));
    let mut connection = Remoting::connect(weir.rocketmq.unwrap());
    until("the producer's heartbeat", || {
        match connection.request(204, &json!({ "producerGroup": "producers" }), b"") {
            response if response.code == 0 => Ok(()),
            response => Err(response.remark),
        }
    });

    let broker = broker_of(weir.rocketmq.unwrap(), "T").to_string();
    let directory = weir.home().directory().to_str().unwrap();
    for (arguments, expected) in [
        (&["producerConnection", "-g", "producers", "-t", "T"][..], &["JAVA", "V5_4_0"][..]),
        (&["producer", "-b", &broker], &["producer group (producers)"]),
        (&["statsAll", "-t", "T"], &[" G ", " 10001 "]),
        (&["getConsumerConfig", "-g", "G"], &["retryMaxTimes", "16"]),
        (&["exportMetadata", "-c", "standalone", "-f", directory], &["success"]),
    ] {
        let output = admin_tool(&weir, arguments);
        let is_expected = expected.iter().all(|text| output.contains(text)) && !output.contains("Exception");
        assert!(is_expected, "{arguments:?}: {output}");
    }
    let exported = std::fs::read(weir.home().directory().join("metadata.json")).unwrap();
    let exported: serde_json::Value = serde_json::from_slice(&exported).unwrap();
    assert_eq!(exported["topicConfigTable"]["T"]["readQueueNums"], 4, "{exported}");
    assert_eq!(exported["subscriptionGroupTable"]["G"]["groupName"], "G", "{exported}");

    consumer.end_input();
    assert_eq!(consumer.line(), None);
    let output = admin_tool(&weir, &["deleteSubGroup", "-c", "standalone", "-g", "G", "-r", "true"]);
    assert!(output.contains("success") && !output.contains("Exception"), "{output}");
    let topics = weir.get("/weir/v1/rocketmq/topics");
    assert_eq!((topics.as_array().unwrap().len(), &topics[0]["groups"]), (1, &json!([])), "{topics}");
}
