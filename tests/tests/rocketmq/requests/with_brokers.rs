//! Requests whose messages weir cannot filter, or that it does not know. `group_bindings` runs these checks on its servers.

use std::net::SocketAddr;

use serde_json::json;
use weir_tests::cluster::Cluster;
use weir_tests::java::NameServer as _;
use weir_tests::python::Script;
use weir_tests::rocketmq::{Remoting, broker_of, pull_header, send_header, with};
use weir_tests::wait::until;
use weir_tests::weir::Weir;

use crate::extensions::instances::run;
use crate::rocketmq::group_bindings::with_brokers::create_topic;

const PULL: i64 = 11;
const GET_MEMBERS: i64 = 38;
const UPDATE_GROUP: i64 = 200;
const CONSUME_DIRECTLY: i64 = 309;
const SEND: i64 = 310;
const PEEK: i64 = 200_052;
const NOT_SUPPORTED: i64 = 3;
const NO_PERMISSION: i64 = 16;

/// The parent of the lite topics, a group that has a binding for all consumers, and one that gets it later.
pub(crate) const LITE: [&str; 3] = ["L", "lite-bound", "lite-free"];

pub(crate) fn create_lite_groups(broker: SocketAddr, weir: &Weir) {
    let mut broker = Remoting::connect(broker);
    create_topic(&mut broker, "L", "+message.type=LITE");
    for group in &LITE[1..] {
        let config = json!({ "groupName": group, "attributes": { "+lite.bind.topic": "L" } });
        assert_eq!(broker.request(UPDATE_GROUP, &json!({}), config.to_string().as_bytes()).code, 0);
    }
    run(weir, "filter bind --group L@lite-bound --all-consumers --cel false").unwrap();
}

fn send_lite(cluster: &Cluster, body: &str) {
    let properties = format!("__LITE_TOPIC\u{1}room\u{2}UNIQ_KEY\u{1}{body}\u{2}");
    let header = with(send_header("L", "TagA", body), &json!({ "i": properties }));
    let sent = Remoting::connect(cluster.broker).request(SEND, &header, body.as_bytes());
    assert_eq!(sent.code, 0, "{sent:?}");
}

#[track_caller]
fn wait_for_refusal(weir: &Weir, group: &str) {
    let reason = format!("L@{group} covers all consumers, and weir cannot filter one that reads lite topics");
    until("the status to show the refusal", || {
        let status = run(weir, "gateway status").unwrap();
        if status.contains(&reason) { Ok(()) } else { Err(status) }
    });
    assert_eq!(weir.log().iter().filter(|line| line.contains(&reason)).count(), 1);
}

/// `grpc` has a stock lite consumer for each group of [`LITE`]. The caller checks that they print nothing more.
pub(crate) fn check_lite_topics(cluster: &Cluster, weir: &Weir, grpc: &Script) {
    send_lite(cluster, "first");
    let received = until("a message", || grpc.line().filter(|line| line != "idle").ok_or("none"));
    assert_eq!(received, "lite-free\tfirst");
    wait_for_refusal(weir, "lite-bound");

    // The binding also applies to the request that is waiting at the broker.
    run(weir, "filter bind --group L@lite-free --all-consumers --cel false").unwrap();
    send_lite(cluster, "second");
    wait_for_refusal(weir, "lite-free");

    // A lite topic is also a queue that can be pulled.
    let pull = with(pull_header("%LMQ%$L$room", 0), &json!({ "consumerGroup": "lite-bound" }));
    let pulled = Remoting::connect(broker_of(weir.name_server(), "L")).request(PULL, &pull, b"");
    assert!(pulled.code == NO_PERMISSION && pulled.remark.contains("lite topics"), "{pulled:?}");
}

/// The group `pop` has a binding for all consumers on `T`, and a consumer.
pub(crate) fn check_other_requests(cluster: &Cluster, weir: &Weir) {
    let mut gateway = Remoting::connect(broker_of(weir.name_server(), "T"));
    let mut peek = |group| {
        let header = json!({ "topic": "T", "queueId": "0", "maxMsgNums": "1", "consumerGroup": group });
        gateway.request(PEEK, &header, b"")
    };
    assert_eq!(peek("unbound").code, 0);
    let refused = peek("pop");
    assert!(refused.code == NO_PERMISSION && refused.remark.contains("peeks"), "{refused:?}");

    // The admin tool need not use the gateway, because the broker sends the message on the consumer's connection.
    let mut broker = Remoting::connect(cluster.broker);
    let members = broker.request(GET_MEMBERS, &json!({ "consumerGroup": "pop" }), b"").json();
    let first_message = format!("7F000001{:08X}{:016X}", cluster.broker.port(), first_offset(&mut broker));
    let header =
        json!({ "consumerGroup": "pop", "clientId": members["consumerIdList"][0], "msgId": first_message });
    let refused = broker.request(CONSUME_DIRECTLY, &header, b"");
    assert!(refused.code == NO_PERMISSION && refused.remark.contains("directly"), "{refused:?}");

    let unknown = "RocketMQ requests that it does not know";
    let warnings = || weir.log().iter().filter(|line| line.contains(unknown)).count();
    assert_eq!(warnings(), 0, "the stock clients and the proxy send only classified requests");
    for code in [299_998, 299_999] {
        let response = gateway.request(code, &json!({}), b"");
        assert_eq!(response.code, NOT_SUPPORTED, "the broker answers: {response:?}");
    }
    until("the warning", || {
        let status = run(weir, "gateway status").unwrap();
        let is_shown = status.matches(unknown).count() == 1 && status.contains("code 299998, code 299999");
        if is_shown && warnings() == 1 { Ok(()) } else { Err(status) }
    });
}

/// Returns the physical offset of the first message of `T`.
fn first_offset(broker: &mut Remoting) -> u64 {
    let pulled = broker.request(PULL, &pull_header("T", 0), b"");
    u64::from_be_bytes(*pulled.body[28..].first_chunk().unwrap())
}

mod full {
    use std::collections::BTreeMap;
    use std::process::Command;

    use weir_tests::cluster::NEWEST;
    use weir_wire::rocketmq::requests::REQUESTS;

    /// Returns the constants of `RequestCode` in one version of RocketMQ.
    fn codes_in_jar(version: &str, module: &str) -> Vec<(i32, String)> {
        let jars = weir_tests::target().join("rocketmq").join(version);
        weir_tests::require(&jars.join(".ready"), "rocketmq");
        let class = format!("org.apache.rocketmq.{module}.protocol.RequestCode");
        let mut javap = Command::new("javap");
        let output = javap.args(["-constants", "-cp"]).arg(jars.join("*")).arg(class).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let constant = |line: &str| {
            let (declaration, value) = line.split_once(" = ")?;
            let name = declaration.rsplit(' ').next().unwrap().to_owned();
            Some((value.trim_end_matches(';').parse().unwrap(), name))
        };
        String::from_utf8(output.stdout).unwrap().lines().filter_map(constant).collect()
    }

    #[test]
    fn table_has_exactly_the_requests_of_rocketmq() {
        let mut in_jars = BTreeMap::from_iter(codes_in_jar("4.9.7", "common"));
        in_jars.extend(codes_in_jar(NEWEST, "remoting"));
        let in_table =
            BTreeMap::from_iter(REQUESTS.iter().map(|(code, name, _)| (*code, (*name).to_owned())));
        assert_eq!(in_table, in_jars, "classify each new request in weir_wire::rocketmq::requests");
    }
}
