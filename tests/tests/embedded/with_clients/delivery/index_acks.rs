//! Batch index acknowledgements of Java 4.1, which sends them by default.

use weir_tests::stock::Client;
use weir_tests::weir::Home;

use super::seeks::Seekers;
use super::{batch, bind, full, numbers, publish, wait_for_all};
use crate::driver::Driver;

#[test]
fn partly_acknowledged_or_sought_batch_comes_back_as_it_would_from_pulsar() {
    // The filters before and after the acknowledgement, and the first message that each lets through.
    const CASES: [(&str, Option<&str>, u32, &str, u32); 4] = [
        ("bound", None, 10, "true", 15),
        ("narrowed", Some("true"), 10, "payload >= 17", 17),
        ("selective", Some("payload >= 12"), 12, "payload >= 12", 15),
        ("widened", Some("payload >= 12"), 12, "true", 15),
    ];
    let weir = Home::new().start();
    let mut client = Driver::start(Client::Java("4.1.1"), &weir.service_url());

    // Of two messages that come back, only the one that fails again is dead-lettered.
    for (topic, expression, first) in [("all", "true", 1), ("some", "payload >= 3", 3)] {
        let dead = format!("{topic}-dead");
        bind(&weir, topic, expression, "withhold");
        client.subscribe(&dead, &dead, "");
        client.subscribe(
            topic,
            topic,
            &format!("\ttype=shared\tredeliveries=2\tdead-letters={}", full(&dead)),
        );
        publish(&weir, topic, &[batch(&numbers(1..8))]);
        for (acknowledged, rest) in [(first..6, 6..8), (6..7, 7..8), (7..7, 7..8)] {
            client.consume(topic, &numbers(acknowledged));
            wait_for_all(&weir, topic, |it| it["msgBacklog"] == rest.len());
            client.expect(topic, &numbers(rest));
            client.run(&format!("refuse\tas={topic}\tpayload=7"));
        }
        client.consume(&dead, &["7"]);
        wait_for_all(&weir, topic, |it| it["msgBacklog"] == 0);
        wait_for_all(&weir, &dead, |it| it["msgBacklog"] == 0);
    }

    // The client drops whatever has an index up to that of its cumulative acknowledgement.
    for (topic, before, first, after, _) in CASES {
        before.into_iter().for_each(|expression| bind(&weir, topic, expression, "withhold"));
        client.subscribe(topic, topic, "");
        publish(&weir, topic, &[batch(&numbers(10..20))]);
        client.expect(topic, &numbers(first..20));
        client.run(&format!("acknowledge-up-to\tas={topic}\tpayload=14"));
        wait_for_all(&weir, topic, |it| it["msgBacklog"] == 5);
        client.run(&format!("refuse\tas={topic}\tpayload=15"));
        client.expect(topic, &numbers(15..20));
        bind(&weir, topic, after, "withhold");
    }
    let seekers = Seekers::before_restart(&weir);
    let address = format!("listen.pulsar={}", weir.pulsar);
    let weir = weir.stop().0.set(&address).start();
    for (topic, .., first) in CASES {
        client.expect(topic, &numbers(first..20));
        client.run(&format!("acknowledge-up-to\tas={topic}\tpayload=19"));
        wait_for_all(&weir, topic, |it| it["msgBacklog"] == 0);
    }
    seekers.after_restart(&weir);
}
