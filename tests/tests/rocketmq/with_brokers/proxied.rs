//! Stock remoting consumers behind RocketMQ's proxy, which hides their heartbeats from weir.

mod full {
    use serde_json::json;
    use weir_tests::cluster::{Cluster, NEWEST};
    use weir_tests::java::{NameServer as _, start_java};
    use weir_tests::rocketmq::{Remoting, broker_of, send_header};
    use weir_tests::wait::until;
    use weir_tests::weir::Weir;

    use super::super::gateway::{gateway_to, messages, send};
    use crate::extensions::instances::run;
    use crate::rocketmq::group_bindings::with_brokers::{create_topic, driver, expect};
    use crate::rocketmq::group_bindings::with_clients::bind;

    const LOCK: i64 = 41;
    const SEND: i64 = 310;

    /// `elsewhere` has a lock that only another instance sees.
    const GROUPS: [&str; 5] = ["orderly", "elsewhere", "concurrent", "broadcasting", "pull"];

    fn mend(weir: &Weir, group: &str) {
        run(weir, &format!("filter bind --group T@{group} --all-consumers --cel true")).unwrap();
    }

    #[track_caller]
    fn wait_for_stopped_queue(weir: &Weir, group: &str) {
        until("the queue to stop", || {
            let overview = weir.get("/weir/v1/overview");
            let mut items = overview["attention"].as_array().unwrap().iter().map(ToString::to_string);
            let is_stopped =
                items.any(|it| it.contains(&format!("T@{group}")) && it.contains("offset 1 of T"));
            if is_stopped { Ok(()) } else { Err(overview["attention"].clone()) }
        });
    }

    #[test]
    fn consumers_behind_the_proxy_get_retries_or_keep_their_order() {
        let (mut cluster, state) = (Cluster::start(NEWEST), tempfile::tempdir().unwrap());
        create_topic(&mut Remoting::connect(cluster.broker), "T", "+message.type=NORMAL");
        let shared = format!("gateway.state={}", state.path().display());
        let [weir, other] = [(); 2].map(|()| gateway_to(&cluster).set(&shared).start());
        GROUPS.iter().for_each(|group| bind(&weir, group, " --all-consumers"));
        send(&cluster, 6..7);
        let proxy = format!("127.0.0.1:{}", cluster.start_proxy(weir.name_server()).port() + 1);
        let consumers = start_java("5.4.0", &driver("Proxied.java"), &[&[&proxy, "T"][..], &GROUPS].concat());
        expect(&consumers, &GROUPS.map(|group| (group, &[6][..])));

        let queue = json!({ "topic": "T", "brokerName": "broker", "queueId": 1 });
        let lock = json!({ "consumerGroup": "elsewhere", "clientId": "c", "mqSet": [queue] }).to_string();
        let mut second = Remoting::connect(broker_of(other.name_server(), "T"));
        assert_eq!(second.request(LOCK, &json!({}), lock.as_bytes()).code, 0);
        until("both instances to post their locks", || {
            let posts = std::fs::read_dir(state.path().join("rocketmq/orderly-groups"));
            let is_post = |entry: &std::fs::DirEntry| entry.path().extension().is_some_and(|it| it == "json");
            let count = posts.into_iter().flatten().flatten().filter(is_post).count();
            if count == 2 { Ok(()) } else { Err(count) }
        });

        let header = send_header("T", "TagA", "many");
        assert_eq!(Remoting::connect(cluster.broker).request(SEND, &header, b"no verdict").code, 0);
        send(&cluster, 7..8);
        for group in &GROUPS[..2] {
            wait_for_stopped_queue(&weir, group);
            mend(&weir, group);
        }
        let mut lines = Vec::new();
        while lines.len() < 8 {
            let line = consumers.line().unwrap();
            if line == "concurrent\tmessage 007" {
                mend(&weir, "concurrent");
            }
            lines.push(line);
        }
        let received = |group: &str| {
            Vec::from_iter(lines.iter().filter_map(|line| line.strip_prefix(group)?.strip_prefix('\t')))
        };
        assert_eq!(received("concurrent"), ["message 007", "no verdict"]);
        assert_eq!(received("orderly"), ["no verdict", "message 007"]);
        assert_eq!(received("elsewhere").len(), 2, "{lines:?}");
        for group in &GROUPS[3..] {
            assert_eq!(received(group), ["message 007"], "{group}");
        }
        assert_eq!(GROUPS.map(|group| messages(&cluster, &format!("%DLQ%{group}"))), [0, 0, 0, 1, 1]);
        until("the warning", || {
            let status = run(&weir, "gateway status").unwrap();
            if status.contains("behind RocketMQ's proxy") { Ok(()) } else { Err(status) }
        });
    }
}
