//! Messages on which the filter fails: withholding, and quarantine in a dead-letter topic.

use serde_json::{Value, json};
use weir_tests::stock::Client;
use weir_tests::wait;

use super::{Gateway, JAVA};

/// The filter fails on the second message.
const MESSAGES: [&str; 3] = ["a", "poison\tkey=k\t.do=error", "c"];

const FAILURE: &str = "told to return an error";

/// Starts a gateway that retries quickly. Zero attempts disable quarantine.
fn start(namespace: &str, attempts: u32) -> Gateway {
    let quarantine = format!("broker.quarantine-after={attempts}");
    let settings = ["broker.withhold-initial-backoff=20ms", "broker.withhold-max-backoff=80ms", &quarantine];
    Gateway::start(namespace, ("demo.Misbehaving", "misbehaving"), &settings)
}

fn bind(gateway: &Gateway, topic: &str, on_failure: &str) {
    gateway.weir.bind(topic, "s", gateway.class, &Value::Null, on_failure);
}

/// If `c` overtook the withheld message, its cumulative acknowledgement would remove both from the backlog.
#[test]
fn withheld_message_blocks_an_exclusive_subscription() {
    let gateway = start("withheld-exclusive", 0);
    let clients = gateway.clients([JAVA, Client::Python]);
    for mut client in clients {
        let topic = gateway.topic(&client.name);
        bind(&gateway, &topic, "withhold");
        client.subscribe(&topic, "s", "");
        client.publish(&topic, "", &MESSAGES);
        client.expect("s", &["a"]);
        wait::until("the status to explain the pause", || match gateway.subscription_status(&topic, "s") {
            status if status["paused"].as_str().is_some_and(|reason| reason.contains(FAILURE)) => Ok(()),
            status => Err(status),
        });
        client.expect_paused("s", &topic);
        client.run("acknowledge-up-to\tas=s\tpayload=a");
        gateway.cluster.wait_for_backlog(&topic, "s", 2);

        bind(&gateway, &topic, "deliver");
        client.expect("s", &["poison", "c"]);
        client.run("acknowledge-up-to\tas=s\tpayload=c");
        gateway.cluster.wait_for_backlog(&topic, "s", 0);
        let status = gateway.subscription_status(&topic, "s");
        assert_eq!((status["consumers"].as_u64(), status.get("paused")), (Some(1), None), "{status}");
    }
}

#[test]
fn withheld_message_does_not_block_a_shared_subscription() {
    let gateway = start("withheld-shared", 0);
    let [mut python] = gateway.clients([Client::Python]);
    let topic = gateway.topic("t");
    bind(&gateway, &topic, "withhold");
    // With a queue of one, the withheld message would use up the only permit.
    python.subscribe(&topic, "s", "\ttype=shared\tqueue=1");
    python.publish(&topic, "", &MESSAGES);
    python.consume("s", &["a", "c"]);
    gateway.cluster.wait_for_backlog(&topic, "s", 1);

    // The cluster still has the message for the next consumer.
    python.run("close\tas=s");
    python.subscribe(&topic, "s", "\ttype=shared\tqueue=1");
    python.publish(&topic, "", &["d"]);
    python.consume("s", &["d"]);
    bind(&gateway, &topic, "deliver");
    python.consume("s", &["poison"]);
    gateway.cluster.wait_for_backlog(&topic, "s", 0);
}

#[test]
fn quarantine_publishes_the_failing_message_and_delivers_the_rest_of_its_batch() {
    let gateway = start("quarantine", 3);
    let clients = gateway.clients([JAVA, Client::Python]);
    for (mut client, kind) in clients.into_iter().zip(["exclusive", "shared"]) {
        let topic = gateway.topic(&client.name);
        let dead_letters = format!("{topic}-s-WEIR-DLQ");
        bind(&gateway, &topic, "withhold");
        client.subscribe(&dead_letters, "letters", "");
        client.subscribe(&topic, "s", &format!("\ttype={kind}"));
        client.publish(&topic, "\tbatch=3", &MESSAGES);

        client.consume("s", &["a", "c"]);
        // The message must be stored in the dead-letter topic before its batch can be acknowledged.
        assert_eq!(gateway.cluster.backlog(&dead_letters, "letters"), 1, "{}", client.name);
        gateway.cluster.wait_for_backlog(&topic, "s", 0);

        let letter = client.receive("letters");
        let field = |name: &str| letter.get(name).map_or("", String::as_str);
        let kept = ["payload", "key", ".do", ".REAL_TOPIC"].map(field);
        assert_eq!(kept, ["poison", "k", "error", topic.as_str()], "{letter:?}");
        assert!(field(".WEIR_REASON").contains(FAILURE), "{letter:?}");
        let (position, _) = client.id("a");
        let origin = field(".ORIGIN_MESSAGE_ID");
        assert!(origin.starts_with(&format!("{position}:")) && origin.ends_with(":1"), "{letter:?}");
    }
}

#[test]
fn patterns_do_not_match_dead_letter_topics() {
    let gateway = start("dead-letter-patterns", 1);
    let [mut python] = gateway.clients([Client::Python]);
    let binding = json!({ "pattern": gateway.topic(".*"), "filters": [gateway.class] });
    let _ = gateway.weir.put("/weir/v1/bindings", &binding).ok();
    let topic = gateway.topic("t");
    python.subscribe(&format!("{topic}-s-WEIR-DLQ"), "letters", "");
    python.subscribe(&topic, "s", "");
    python.publish(&topic, "", &MESSAGES);
    python.consume("s", &["a", "c"]);

    // The filter would fail on the dead letter again.
    python.consume("letters", &["poison"]);
    let listed = gateway.weir.get(&format!("/admin/v2/namespaces/{}/topics", gateway.namespace));
    assert_eq!(listed, json!([topic]));
}
