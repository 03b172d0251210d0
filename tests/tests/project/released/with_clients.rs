//! The data directories of the releases, read by stock clients.

use serde_json::Value;
use weir_tests::java::{self, Received};
use weir_tests::python;
use weir_tests::weir::Home;

use crate::project::released::{PulsarClient, RELEASES, check_pulsar_topics, number, released_home};

pub(crate) const PYTHON: PulsarClient = PulsarClient {
    produce: |weir, topic, messages| {
        let mut producer = python::start("produce.py", &[&weir.service_url(), topic]);
        messages.iter().for_each(|message| producer.send(&message.to_string()));
        assert_eq!(producer.rest().len(), messages.len());
    },
    consume: |weir, topic, subscription, count| {
        let consumer = python::start(
            "consume.py",
            &[&weir.service_url(), topic, subscription, "--count", &count.to_string()],
        );
        assert_eq!(consumer.json()["subscribed"], true);
        let payloads = (0..count).map(|_| consumer.json()["payload"].as_str().unwrap().to_owned()).collect();
        assert_eq!(consumer.rest(), Vec::<Value>::new());
        payloads
    },
};

#[test]
fn python_client_reads_the_released_topics() {
    check_pulsar_topics(RELEASES[0], &PYTHON);
}

#[test]
fn java_client_continues_the_released_rocketmq_group() {
    check_rocketmq_group(RELEASES[0]);
}

fn check_rocketmq_group(release: &str) {
    let weir = released_home(release, Home::new()).start();
    let numbers =
        |received: Vec<Received>| Vec::from_iter(received.iter().map(|message| number(&message.body)));
    let by_tag = java::consume(&weir, "5.4.0", &["T", "g", "TAG", "*"]);
    assert_eq!(numbers(java::receive_all(&by_tag, 60)), Vec::from_iter(40..100));
    drop(by_tag);

    // This version uploads no class, and a broadcasting consumer starts at the first message.
    let by_class = java::consume(&weir, "5.4.0", &["T", "g", "CLASS", "my.Class", "broadcast"]);
    assert_eq!(numbers(java::receive_all(&by_class, 10)), Vec::from_iter(0..10));
    java::produce(&weir, "5.4.0", "T", "one", &["Tag\t000100\tn=0".to_owned()]);
    assert_eq!(numbers(java::receive_all(&by_class, 1)), [100], "no message in between should have passed");
}

mod full {
    use super::*;

    #[test]
    fn stock_clients_read_the_later_releases() {
        for release in &RELEASES[1..] {
            check_pulsar_topics(release, &PYTHON);
            check_rocketmq_group(release);
        }
    }
}
