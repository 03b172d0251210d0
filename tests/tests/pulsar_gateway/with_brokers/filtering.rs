//! Filtered consumers: what they receive, and that their acknowledgements empty the cluster's backlog.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::stock::Client;
use weir_tests::wait;

use super::{Gateway, JAVA, LATE, OLD_JAVA, accepted, letters, rejected};
use crate::driver::Driver;

const BATCH_SIZE: usize = 6;

/// The accepted indexes of successive batches: all, with a hidden first slot, with a hidden last slot, none.
const ACCEPTED_INDEXES: [&[usize]; 4] = [&[0, 1, 2, 3, 4, 5], &[1, 3, 5], &[0, 2, 4], &[]];

/// How a consumer receives a partly rejected batch.
#[derive(Clone, Copy, Debug)]
enum BatchForm {
    Masked,
    Rewritten,
}

/// Consumes twenty batches on every subscription type, and once more with a cumulative acknowledgement. The
/// receiver queue is small, so delivery stalls unless the permits of rejected messages are refunded.
fn drain_every_subscription_type(gateway: &Gateway, client: &mut Driver, options: &str, form: BatchForm) {
    let topic = gateway.filtered_topic(&format!("{}-{form:?}", client.name));
    let (mut messages, mut expected) = (Vec::new(), Vec::new());
    for (batch, indexes) in ACCEPTED_INDEXES.iter().cycle().take(20).enumerate() {
        for index in 0..BATCH_SIZE {
            let payload = format!("{batch}.{index}");
            match (indexes.iter().position(|accepted| *accepted == index), form) {
                (None, _) => {
                    messages.push(rejected(&payload));
                    continue;
                }
                (Some(_), BatchForm::Masked) => expected.push((payload.clone(), index)),
                (Some(renumbered), BatchForm::Rewritten) => expected.push((payload.clone(), renumbered)),
            }
            messages.push(accepted(&payload));
        }
    }
    let subscriptions = ["exclusive", "failover", "shared", "key-shared", "cumulative"];
    for subscription in subscriptions {
        let kind = if subscription == "cumulative" { "exclusive" } else { subscription };
        client.subscribe(&topic, subscription, &format!("\ttype={kind}\tqueue=10{options}"));
    }
    client.publish(&topic, &format!("\tbatch={BATCH_SIZE}\tcompression=lz4"), &messages);
    for subscription in subscriptions {
        for (payload, index) in &expected {
            client.expect(subscription, &[payload]);
            assert_eq!(client.id(payload).1, *index, "{form:?} batch index of {payload} on {subscription}");
            if subscription != "cumulative" {
                client.run(&format!("acknowledge\tas={subscription}\tpayload={payload}"));
            }
        }
    }
    let (last, _) = expected.last().unwrap();
    client.run(&format!("acknowledge-up-to\tas=cumulative\tpayload={last}"));
    for subscription in subscriptions {
        gateway.cluster.wait_for_backlog(&topic, subscription, 0);
        client.run(&format!("close\tas={subscription}"));
    }
}

#[test]
fn backlog_reaches_zero_with_masked_batches() {
    let gateway = Gateway::start("masked", LATE, &[]);
    let [mut java, mut python] = gateway.clients([JAVA, Client::Python]);
    drain_every_subscription_type(&gateway, &mut java, "", BatchForm::Masked);
    let by_index = "\tbatch-index=yes\t.weir.batch-index-ack=true";
    drain_every_subscription_type(&gateway, &mut python, by_index, BatchForm::Masked);
}

#[test]
fn backlog_reaches_zero_with_rewritten_batches() {
    let gateway = Gateway::start("rewritten", LATE, &[]);
    let [mut java, mut python] = gateway.clients([OLD_JAVA, Client::Python]);
    let declined = "\tbatch-index=yes\t.weir.batch-index-ack=false";
    drain_every_subscription_type(&gateway, &mut java, declined, BatchForm::Rewritten);
    drain_every_subscription_type(&gateway, &mut python, "", BatchForm::Rewritten);
}

#[test]
fn binding_swapping_and_unbinding_apply_to_connected_consumers() {
    let odd = artifacts::read("odd", Form::Component);
    let gateway = Gateway::start("rebinding", ("demo.Swap", "even"), &[]);
    let mut clients = gateway.clients([JAVA, Client::Python]);
    let topic = gateway.topic("t");
    for client in &mut clients {
        client.subscribe(&topic, &client.name.clone(), "");
    }
    let mut publish_and_expect = |numbers: [u32; 4], expected: &[&str]| {
        clients[0].publish(&topic, "\tbatch=4", &numbers.map(|n| format!("{n}\t.n={n}")));
        for client in &mut clients {
            client.consume(&client.name.clone(), expected);
            gateway.cluster.wait_for_backlog(&topic, &client.name, 0);
        }
    };
    publish_and_expect([0, 1, 2, 3], &["0", "1", "2", "3"]);

    gateway.filtered_topic("t");
    publish_and_expect([4, 5, 6, 7], &["4", "6"]);

    let _ = gateway.weir.register(gateway.class, &odd).ok();
    publish_and_expect([8, 9, 10, 11], &["9", "11"]);

    let _ = gateway.weir.call("DELETE", &format!("/weir/v1/bindings?topic={topic}"), b"").ok();
    publish_and_expect([12, 13, 14, 15], &["12", "13", "14", "15"]);
}

#[test]
fn transactional_acknowledgements_complete_filtered_batches() {
    let gateway = Gateway::start("transactions", LATE, &[]);
    let clients = gateway.clients([JAVA, OLD_JAVA, Client::Go]);
    // With index acknowledgements, the Go client's last one conflicts with its earlier ones, also without weir.
    for (mut client, options) in clients.into_iter().zip(["\tbatch-index=yes", "\tbatch-index=yes", ""]) {
        let topic = gateway.filtered_topic(&client.name);
        client.subscribe(&topic, "s", &format!("\ttype=shared\ttransactional=yes{options}"));
        client.publish(&topic, "\tbatch=6", &letters("aBcDEf"));
        // The messages arrive again after the abort.
        for outcome in ["abort", "commit"] {
            client.expect("s", &["B", "D", "E"]);
            client.run("begin\tas=transaction");
            for payload in ["B", "D", "E"] {
                client.run(&format!("acknowledge\tas=s\tpayload={payload}\ttransaction=transaction"));
            }
            assert_eq!(gateway.cluster.backlog(&topic, "s"), 1, "{} before the {outcome}", client.name);
            client.run(&format!("{outcome}\tas=transaction"));
        }
        gateway.cluster.wait_for_backlog(&topic, "s", 0);
    }
}

#[test]
fn chunked_message_is_filtered_by_its_whole_payload() {
    let gateway = Gateway::start("chunks", ("demo.Region", "region"), &[]);
    let clients = gateway.clients([JAVA, Client::Python]);
    // Four chunks each. The filter rejects by the last byte, and every chunk of `passing` but its last ends
    // with that byte.
    let passing = format!("{}.", "!".repeat(200_000));
    let failing = format!("{}!", ".".repeat(200_000));
    for mut client in clients {
        let topic = gateway.topic(&client.name);
        gateway.weir.bind(&topic, "s", gateway.class, &json!({ "but": "!" }), "withhold");
        client.subscribe(&topic, "s", "");
        client.publish(&topic, "\tchunked=yes", &[&failing, &passing, "small", &failing]);
        let received = client.receive("s");
        assert!(received["payload"] == passing, "{} received {:.20}…", client.name, received["payload"]);
        client.run(&format!("acknowledge\tas=s\tpayload={passing}"));
        client.consume("s", &["small"]);
        gateway.cluster.wait_for_backlog(&topic, "s", 0);
    }
}

#[test]
fn status_counts_the_consumers_of_a_filtered_subscription() {
    let gateway = Gateway::start("status", LATE, &[]);
    let [mut python] = gateway.clients([Client::Python]);
    let topic = gateway.filtered_topic("t");
    let wait_for_consumers = |expected: Value| {
        wait::until(&format!("{expected} consumers"), || match gateway.subscription_status(&topic, "s") {
            status if status["consumers"] == expected && status.get("paused").is_none() => Ok(()),
            status => Err(status),
        });
    };
    for name in ["first", "second"] {
        python.run(&format!("consume\tas={name}\ttopic={topic}\tsubscription=s\ttype=shared"));
    }
    wait_for_consumers(json!(2));
    python.run("close\tas=first");
    wait_for_consumers(json!(1));
    drop(python);
    wait_for_consumers(json!(0));
}

#[test]
fn second_pattern_for_a_filtered_topic_is_refused() {
    let gateway = Gateway::start("overlap", LATE, &[]);
    let [mut python] = gateway.clients([Client::Python]);
    let bind = |pattern: &str| {
        let binding = json!({ "pattern": gateway.topic(pattern), "filters": [gateway.class] });
        gateway.weir.put("/weir/v1/bindings", &binding)
    };
    let _ = bind("order.*").ok();
    let topic = gateway.topic("orders");
    python.subscribe(&topic, "s", "");
    python.publish(&topic, "", &letters("aB"));
    python.consume("s", &["B"]);

    let refused = bind(".*ers");
    assert_eq!(refused.status, 409, "{refused}");
    assert!(refused.reason().contains(&topic), "{refused}");
    python.publish(&topic, "", &letters("cD"));
    python.consume("s", &["D"]);
}
