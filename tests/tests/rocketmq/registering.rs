//! Class filter registration over raw connections: every upload form, members with different versions,
//! checksums, and pulls that wait for a filter.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use base64::Engine as _;
use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::rocketmq::{Remoting, Response, bodies, send_header};
use weir_tests::weir::{Home, Weir};

const REGISTER: i64 = 302;
const PULL: i64 = 11;

/// Returns the addresses of the broker and its filter server from the name server's route.
fn route(weir: &Weir) -> [SocketAddr; 2] {
    let mut connection = Remoting::connect(weir.rocketmq.unwrap());
    let route = connection.request(105, &json!({ "topic": "T" }), b"").json();
    let broker = route["brokerDatas"][0]["brokerAddrs"]["0"].as_str().unwrap();
    let filter_server = route["filterServerTable"][broker][0].as_str().unwrap();
    [broker, filter_server].map(|address| address.parse().unwrap())
}

pub(crate) fn connect(weir: &Weir) -> Remoting {
    Remoting::connect(route(weir)[1])
}

/// Starts weir with a topic of messages `0`, `1`, …, each with its number as the property `n`.
pub(crate) fn with_messages(home: Home, n: u32) -> Weir {
    let weir = home.start();
    send(&weir, 0..n);
    weir
}

fn send(weir: &Weir, numbers: std::ops::Range<u32>) {
    let mut connection = Remoting::connect(weir.rocketmq.unwrap());
    for n in numbers {
        let sent = connection.request(310, &send_header("T", "a", &n.to_string()), n.to_string().as_bytes());
        assert_eq!(sent.code, 0, "{sent:?}");
    }
}

fn registration(group: &str, class: &str, crc: &str) -> Value {
    json!({ "consumerGroup": group, "topic": "T", "className": class, "classCRC": crc })
}

pub(crate) fn register(connection: &mut Remoting, group: &str, class: &str, body: &[u8]) -> Response {
    let crc = artifacts::crc32(body);
    let crc = u32::from_str_radix(&crc, 16).unwrap() & 0x7fff_ffff;
    connection.request(REGISTER, &registration(group, class, &crc.to_string()), body)
}

#[track_caller]
pub(crate) fn check_registered(connection: &mut Remoting, group: &str, class: &str, body: &[u8]) {
    let response = register(connection, group, class, body);
    assert_eq!((response.code, response.remark.as_str()), (0, ""), "{response:?}");
}

fn pull(group: &str, offset: i64, suspend: u32) -> Value {
    json!({
        "consumerGroup": group, "topic": "T", "queueId": "0", "queueOffset": offset.to_string(), "maxMsgNums": "32",
        "sysFlag": "10", "commitOffset": "0", "suspendTimeoutMillis": suspend.to_string(), "subVersion": "0",
    })
}

/// Returns the bodies that a group receives from `offset`, pulling until there is a match or the queue ends.
#[track_caller]
fn pull_bodies(connection: &mut Remoting, group: &str, offset: i64) -> String {
    let response = connection.request(PULL, &pull(group, offset, 0), b"");
    assert!([0, 20].contains(&response.code), "{response:?}");
    match response.number("nextBeginOffset") {
        next if response.code == 20 && next > offset => pull_bodies(connection, group, next),
        _ => bodies(&response).join(" "),
    }
}

fn base64(component: &[u8]) -> Vec<u8> {
    base64::prelude::BASE64_STANDARD.encode(component).into_bytes()
}

#[test]
fn each_upload_form_applies_only_to_its_group() {
    let home = Home::new();
    let read = |name, form| artifacts::read(name, form);
    let (odd, even) = (read("odd", Form::Component), read("even", Form::Component));
    let native = read("odd", Form::Native);
    home.install_plugin("odd.so", &native);
    let weir = with_messages(home, 10);
    let [broker, filter_server] = route(&weir);
    assert_ne!(broker, filter_server);
    // Both addresses accept registrations.
    let (mut one, mut other) = (Remoting::connect(broker), Remoting::connect(filter_server));
    let text = artifacts::constant_filter_wat("demo.All", 0);
    check_registered(&mut one, "base64", "demo.Swap", &base64(&even));
    check_registered(&mut other, "text", "demo.All", text.as_bytes());
    check_registered(&mut other, "reference", "p.Mine", b"weir:class=demo.Swap");
    check_registered(
        &mut one,
        "configured",
        "p.Mine",
        b"weir:class=weir.Tag {\"expression\": \"3 || 4\", \"property\": \"n\"}",
    );
    check_registered(&mut one, "sql92", "p.Mine", b"sql92:n > 2 AND n <= 5");
    check_registered(&mut one, "raw", "demo.Swap", &odd);
    let check = |weir: &Weir| {
        let mut connection = connect(weir);
        for (group, expected) in [
            ("base64", "0 2 4 6 8"),
            ("text", "0 1 2 3 4 5 6 7 8 9"),
            ("reference", "1 3 5 7 9"),
            ("configured", "3 4"),
            ("sql92", "3 4 5"),
            ("raw", "1 3 5 7 9"),
        ] {
            assert_eq!(pull_bodies(&mut connection, group, 0), expected, "{group}");
        }
    };
    check(&weir);
    // Changing or removing one group's filter does not affect the others.
    check_registered(&mut one, "raw", "demo.Swap", &base64(&even));
    assert_eq!(pull_bodies(&mut other, "raw", 0), "0 2 4 6 8");
    check_registered(&mut one, "raw", "demo.Swap", &base64(&odd));
    let shown = weir.command(&["extension", "show", "demo.Swap", "--scope", "T@base64"]);
    let crc32 = artifacts::crc32(&even);
    assert!(shown.status.success() && String::from_utf8(shown.stdout).unwrap().contains(&crc32));
    let refusal = weir.call("POST", "/weir/v1/extensions/p.Mine/rollback", b"").reason();
    assert!(
        refusal.contains("with the right class") && refusal.contains("resetOffsetByTime -t T -g"),
        "{refusal}"
    );
    let removed = weir.call("DELETE", "/weir/v1/extensions/demo.Swap?scope=T@base64", b"");
    assert_eq!(removed.status, 204, "{removed}");
    assert_eq!(pull_bodies(&mut other, "reference", 0), "1 3 5 7 9");
    check_registered(&mut one, "base64", "demo.Swap", &base64(&even));
    check(&weir);
    check(&weir.kill().start());
}

#[test]
fn rejected_upload_is_explained_and_pulls_wait() {
    let odd = artifacts::read("odd", Form::Component);
    let native = artifacts::read("odd", Form::Native);
    let weir = with_messages(Home::new(), 4);
    let mut connection = connect(&weir);
    let java = b"package p;\npublic class F implements MessageFilter { }";
    for (class, body, reason) in [
        (
            "p.F",
            &java[..],
            "the upload is Java source, and this server has no compiler; run `weir java install DIR`",
        ),
        (
            "demo.Other",
            &base64(&odd),
            "the artifact declares class demo.Swap, but was uploaded as demo.Other",
        ),
        ("demo.Swap", &base64(&odd[..odd.len() / 2]), "the file is truncated"),
        ("demo.Swap", &base64(&native), "the artifact is a native library"),
        ("demo.Swap", b"", "demo.Swap is not registered"),
        ("demo Swap", b"", "class name \"demo Swap\" contains ' '"),
        ("p.F", b"sql92:n >", "expected a name, a literal or `(`"),
    ] {
        let response = register(&mut connection, "G", class, body);
        assert_eq!(response.code, 1, "{response:?}");
        assert!(response.remark.contains(reason), "{response:?}");
    }
    // A pull that may be suspended waits. One that may not gets an error with the reason.
    let start = Instant::now();
    let waited = connection.request(PULL, &pull("G", 1, 300), b"");
    assert_eq!((waited.code, waited.number("nextBeginOffset")), (19, 1), "{waited:?}");
    assert!(start.elapsed() >= Duration::from_millis(300));
    let mut cannot_wait = pull("G", 1, 0);
    cannot_wait["sysFlag"] = json!("8");
    let rejected = connection.request(PULL, &cannot_wait, b"");
    assert_eq!(rejected.code, 1);
    assert!(rejected.remark.contains("no filter is available for T@G"), "{rejected:?}");
    // A pull that was sent earlier on the same connection completes as soon as a filter is registered.
    let waiting = connection.send(PULL, &pull("G", 0, 60_000), b"");
    connection.wait_until_suspended(&weir, waiting);
    check_registered(&mut connection, "G", "demo.Swap", &base64(&odd));
    assert_eq!(bodies(&connection.wait_for_response(waiting)).join(" "), "1 3");
    // An invalid upload leaves the valid filter active.
    assert_eq!(register(&mut connection, "G", "demo.Swap", java).code, 1);
    assert_eq!(pull_bodies(&mut connection, "G", 0), "1 3");
}

#[test]
fn group_without_upload_uses_its_binding() {
    let weir = with_messages(Home::new(), 4);
    // Act as client 5.1.1. For older clients, the broker would wait for an upload.
    let connect = |weir: &Weir| {
        let mut connection = connect(weir);
        connection.version = 435;
        connection
    };
    let filter = json!({ "class": "weir.Sql92", "config": { "expression": "n < 2" } });
    let bound = weir.put("/weir/v1/bindings", &json!({ "group": "T@G", "filters": [filter] }));
    assert_eq!(bound.status, 204, "{bound}");
    assert_eq!(pull_bodies(&mut connect(&weir), "G", 0), "0 1");
    let weir = weir.kill().start();
    assert_eq!(pull_bodies(&mut connect(&weir), "G", 0), "0 1");
    let removed = weir.call("DELETE", "/weir/v1/bindings?group=T@G", b"");
    assert_eq!(removed.status, 204, "{removed}");
    assert_eq!(connect(&weir).request(PULL, &pull("G", 0, 0), b"").code, 19);
    let rejected = weir.put("/weir/v1/bindings", &json!({ "group": "T", "filters": ["weir.Tag"] }));
    assert_eq!(rejected.status, 400, "{rejected}");
    assert!(rejected.to_string().contains("expected TOPIC@GROUP"), "{rejected}");
}

#[test]
fn incorrect_checksums_are_tolerated() {
    let (odd, even) = (artifacts::read("odd", Form::Component), artifacts::read("even", Form::Component));
    let weir = with_messages(Home::new(), 4);
    let mut connection = connect(&weir);
    for (crc, component, expected) in [
        ("0", &odd, "1 3"),
        ("7", &even, "0 2"),
        ("7", &odd, "1 3"),
        ("-5", &even, "0 2"),
        // 0 never replaces a registration.
        ("0", &odd, "0 2"),
    ] {
        let registered =
            connection.request(REGISTER, &registration("G", "demo.Swap", crc), &base64(component));
        assert_eq!(registered.code, 0, "{registered:?}");
        assert_eq!(pull_bodies(&mut connection, "G", 0), expected, "{crc}");
    }
}

#[test]
fn superseded_version_is_ignored_while_successor_is_uploaded() {
    let (odd, even) = (artifacts::read("odd", Form::Component), artifacts::read("even", Form::Component));
    let weir = with_messages(Home::new(), 4);
    let (mut old, mut new) = (connect(&weir), connect(&weir));
    check_registered(&mut old, "G", "demo.Swap", &base64(&odd));
    check_registered(&mut new, "G", "demo.Swap", &base64(&even));
    for _ in 0..3 {
        let ignored = register(&mut old, "G", "demo.Swap", &base64(&odd));
        assert_eq!(ignored.code, 0);
        assert!(ignored.remark.contains("as the successor of this one"), "{ignored:?}");
        check_registered(&mut new, "G", "demo.Swap", &base64(&even));
        assert_eq!(pull_bodies(&mut old, "G", 0), "0 2");
    }
    // Simulate a rollback of the deployment.
    drop(new);
    weir_tests::wait::until("the older version to become active again", || {
        register(&mut old, "G", "demo.Swap", &base64(&odd));
        match pull_bodies(&mut old, "G", 0).as_str() {
            "1 3" => Ok(()),
            other => Err(other.to_owned()),
        }
    });
}

#[test]
fn disabled_uploads_allow_only_installed_classes() {
    let home = Home::new().set("rocketmq.upload=false");
    let odd = artifacts::read("odd", Form::Component);
    home.install_plugin("odd.wasm", &odd);
    let weir = with_messages(home, 4);
    let mut connection = connect(&weir);
    check_registered(&mut connection, "G", "demo.Swap", b"package demo; public class Swap { }");
    assert_eq!(pull_bodies(&mut connection, "G", 0), "1 3");
    let rejected = register(&mut connection, "G", "demo.Other", &base64(&odd));
    assert_eq!(rejected.code, 1);
    assert!(rejected.remark.contains("demo.Other is not registered"), "{rejected:?}");
    assert_eq!(pull_bodies(&mut connection, "G", 0), "1 3");
}

#[test]
fn repeated_uploads_are_not_recompiled_or_duplicated() {
    check_repeated_uploads(50);
}

fn check_repeated_uploads(topics: u32) {
    let odd = artifacts::read("odd", Form::Component);
    let weir = with_messages(Home::new().with_own_code_cache(), 4);
    let mut connection = connect(&weir);
    let body = base64(&odd);
    check_registered(&mut connection, "G", "demo.Swap", &body);
    let since = |weir: &Weir| weir.get("/weir/v1/extensions/demo.Swap?scope=T@G")["since"].clone();
    let before = since(&weir);
    for _ in 0..60 {
        check_registered(&mut connection, "G", "demo.Swap", &body);
        assert_eq!(pull_bodies(&mut connection, "G", 0), "1 3");
    }
    assert_eq!(since(&weir), before);
    // One artifact for all topics.
    for n in 0..topics {
        let mut fields = registration("G", "demo.Swap", "0");
        fields["topic"] = json!(format!("T{n}"));
        assert_eq!(connection.request(REGISTER, &fields, &body).code, 0);
    }
    let compiled = weir.metric("weir_extension_compilations_total");
    assert!(compiled <= 2, "expected at most one compilation per compiler: {compiled}");
    let artifacts = std::fs::read_dir(weir.home().data().join("extensions/artifacts")).unwrap().count();
    assert_eq!(artifacts, 1);
}

#[test]
fn misbehaving_filter_does_not_block_other_groups() {
    let weir = with_messages(Home::new().with_strict_deadline(), 100);
    let (mut bad, mut good) = (connect(&weir), connect(&weir));
    check_registered(&mut good, "good", "p.F", b"sql92:n = '57'");
    for (class, component) in [
        ("demo.Loops", artifacts::looping("demo.Loops")),
        ("demo.Grows", artifacts::growing("demo.Grows")),
        ("demo.Traps", artifacts::trapping("demo.Traps")),
    ] {
        let group = class.replace('.', "-");
        check_registered(&mut bad, &group, class, &base64(&component));
        for _ in 0..8 {
            bad.send(PULL, &pull(&group, 0, 60_000), b"");
        }
    }
    for _ in 0..20 {
        // RocketMQ's own filter server stops delivering to all groups after the first endless loop.
        assert_eq!(pull_bodies(&mut good, "good", 0), "57");
    }
}

mod full {
    #[test]
    fn a_thousand_rocketmq_topics_share_one_upload() {
        super::check_repeated_uploads(1000);
    }
}
