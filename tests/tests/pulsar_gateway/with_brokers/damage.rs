//! Entries that are damaged between the broker and the gateway.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

use serde_json::{Value, json};
use weir_tests::pulsar_cluster::{self, PulsarCluster};
use weir_tests::reference::BrokerAddresses;
use weir_tests::stock::Client;

use crate::driver::Driver;
use crate::extensions::shadow::with_clients::command;

/// Starts a proxy that changes the text `frail` in a broker's frames, and names itself in the answers to lookups.
fn damaging_proxy(broker: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let changes = [["frail".to_owned(), "FRAIL".to_owned()], [broker, address].map(|it| it.to_string())];
    assert_eq!(changes[1][0].len(), changes[1][1].len());
    thread::spawn(move || {
        for gateway in listener.incoming().map_while(Result::ok) {
            let (Ok(broker), changes) = (TcpStream::connect(broker), changes.clone()) else { continue };
            thread::spawn(move || {
                // Either side may have closed its connection.
                let close = || [&gateway, &broker].map(|it| it.shutdown(Shutdown::Both));
                thread::scope(|scope| {
                    scope.spawn(|| (io::copy(&mut &gateway, &mut &broker), close()));
                    drop((copy_frames(&broker, &gateway, &changes), close()));
                });
            });
        }
    });
    address
}

fn copy_frames(mut from: &TcpStream, mut to: &TcpStream, changes: &[[String; 2]]) -> io::Result<()> {
    loop {
        let mut length = [0; 4];
        from.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        from.read_exact(&mut frame)?;
        for [old, new] in changes {
            while let Some(at) = frame.windows(old.len()).position(|it| it == old.as_bytes()) {
                frame[at..at + new.len()].copy_from_slice(new.as_bytes());
            }
        }
        to.write_all(&[&length[..], &frame].concat())?;
    }
}

fn order(text: &str) -> String {
    json!({ "card": "1234", "text": text }).to_string()
}

#[test]
fn damaged_entries_are_quarantined_for_good_and_intact_ones_arrive() {
    let cluster = PulsarCluster::shared();
    let namespace = cluster.create_namespace("damage");
    let brokers = cluster.brokers.map(|it| BrokerAddresses { pulsar: damaging_proxy(it.pulsar), ..it });
    let weir = pulsar_cluster::gateway(brokers[0], &[brokers, cluster.brokers].concat()).start();
    let [filtered, redacted, repair] =
        ["filtered", "redacted", "repair"].map(|it| format!("persistent://{namespace}/{it}"));
    let hide_card = r#"{"fields": [{"path": "card", "action": "remove"}]}"#;
    command(&weir, &["filter", "bind", "--topic", &filtered, "--cel", "properties.keep == 'yes'"], 0);
    command(
        &weir,
        &["filter", "bind", "--required", "pii", "--topic", &redacted, "weir.Redact", "--config", hide_card],
        0,
    );
    let mut python = Driver::start(Client::Python, &weir.service_url());
    let message = |text, keep| format!("{}\t.keep={keep}", order(text));

    for (topic, name) in [(&filtered, "filtered"), (&redacted, "redacted")] {
        // The seed broker then answers the lookup itself, through its proxy.
        cluster.move_topic(topic, 0);
        python.subscribe(topic, name, "");
        python.publish(topic, "\tbatch=2", &[message("first", "yes"), message("second", "yes")]);
        python.publish(topic, "\tbatch=2", &[message("frail", "yes"), message("other", "no")]);
        python.publish(topic, "", &[message("frail", "no")]);
        python.publish(topic, "", &["no JSON, and no property".to_owned(), message("last", "yes")]);
        for text in ["first", "second", "last"] {
            let expected = if name == "filtered" { order(text) } else { json!({ "text": text }).to_string() };
            python.consume(name, &[expected]);
        }
        cluster.wait_for_backlog(topic, name, 0);
        assert_eq!(cluster.backlog(&format!("{topic}-{name}-WEIR-DLQ"), "weir-quarantine"), 3);
    }

    // Three chunks, of which the last is damaged.
    python.publish(
        &redacted,
        "\tchunked=true",
        &[order(&format!("{}frail", "x".repeat(150_000))), order("after")],
    );
    python.consume("redacted", &[r#"{"text":"after"}"#]);
    cluster.wait_for_backlog(&format!("{redacted}-redacted-WEIR-DLQ"), "weir-quarantine", 6);

    // Only its properties could show that a client's copy is not from the redacted topic.
    let copies = format!("persistent://{namespace}/copies-DLQ");
    cluster.move_topic(&copies, 0);
    python.subscribe(&copies, "copies", "");
    python.publish(&copies, "", &["frail", "intact"]);
    python.consume("copies", &["intact"]);
    cluster.wait_for_backlog(&format!("{copies}-copies-WEIR-DLQ"), "weir-quarantine", 1);

    let printed =
        command(&weir, &["quarantine", "release", &filtered, "-s", "filtered", "--all", "--to", &repair], 1);
    assert!(printed.contains("released 1 messages, but damaged entries (2, such as"), "{printed}");
    let listed: Value = weir.get(&format!("/weir/v1/quarantine?topic={filtered}"));
    assert_eq!(listed.to_string().matches("so it is damaged").count(), 2, "{listed}");
    python.subscribe(&repair, "repair", "");
    python.publish(&repair, "", &["marker"]);
    python.consume("repair", &["no JSON, and no property", "marker"]);
    command(&weir, &["quarantine", "drop", &filtered, "-s", "filtered", "--all"], 0);
    cluster.wait_for_backlog(&format!("{filtered}-filtered-WEIR-DLQ"), "weir-quarantine", 0);
}
