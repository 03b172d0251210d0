//! Stock RocketMQ clients: the Python client, restarts and message traces.

use serde_json::json;
use weir_tests::java::{GO, PYTHON, check_bodies, consume, lines, produce, receive, receive_all, start_java};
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
