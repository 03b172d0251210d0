//! Consumers of rewritten batches that drop the first indexes of one, after a seek or a reconnect. They share the server and
//! the restart of another test.

use weir_tests::stock::Client;
use weir_tests::wait::until;
use weir_tests::weir::Weir;

use super::{batch, bind, numbers, publish};
use crate::driver::Driver;

/// The consumers that are connected across the restart.
pub(super) struct Seekers {
    java: Driver,
    python: Driver,
}

/// Expects the end of the batch, after any repeats of its other accepted messages.
#[track_caller]
fn expect_from_17(client: &mut Driver, consumer: &str) {
    let mut received = Vec::new();
    while received.last().is_none_or(|last| last != "19") {
        received.push(client.receive(consumer)["payload"].clone());
    }
    received.dedup();
    assert!(received.ends_with(&numbers(17..20)), "{}: {received:?}", client.name);
    assert!(numbers(15..20).ends_with(&received), "{}: {received:?}", client.name);
}

/// Starts a consumer that seeks to the producer's id of a message whose index is beyond the rewritten batch.
fn seek(weir: &Weir, client: Client) -> Driver {
    let mut client = Driver::start(client, &weir.service_url());
    let topic = format!("sought-{}", client.name);
    client.subscribe(&topic, "unfiltered", "");
    publish(weir, &topic, &[batch(&numbers(10..20))]);
    client.expect("unfiltered", &numbers(10..20));
    bind(weir, &topic, "payload >= 15", "withhold");
    client.subscribe(&topic, "s", "");
    client.run("seek\tas=s\tpayload=16");
    expect_from_17(&mut client, "s");
    client
}

impl Seekers {
    pub(super) fn before_restart(weir: &Weir) -> Self {
        // After a reconnect, Go drops whatever it has read since a seek, with any broker.
        let [mut java, python, _] =
            [Client::Java("4.0.9"), Client::Python, Client::Go].map(|it| seek(weir, it));
        java.subscribe("resumed", "keeper", "");
        java.subscribe("resumed", "resumes", "\tnon-durable=yes");
        publish(weir, "resumed", &[batch(&numbers(10..20))]);
        java.consume("resumes", &numbers(10..17));
        bind(weir, "resumed", "payload >= 15", "withhold");
        Self { java, python }
    }

    pub(super) fn after_restart(mut self, weir: &Weir) {
        expect_from_17(&mut self.java, "s");
        expect_from_17(&mut self.python, "s");
        // The client has emptied its queue by then.
        until("the non-durable consumer to get its batch again", || {
            let stats = weir.stats("public/default/resumed")["subscriptions"]["resumes"].take();
            if stats["msgOutCounter"].as_u64() > Some(0) { Ok(()) } else { Err(stats) }
        });
        self.java.expect("resumes", &numbers(17..20));
    }
}
