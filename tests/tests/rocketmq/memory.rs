//! Memory limits for RocketMQ clients, on the embedded broker and on a gateway in front of another weir.

use std::net::SocketAddr;

use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::rocketmq::{
    Remoting, ZSTD, broker_of, frame, pull_header, record, send_header, with, zstd_zeros,
};
use weir_tests::weir::{Home, Weir};

const CLASS: &str = "demo.Misbehaving";
const MIB: usize = 1 << 20;

fn home() -> Home {
    Home::new().set("storage.sync=false").set("limits.total-pending-deliveries=32MiB")
}

/// Runs `check` against the broker and then against a gateway, passing the client-facing address of each.
fn check_both(fill: impl Fn(&mut Remoting), check: impl Fn(&Weir, SocketAddr)) {
    let broker = home().start();
    let address = broker.rocketmq.unwrap();
    fill(&mut Remoting::connect(address));
    check(&broker, address);
    // With the small limit, the broker would take the waiting gateway for a stalled client and disconnect it.
    let broker = broker.kill().set("limits.total-pending-deliveries=1GiB").start();
    let address = broker.rocketmq.unwrap();
    let gateway = home().set(&format!("gateway.rocketmq-name-servers=['{address}']")).start();
    check(&gateway, broker_of(gateway.rocketmq.unwrap(), "T"));
}

fn register(connection: &mut Remoting, group: &str, source: &str) {
    let fields = json!({ "consumerGroup": group, "topic": "T", "className": CLASS, "classCRC": 0 });
    assert_eq!(connection.request(302, &fields, source.as_bytes()).code, 0);
}

#[track_caller]
fn check_growth(weir: &Weir, mebibytes: usize, work: impl FnOnce()) {
    let before = weir.peak_resident();
    work();
    let grown = (weir.peak_resident() - before) as usize / MIB;
    assert!(grown < mebibytes, "peak memory grew by {grown} MiB");
}

#[test]
fn pull_limits_decompressed_bytes() {
    const MESSAGES: i64 = 100;
    let filter = artifacts::read("misbehaving", Form::Component);
    let fill = |connection: &mut Remoting| {
        // The last one is too large for a filter.
        for (n, mebibytes) in (0..MESSAGES).map(|n| (n, if n + 1 == MESSAGES { 41 } else { 4 })) {
            let overrides = json!({ "f": ZSTD, "i": format!("do\u{1}reject\u{2}n\u{1}{n}\u{2}") });
            assert_eq!(
                connection
                    .request(310, &with(send_header("T", "a", "x"), &overrides), &zstd_zeros(mebibytes))
                    .code,
                0
            );
        }
    };
    check_both(fill, |weir, address| {
        let _ = weir.register(CLASS, &filter).ok();
        let mut connection = Remoting::connect(address);
        let dead_letters = || {
            let queue = json!({ "topic": "%DLQ%payloads", "queueId": 0 });
            Remoting::connect(address).request(30, &queue, b"").number("offset")
        };
        let before = dead_letters();
        let installed = format!("weir:class={CLASS}");
        check_growth(weir, 200, || {
            for (group, source, expected) in
                [("payloads", &installed[..], 0), ("properties", "sql92:n < 3", 3)]
            {
                register(&mut connection, group, source);
                let (mut next, mut received) = (0, 0);
                while next < MESSAGES {
                    let pull = json!({ "consumerGroup": group, "sysFlag": 8, "maxMsgNums": 1024 });
                    let response = connection.request(11, &with(pull_header("T", next), &pull), b"");
                    assert!(response.number("nextBeginOffset") > next, "{group}: {}", response.remark);
                    next = response.number("nextBeginOffset");
                    received += response.body.len() / (4 * MIB);
                }
                assert_eq!(received, expected, "{group}");
            }
        });
        assert_eq!(dead_letters(), before + 1, "a message that a filter cannot read should be dead-lettered");
    });
}

#[test]
fn stalled_clients_are_closed_before_starving_others() {
    let fill = |connection: &mut Remoting| {
        for _ in 0..3 {
            assert_eq!(connection.request(310, &send_header("T", "a", "1"), &vec![7; 4 * MIB]).code, 0);
        }
    };
    check_both(fill, |weir, address| {
        let mut reader = Remoting::connect(address);
        register(&mut reader, "G", "sql92:n = 1");
        check_growth(weir, 160, || {
            let mut stalled: Vec<Remoting> = (0..3).map(|_| Remoting::connect(address)).collect();
            for (connection, flags) in stalled.iter_mut().zip([4, 8, 8]) {
                for _ in 0..40 {
                    connection.send(11, &with(pull_header("T", 0), &json!({ "sysFlag": flags })), b"");
                }
            }
            for offset in (0..3).cycle().take(12) {
                // A gateway times out a pull after ten seconds, and the client retries it.
                let pulled = weir_tests::wait::until("a message", || {
                    let pulled =
                        reader.request(11, &with(pull_header("T", offset), &json!({ "sysFlag": 8 })), b"");
                    if pulled.code == 0 { Ok(pulled) } else { Err(pulled.remark) }
                });
                assert_eq!(pulled.number("nextBeginOffset"), offset + 1);
            }
        });
    });
}

#[test]
fn request_memory_is_bounded_and_buffers_are_released() {
    let fill = |connection: &mut Remoting| {
        assert_eq!(connection.request(310, &send_header("T", "a", "1"), b"x").code, 0);
    };
    check_both(fill, |weir, address| {
        let request = frame(br#"{"code":9999,"opaque":1}"#, &vec![0; 5 * MIB]);
        check_growth(weir, 250, || {
            let mut idle: Vec<Remoting> = (0..60).map(|_| Remoting::connect(address)).collect();
            for connection in &mut idle {
                connection.write(&request);
                assert_eq!(connection.wait_for_response(1).code, 3);
            }
            // These connections together announce more than the total limit, then stall.
            idle[..30].iter_mut().for_each(|connection| connection.write(&request[..20_000]));
            // The message IDs of this batch produce a 660 KB response header.
            let (batch, records) =
                (with(send_header("T", "a", "1"), &json!({ "m": true })), record(b"", "").repeat(20_000));
            let mut producer = Remoting::connect(address);
            assert_eq!(producer.request(320, &batch, &records).fields["msgId"].split(',').count(), 20_000);
            weir_tests::wait::until("a stalled connection to be closed", || {
                match weir.metric("weir_rocketmq_protocol_errors_total") {
                    0 => Err("none was closed"),
                    _ => Ok(()),
                }
            });
        });
    });
}
