//! Stock RocketMQ clients and tools: the Python client, restarts, message traces, and what `mqadmin` lists and deletes.

use serde_json::json;
use weir_tests::java::{
    GO, PYTHON, admin_tool, check_bodies, consume, lines, produce, receive, receive_all, start, start_java,
    wait_until_committed,
};
use weir_tests::rocketmq::{Remoting, broker_of, pull_header, send_header};
use weir_tests::wait::until;
use weir_tests::weir::Home;

#[test]
fn python_client_sends_and_receives() {
    let weir = Home::new().start();
    let _ = produce(&weir, PYTHON, "T", "one", &lines(0..12));
    produce(&weir, PYTHON, "T", "batch", &lines(12..20));
    let tagged = consume(&weir, PYTHON, &["T", "tagged", "TagB || TagC"]);
    let orderly = consume(&weir, PYTHON, &["T", "orderly", "*", "orderly"]);
    check_bodies(&receive_all(&tagged, 10), (0..20).filter(|n| n % 2 == 1));
    check_bodies(&receive_all(&orderly, 20), 0..20);

    // This client expects the offsets of a reset in its own format.
    let reset = json!({ "topic": "T", "group": "tagged", "timestamp": 0, "isForce": true });
    assert_eq!(Remoting::connect(weir.rocketmq.unwrap()).request(222, &reset, b"").code, 0);
    assert_eq!(receive(&tagged).tag, "TagB");
}

#[test]
fn consumers_continue_after_restart_without_heartbeat() {
    let weir = Home::new().start();
    let send = |weir: &weir_tests::weir::Weir, bodies: [&str; 2]| {
        let mut connection = Remoting::connect(weir.rocketmq.unwrap());
        for (tag, body) in ["other", "wanted"].into_iter().zip(bodies) {
            assert_eq!(connection.request(310, &send_header("T", tag, body), body.as_bytes()).code, 0);
        }
    };
    send(&weir, ["1", "2"]);
    let consumers = [
        consume(&weir, "4.2.0", &["T", "tags", "TAG", "wanted", "silent"]),
        consume(&weir, "4.9.8", &["T", "sql", "SQL92", "n = 2 OR n = 4", "silent"]),
        consume(&weir, GO, &["T", "go", "TAG", "wanted"]),
    ];
    consumers.iter().for_each(|consumer| assert_eq!(receive(consumer).body, "2"));
    let name_server = weir.rocketmq.unwrap();
    let broker = broker_of(name_server, "T");
    let home = weir.stop().0.set(&format!("listen.rocketmq-name-server={name_server}"));
    let weir = home.set(&format!("listen.rocketmq-broker={broker}")).start();
    send(&weir, ["3", "4"]);
    consumers.iter().for_each(|consumer| assert_eq!(receive(consumer).body, "4"));
}

#[test]
fn java_consumer_publishes_message_traces() {
    const TRACES: &str = "RMQ_SYS_TRACE_TOPIC";
    let weir = Home::new().start();
    let mut connection = Remoting::connect(weir.rocketmq.unwrap());
    let topic = json!({ "topic": TRACES, "readQueueNums": 1, "writeQueueNums": 1, "perm": 6 });
    assert_eq!(connection.request(17, &topic, b"").code, 0);
    assert_eq!(connection.request(310, &send_header("T", "a", "1"), b"1").code, 0);
    let source = weir_tests::workspace().join("tests/java/Traced.java");
    let arguments = [&weir.rocketmq.unwrap().to_string(), "T", "G"];
    let _consumer = start_java("5.4.0", source.to_str().unwrap(), &arguments);
    until("the trace", || {
        let traces =
            String::from_utf8_lossy(&connection.request(11, &pull_header(TRACES, 0), b"").body).into_owned();
        if traces.contains("SubBefore") && traces.contains("DefaultRegion") { Ok(()) } else { Err(traces) }
    });
}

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
