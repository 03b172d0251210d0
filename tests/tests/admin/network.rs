//! Listening on public addresses: authorization of changes, advertised addresses, and slow peers.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::http;
use weir_tests::pulsar::{Connection, Fields, entry, frame_with, kind};
use weir_tests::wait::{self, TEST_TIMEOUT};
use weir_tests::weir::Home;

const CLASS: &str = "demo.Swap";
const TOPIC: &str = "persistent://public/default/network";

#[test]
fn changes_on_public_address_require_token() {
    let component = artifacts::read("odd", Form::Component);
    let weir = Home::new().set("listen.admin=0.0.0.0:0").start();
    let token = std::fs::read_to_string(weir.home().data().join("token")).unwrap();
    let token = token.trim();
    let class = format!("/weir/v1/extensions/{CLASS}");
    let config = format!("{class}/config");
    let binding = json!({ "topic": TOPIC, "subscription": "s", "filters": [CLASS] }).to_string();
    let unbind = format!("/weir/v1/bindings?topic={TOPIC}&subscription=s");
    let changes: [(&str, &str, &[u8]); 6] = [
        ("PUT", &class, &component),
        ("DELETE", &class, b""),
        ("PUT", &config, b"{}"),
        ("DELETE", &config, b""),
        ("PUT", "/weir/v1/bindings", binding.as_bytes()),
        ("DELETE", &unbind, b""),
    ];
    let wrong = format!("Bearer {}", "0".repeat(token.len()));
    let json_type = ("Content-Type", "application/json");
    for (method, path, body) in changes {
        for headers in [&[json_type][..], &[json_type, ("Authorization", &wrong)]] {
            let response = weir.try_call(method, path, headers, body).unwrap();
            assert_eq!(response.status, 401, "{method} {path} with {headers:?}: {response}");
            assert!(response.reason().contains("token"), "{response}");
        }
    }
    assert_eq!(
        weir.get("/weir/v1/bindings"),
        json!([]),
        "reads should need no token, and nothing should have changed"
    );
    assert_eq!(weir.active_checksum(CLASS), None);

    let authorization = format!("Bearer {token}");
    let response = weir.try_call("PUT", &class, &[("Authorization", &authorization)], &component).unwrap();
    assert_eq!(response.status, 201, "{response}");
    let bind = ["filter", "bind", "--topic", TOPIC, "--subscription", "s", CLASS];
    let refused = weir.command(&bind);
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("WEIR_TOKEN"), "{refused:?}");
    let bound = weir.command(&[&bind[..], &["--token", token]].concat());
    assert_eq!(bound.status.code(), Some(0), "{bound:?}");
    assert_eq!(weir.get("/weir/v1/bindings").as_array().map(Vec::len), Some(1));

    // The token survives a restart.
    let weir = weir.kill().start();
    let response = weir.try_call("PUT", &class, &[("Authorization", &authorization)], &component).unwrap();
    assert_eq!((response.status, response.json()["unchanged"].as_bool()), (200, Some(true)), "{response}");
}

#[test]
fn lookup_returns_advertised_address() {
    let weir = Home::new().set("listen.advertised=weir.example:7650").start();
    let mut connection = Connection::open(weir.pulsar);
    connection.send(kind::LOOKUP, Fields::new().bytes(1, TOPIC).int(2, 1));
    assert_eq!(connection.read().body.text(1), "pulsar://weir.example:7650");
    let looked_up = weir.get("/lookup/v2/topic/persistent/public/default/network");
    assert_eq!(looked_up["brokerUrl"], "pulsar://weir.example:7650");
}

#[test]
fn idle_admin_connections_are_closed_for_new_clients() {
    let weir = Home::new().set("limits.admin-connections=3").set("limits.admin-idle=1s").start();
    let open = || {
        let stream = TcpStream::connect(weir.admin).unwrap();
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        stream
    };
    // Fill the connection limit: one peer sends nothing, one stalls in the request head, and one in the body.
    let (silent, mut head) = (open(), open());
    head.write_all(b"GET /weir/v1/re").unwrap();
    let body = http::send_head(weir.admin, "PUT", "/weir/v1/bindings", &[("Content-Length", "100")]).unwrap();
    let response = weir.try_call("GET", "/weir/v1/ready", &[], b"").unwrap();
    assert_eq!(response.status, 200, "{response}");
    for mut stream in [silent, head, body] {
        let mut received = Vec::new();
        let ended = stream.read_to_end(&mut received);
        assert!(!received.starts_with(b"HTTP/1.1 2"), "{ended:?} {}", String::from_utf8_lossy(&received));
    }
}

#[test]
fn stalled_consumer_does_not_block_shutdown() {
    let weir = Home::new().set("limits.drain-timeout=12s").start();
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    let payload = vec![7; 1 << 20];
    for i in 0..40 {
        assert_eq!(connection.publish(1, i, &entry("p", i, &[], &payload)).kind, kind::SEND_RECEIPT);
    }
    let mut stalled = Connection::open(weir.pulsar);
    assert_eq!(stalled.subscribe(TOPIC, "deaf", 2, 2).kind, kind::SUCCESS);
    stalled.send(kind::FLOW, Fields::new().int(1, 2).int(2, 1000));
    // The consumer acknowledges the first message and then stops reading.
    let first = stalled.read_kind(kind::MESSAGE);
    let id = first.body.message(2).unwrap();
    let id = Fields::new().int(1, id.int(1).unwrap()).int(2, id.int(2).unwrap()).done();
    stalled.write(&frame_with(kind::ACK, Fields::new().int(1, 2).int(2, 0).bytes(3, id), &[]));
    // ACK has no response, so wait until it is processed. A shutdown would not have to persist an unread one.
    weir.wait_for_backlog("public/default/network", "deaf", 39);
    let log = weir.log_handle();
    let (home, status) = weir.stop();
    assert!(status.success(), "{status}");
    // The shutdown must complete cleanly rather than time out.
    wait::until("the shutdown to be logged", || {
        let log = log.lock();
        if log.iter().any(|line| line.contains("stopped")) { Ok(()) } else { Err(log.join("\n")) }
    });
    let weir = home.start();
    assert_eq!(weir.backlog("public/default/network", "deaf"), 39, "the cursor should have been persisted");
}
