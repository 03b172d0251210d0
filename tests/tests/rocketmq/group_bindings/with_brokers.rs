//! Bindings that cover every consumer of a RocketMQ group: by class, tags or SQL92, with pull, POP or gRPC.

use std::collections::BTreeSet;

use serde_json::json;
use weir_tests::cluster::Cluster;
use weir_tests::java::{NameServer, admin_tool, bodies, check_bodies, consume, receive_all, start_java};
use weir_tests::python::Script;
use weir_tests::rocketmq::{self, Remoting, broker_of, pull_header, record, send_header, with};
use weir_tests::wait::until;
use weir_tests::weir::Weir;
use weir_tests::workspace;

use crate::extensions::instances::run;
use crate::rocketmq::group_bindings::with_clients::{bind, check_pause, check_pulls, is_said_to_be_absent};
use crate::rocketmq::requests::with_brokers as requests;
use crate::rocketmq::with_brokers::damaged;
use crate::rocketmq::with_brokers::gateway::{gateway_to, messages, send};

const CREATE_TOPIC: i64 = 17;
const HEARTBEAT: i64 = 34;
const PULL: i64 = 11;
const QUERY_OFFSET: i64 = 14;
const SEND: i64 = 310;
const SEND_BATCH: i64 = 320;
const SET_REQUEST_MODE: i64 = 401;
const UPDATE_CONSUMER_OFFSET: i64 = 15;

/// Expects these numbers for each group, in any order.
#[track_caller]
pub(crate) fn expect(consumer: &Script, groups: &[(&str, &[u32])]) {
    let of_group = |(group, numbers): &(&str, &[u32])| {
        Vec::from_iter(bodies(numbers.iter().copied()).iter().map(|body| format!("{group}\t{body}")))
    };
    let mut missing = BTreeSet::from_iter(groups.iter().flat_map(of_group));
    while !missing.is_empty() {
        let line = consumer.line().unwrap();
        assert!(missing.remove(&line) || line == "idle", "got {line:?}, with {missing:?} to come");
    }
}

/// Creates or updates a topic with one queue.
pub(crate) fn create_topic(broker: &mut Remoting, name: &str, attributes: &str) {
    let topic = json!({
        "topic": name, "defaultTopic": "TBW102", "readQueueNums": "1", "writeQueueNums": "1", "perm": "6",
        "topicFilterType": "SINGLE_TAG", "order": "false", "attributes": attributes,
    });
    let created = broker.request(CREATE_TOPIC, &topic, b"");
    assert_eq!(created.code, 0, "{created:?}");
}

pub(crate) fn driver(file: &str) -> String {
    workspace().join("tests/java").join(file).display().to_string()
}

/// The reset that a rollback prints includes the backlog from before the change.
fn check_offset_reset(weir: &Weir) {
    bind(weir, "recovering", " --all-consumers");
    let consumer = consume(weir, "5.4.0", &["T", "recovering", "TAG", "*"]);
    check_bodies(&receive_all(&consumer, 4), 6..10);
    let printed = run(weir, "filter rollback --group T@recovering").unwrap().replace('\'', "");
    let reset = printed.lines().find_map(|line| line.strip_prefix("  mqadmin ")).unwrap();
    assert!(!printed.contains("unknown"), "{printed}");
    admin_tool(weir, &Vec::from_iter(reset.split(' ')));
    check_bodies(&receive_all(&consumer, 10), 0..10);
}

/// RocketMQ's response code.
const FILTER_DATA_NOT_EXIST: i64 = 27;

/// The broker returns 32 messages at a time, of which the binding accepts a few.
fn check_continued_pulls(broker: &mut Remoting, weir: &Weir) {
    create_topic(broker, "Many", "+message.type=NORMAL");
    let message =
        |n: usize| record(n.to_string().as_bytes(), &format!("TAGS\u{1}Tag{}\u{2}n\u{1}{n}\u{2}", n % 3));
    let header = with(send_header("Many", "", ""), &json!({ "i": "", "m": "true" }));
    assert_eq!(broker.request(SEND_BATCH, &header, &Vec::from_iter((0..300).flat_map(message))).code, 0);
    until("the messages", || {
        let end = broker.request(PULL, &pull_header("Many", 0), b"").number("maxOffset");
        if end == 300 { Ok(()) } else { Err(end.to_string()) }
    });
    run(weir, "filter bind --group Many@G --all-consumers --cel int(properties.n)%20==0").unwrap();
    let mut gateway = Remoting::connect(broker_of(weir.name_server(), "Many"));
    // Returns the numbers of a scan, and how many pulls it took.
    let scan = |gateway: &mut Remoting, fields: &serde_json::Value| {
        let (mut offset, mut numbers, mut pulls) = (0, Vec::new(), 0);
        while offset < 300 {
            let response = gateway.request(PULL, &with(pull_header("Many", offset), fields), b"");
            numbers.extend(rocketmq::bodies(&response).iter().map(|body| body.parse::<usize>().unwrap()));
            (offset, pulls) = (response.number("nextBeginOffset"), pulls + 1);
        }
        (numbers, pulls)
    };
    for (version, (kind, expression, tags, first, step)) in (1..).zip([
        ("TAG", "*", vec![], 0, 20),
        // The number is Java's hash of the tag.
        ("TAG", "Tag1", vec![2_598_903], 40, 60),
        ("SQL92", "n >= 100", vec![], 100, 20),
    ]) {
        let subscription = json!({
            "topic": "Many", "subString": expression, "expressionType": kind, "codeSet": tags, "subVersion": version,
        });
        let consumer = json!({
            "groupName": "G", "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
            "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET", "subscriptionDataSet": [subscription],
        });
        let heartbeat = json!({ "clientID": "c", "consumerDataSet": [consumer] });
        let by_heartbeat =
            json!({ "expressionType": kind, "sysFlag": 0, "subscription": "", "subVersion": version });
        // RocketMQ 5.5.1 can lose a group's first SQL92 expression, and a client would repeat its heartbeat too.
        until("the broker to know the subscription", || {
            assert_eq!(gateway.request(HEARTBEAT, &json!({}), heartbeat.to_string().as_bytes()).code, 0);
            let response = broker.request(PULL, &with(pull_header("Many", 0), &by_heartbeat), b"");
            if response.code == FILTER_DATA_NOT_EXIST { Err(response.remark) } else { Ok(()) }
        });
        let expected = Vec::from_iter((first..300).step_by(step));
        for fields in [json!({ "expressionType": kind, "subscription": expression }), by_heartbeat] {
            // For a pull without an expression, the broker may apply another member's SQL92.
            let is_known = kind == "TAG" || fields["subscription"] != "";
            // A slow broker ends a pull early.
            until("a scan in one pull", || {
                let (numbers, pulls) = scan(&mut gateway, &fields);
                assert_eq!(numbers, expected, "{fields}");
                assert!(is_known || pulls > 1, "{fields}");
                if pulls == 1 || !is_known { Ok(()) } else { Err(format!("{pulls} pulls with {fields}")) }
            });
        }
    }
}

#[test]
fn binding_covers_every_consumer_of_the_gateway() {
    let mut cluster = Cluster::start_with_lite_topics();
    // The broker closes a connection that has been idle for two minutes, and any step with a stock client can take longer.
    let address = cluster.broker;
    let connect = || Remoting::connect(address);
    create_topic(&mut connect(), "T", "+message.type=NORMAL");
    damaged::store(&cluster);
    let weir = gateway_to(&cluster).config(damaged::BINDING).start();
    check_continued_pulls(&mut connect(), &weir);
    check_pulls(&weir);
    create_topic(&mut connect(), "P", "+message.type=NORMAL");
    check_pause(&weir, "P");
    // A group whose consumers have stopped is known by its offsets.
    let offset = json!({ "consumerGroup": "tags", "topic": "T", "queueId": "0", "commitOffset": "1" });
    assert_eq!(connect().request(UPDATE_CONSUMER_OFFSET, &offset, b"").code, 0);
    assert!(!is_said_to_be_absent(&weir, "tags"));
    check_offset_reset(&weir);
    damaged::check(&cluster, &weir);
    let refusal = run(&weir, "filter bind --group %LMQ%x@G --cel true --all-consumers").unwrap_err();
    assert!(refusal.contains("light message queue"), "{refusal}");

    assert_eq!(connect().request(SEND, &send_header("T", "TagA", "9"), b"damaged before a POP").code, 0);
    cluster.damage("damaged before a POP");
    for (group, flag) in [
        ("pop", " --all-consumers"),
        ("pop-sql", " --all-consumers"),
        ("pop-class", " --all-consumers=false"),
    ] {
        bind(&weir, group, flag);
        let mode = json!({ "topic": "T", "consumerGroup": group, "mode": "POP", "popShareQueueNum": 8 });
        assert_eq!(connect().request(SET_REQUEST_MODE, &json!({}), mode.to_string().as_bytes()).code, 0);
    }
    let name_server = weir.name_server().to_string();
    let arguments =
        [&name_server, "T", "pop", "TAG", "*", "pop-sql", "SQL92", "n < 8", "pop-class", "CLASS", "Large"];
    let popping = start_java("5.4.0", &driver("Popping.java"), &arguments);
    expect(&popping, &[("pop", &[6, 7, 8, 9]), ("pop-sql", &[6, 7]), ("pop-class", &[6, 7, 8, 9])]);

    // A new gRPC group starts at the end of the topic, unless the broker has the start in memory.
    bind(&weir, "grpc", " --all-consumers");
    requests::create_lite_groups(cluster.broker, &weir);
    let proxy = cluster.start_proxy(weir.name_server()).to_string();
    let arguments = [&[&proxy, "T", "grpc"][..], &requests::LITE].concat();
    let grpc = start_java("grpc", &driver("grpc/Receiving.java"), &arguments);
    while grpc.line().unwrap() != "idle" {}
    let earlier = messages(&cluster, "%DLQ%grpc");
    assert_eq!(connect().request(SEND, &send_header("T", "TagA", "many"), b"no verdict").code, 0);
    send(&cluster, 4..8);
    expect(&grpc, &[("grpc", &[6, 7])]);
    expect(&popping, &[("pop", &[6, 7]), ("pop-sql", &[6, 7]), ("pop-class", &[6, 7])]);

    // The broker moves an offset over messages that are acknowledged, and over others once they are due again.
    for (group, dead_letters) in [("pop", 2), ("pop-class", 2), ("grpc", earlier + 1)] {
        let queue = json!({ "topic": "T", "queueId": "0", "consumerGroup": group });
        let mut broker = connect();
        until("the offset and the dead letters", || {
            let offset = broker.request(QUERY_OFFSET, &queue, b"").number("offset");
            match (offset, messages(&cluster, &format!("%DLQ%{group}"))) {
                (16, found) if found == dead_letters => Ok(()),
                other => Err(format!("{group}: {other:?}")),
            }
        });
    }
    requests::check_lite_topics(&cluster, &weir, &grpc);
    requests::check_other_requests(&cluster, &weir);

    // A later message is the next for each group, so none got a rejected message or one of a refused request.
    send(&cluster, 7..8);
    expect(&grpc, &[("grpc", &[7])]);
    expect(&popping, &[("pop", &[7]), ("pop-sql", &[7]), ("pop-class", &[7])]);
    let rest = [grpc.kill(), popping.kill()].concat();
    assert!(rest.iter().all(|line| line == "idle"), "{rest:?}");
}
