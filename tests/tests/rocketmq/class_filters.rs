//! Pulls of client versions that upload their class filter, and of those that do not.

pub(crate) mod with_clients;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::rocketmq::{Remoting, Response, bodies, broker_of, send_header};
use weir_tests::wait::until;
use weir_tests::weir::{Home, Weir};

#[test]
fn pull_waits_for_group_upload_despite_installed_class() {
    let odd = artifacts::read("odd", Form::Component);
    let weir = Home::new().start();
    let _ = weir.register("demo.Swap", &odd).ok();
    let connect = || Remoting::connect(weir.rocketmq.unwrap());
    let mut member = connect();
    for n in ["0", "1"] {
        assert_eq!(member.request(310, &send_header("T", "a", n), n.as_bytes()).code, 0);
    }
    let heartbeat = json!({ "clientID": "c", "consumerDataSet": [{ "groupName": "G", "subscriptionDataSet": [
        { "topic": "T", "subString": "demo.Swap", "classFilterMode": true },
    ] }] });
    assert_eq!(member.request(34, &json!({}), heartbeat.to_string().as_bytes()).code, 0);
    let mut pull = json!({
        "consumerGroup": "G", "topic": "T", "queueId": "0", "queueOffset": "0", "maxMsgNums": "32", "sysFlag": "10",
        "commitOffset": "0", "suspendTimeoutMillis": "60000", "subVersion": "0",
    });
    // The pull arrives before the upload. The installed class would filter out the message that the group
    // wants.
    let pulled = member.send(11, &pull, b"");
    member.wait_until_suspended(&weir, pulled);
    let fields = json!({ "consumerGroup": "G", "topic": "T", "className": "demo.Swap", "classCRC": "0" });
    assert_eq!(connect().request(302, &fields, b"sql92:n = '0'").code, 0);
    assert_eq!(bodies(&member.wait_for_response(pulled)), ["0"]);
    // A client version that never uploads a filter does not have to wait.
    let mut newer = connect();
    newer.version = 435;
    pull["consumerGroup"] = json!("H");
    let heartbeat = heartbeat.to_string().replace("\"G\"", "\"H\"");
    assert_eq!(newer.request(34, &json!({}), heartbeat.as_bytes()).code, 0);
    // Without long polling, a pull that would have to wait gets an error.
    pull["sysFlag"] = json!("8");
    assert_eq!(bodies(&newer.request(11, &pull, b"")), ["1"]);
}

/// Connects as a member of a group that names the class `demo.Swap`. Its version gets no time for an upload.
fn member(weir: &Weir, group: &str) -> Remoting {
    let mut member = Remoting::connect(broker_of(weir.rocketmq.unwrap(), "T"));
    member.version = 435;
    let heartbeat = json!({ "clientID": "c", "consumerDataSet": [{ "groupName": group, "subscriptionDataSet": [
        { "topic": "T", "subString": "demo.Swap", "classFilterMode": true },
    ] }] });
    assert_eq!(member.request(34, &json!({}), heartbeat.to_string().as_bytes()).code, 0);
    member
}

fn header(group: &str) -> Value {
    json!({
        "consumerGroup": group, "topic": "T", "className": "demo.Swap", "classCRC": "1", "queueId": "0", "queueOffset": "0",
        "maxMsgNums": "32", "sysFlag": "8", "commitOffset": "0", "suspendTimeoutMillis": "0", "subVersion": "0",
    })
}

/// Pulls without long polling, so a pull that would have to wait gets an error.
fn pull(weir: &Weir, group: &str) -> Response {
    member(weir, group).request(11, &header(group), b"")
}

#[test]
fn groups_with_the_same_upload_have_their_own_counters() {
    let (weir, odd) = (Home::new().start(), artifacts::read("odd", Form::Component));
    let mut producer = Remoting::connect(weir.rocketmq.unwrap());
    for n in ["0", "1"] {
        assert_eq!(producer.request(310, &send_header("T", "a", n), n.as_bytes()).code, 0);
    }
    for group in ["busy", "idle"] {
        let mut fields = header(group);
        fields["classCRC"] = json!("0");
        assert_eq!(producer.request(302, &fields, &odd).code, 0);
    }
    assert_eq!(bodies(&pull(&weir, "busy")), ["1"]);
    for (group, messages) in [("busy", 1), ("idle", 0)] {
        let counts = &weir.get(&format!("/weir/v1/extensions/demo.Swap?scope=T@{group}"))["counts"];
        assert_eq!([&counts["accepted"], &counts["rejected"]], [messages; 2], "{group}");
    }
}

#[test]
fn failed_first_upload_holds_its_group_on_every_instance_and_after_a_restart() {
    let with_class = |home: Home| {
        home.install_plugin("odd.wasm", &artifacts::read("odd", Form::Component));
        home.set("plugins.max-artifact-size=1MiB").start()
    };
    let broker = with_class(Home::new());
    let mut producer = Remoting::connect(broker.rocketmq.unwrap());
    for n in ["0", "1"] {
        assert_eq!(producer.request(310, &send_header("T", "a", n), n.as_bytes()).code, 0);
    }
    let state = tempfile::tempdir().unwrap();
    let [one, other] = [(); 2].map(|()| {
        let name_servers = format!("gateway.rocketmq-name-servers=['{}']", broker.rocketmq.unwrap());
        with_class(Home::new().set(&name_servers).set(&format!("gateway.state={}", state.path().display())))
    });
    let too_large = vec![b'A'; 12 << 20];
    let failing = [("broken", &b"(component"[..]), ("large", &too_large)];
    let fail = |weir: &Weir, records: &std::path::Path| {
        for (group, body) in failing {
            assert_ne!(member(weir, group).request(302, &header(group), body).code, 0);
            assert!(pull(weir, group).remark.contains("no filter is available"), "{group}");
        }
        until("both groups to be recorded", || {
            let posts = std::fs::read_dir(records.join("rocketmq/uploading-groups")).into_iter().flatten();
            let read =
                |post: std::fs::DirEntry| serde_json::from_slice(&std::fs::read(post.path()).ok()?).ok();
            let groups: Vec<Vec<String>> = posts.flatten().filter_map(read).collect();
            if groups.iter().any(|groups| groups.len() == 2) { Ok(()) } else { Err(format!("{groups:?}")) }
        });
    };
    let check = |weir: &Weir| {
        for (group, _) in failing {
            let refused = pull(weir, group);
            assert!(refused.remark.contains("to another instance or before a restart"), "{refused:?}");
        }
        assert_eq!(bodies(&pull(weir, "without-upload")), ["1"]);
    };
    fail(&one, state.path());
    check(&other);
    let one = one.kill().start();
    check(&one);
    fail(&broker, &broker.home().data().join("state"));
    let broker = broker.kill().start();
    check(&broker);

    assert_eq!(member(&broker, "broken").request(302, &header("broken"), b"sql92:n = '0'").code, 0);
    assert_eq!(bodies(&pull(&broker, "broken")), ["0"]);
}

#[test]
fn new_group_binding_covers_all_consumers_and_a_replacement_keeps_its_value() {
    let weir = Home::new().start();
    // Also returns whether the command says what that means for POP.
    let bind = |group: &str, flags: &[&str]| {
        let output = weir.command(&[&["filter", "bind", "--group", group, "--cel", "true"], flags].concat());
        assert!(output.status.success(), "{output:?}");
        let all = weir.get("/weir/v1/bindings");
        let stored = all.as_array().unwrap().iter().find(|it| it["group"] == group).unwrap();
        (stored["all-consumers"] == true, String::from_utf8_lossy(&output.stderr).contains("POP"))
    };
    assert_eq!([bind("T@new", &[]), bind("T@new", &[])], [(true, true), (true, false)]);
    assert_eq!([bind("T@new", &["--all-consumers=false"]), bind("T@new", &[])], [(false, false); 2]);
    let filter = json!({ "class": "weir.Cel", "config": { "expression": "false" } });
    let _ = weir.put("/weir/v1/bindings", &json!({ "group": "T@rest", "filters": [filter] })).ok();
    assert_eq!([bind("T@rest", &[]), bind("T@rest", &["--all-consumers"])], [(false, false), (true, true)]);
}
