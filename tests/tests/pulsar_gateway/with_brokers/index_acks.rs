//! Batch index acknowledgements where the gateway cannot know the client's options or what it holds, and the
//! behaviour of clients that it works around or warns of.

use serde_json::json;
use weir_tests::stock::Client;
use weir_tests::wait;

use super::{Gateway, JAVA, LATE, OLD_JAVA, accepted, letters, rejected};
use crate::driver::Driver;

const JAVA_4_1: Client = Client::Java("4.1.1");

#[test]
fn java_keeps_masked_batches_after_a_silent_consumer_until_it_declares_that_its_option_is_off() {
    let gateway = Gateway::start("no-index-acks", LATE, &[]);
    let ([mut java], topic) = (gateway.clients([JAVA_4_1]), gateway.filtered_topic("t"));
    let (off, declared) = ("\tbatch-index=no", "\tbatch-index=no\t.weir.batch-index-ack=false");
    java.subscribe(&topic, "default", "");
    java.subscribe(&topic, "declared", declared);
    java.subscribe(&topic, "silent", off);
    java.publish(&topic, "\tbatch=4", &letters("aBcD"));
    let finish = |java: &mut Driver, name: &str, index, backlog| {
        java.consume(name, &["B", "D"]);
        assert_eq!(java.id("D").1, index, "{name}");
        // Java's close can overtake a group of acknowledgements that another thread is sending.
        gateway.cluster.wait_for_backlog(&topic, name, backlog);
        java.run(&format!("close\tas={name}"));
    };
    for (name, index, backlog) in [("default", 3, 0), ("declared", 1, 0), ("silent", 3, 1)] {
        finish(&mut java, name, index, backlog);
    }
    gateway.wait_for_status(&topic, "silent", "warning", "weir.batch-index-ack=false");
    for (options, index, backlog) in [(off, 3, 1), (declared, 1, 0)] {
        java.subscribe(&topic, "silent", options);
        finish(&mut java, "silent", index, backlog);
    }
}

/// All consumers are silent for the same half minute.
#[test]
fn resend_to_a_silent_consumer_loses_nothing_and_completes_with_and_without_the_option() {
    let gateway = Gateway::start("resend", LATE, &[]);
    let ([mut java], topic) = (gateway.clients([Client::Java("4.0.9")]), gateway.filtered_topic("t"));
    let dead_letters = |name: &str| gateway.topic(&format!("dead-{name}"));
    let names = ["on-shared", "on-failover", "on-letters", "off-shared", "off-failover", "off-letters"];
    // An index acknowledgement makes the gateway mask the batches of later consumers.
    names.iter().for_each(|name| java.subscribe(&topic, name, "\tbatch-index=yes\tungrouped=yes"));
    java.publish(&topic, "\tbatch=2", &letters("EF"));
    names.iter().for_each(|name| java.consume(name, &["E", "F"]));
    names.iter().for_each(|name| gateway.cluster.wait_for_backlog(&topic, name, 0));
    // Nothing is delivered until that is recorded.
    java.publish(&topic, "", &letters("G"));
    for name in names {
        java.consume(name, &["G"]);
        gateway.cluster.wait_for_backlog(&topic, name, 0);
        java.run(&format!("close\tas={name}"));
    }
    for name in names {
        let option = if name.starts_with("on") { "yes" } else { "no" };
        let kind = if name.ends_with("failover") { "failover" } else { "shared" };
        // The client merges the acknowledgements of one second.
        let mut options = format!("\tbatch-index={option}\ttype={kind}\tgroup=1000");
        if name.ends_with("letters") {
            java.subscribe(&dead_letters(name), &format!("dead-{name}"), "");
            options += &format!("\tdead-letters={}", dead_letters(name));
        }
        java.subscribe(&topic, name, &options);
    }
    java.publish(&topic, "\tbatch=4", &letters("wXYzcABd"));
    for name in names {
        let answer = |java: &mut Driver, verb: &str, copies: &[&str]| {
            copies.iter().for_each(|copy| _ = java.run(&format!("{verb}\tas={name}\tpayload={copy}")));
        };
        // Only a Shared subscription gets second copies in another order.
        let (resent, returned) = match name.ends_with("failover") {
            true => (&["A-repeated", "A-resent", "B-resent"][..], &["X", "X", "Y"][..]),
            false => (&["B-resent", "A-resent"][..], &["Y", "X"][..]),
        };
        for copy in ["X", "Y", "A", "B"].iter().chain(resent) {
            let within = wait::TEST_TIMEOUT.as_millis() / 2;
            let message = java.run(&format!("receive\tas={name}\twithin={within}\tkeep={copy}"));
            assert_eq!(message["payload"], copy[..1], "{name}");
        }
        // The application fails on A in both copies.
        answer(&mut java, "acknowledge", &["B", "B-resent", "X", "Y"]);
        gateway.cluster.wait_for_backlog(&topic, name, if name.starts_with("on") { 1 } else { 2 });
        if name.ends_with("letters") {
            answer(&mut java, "refuse", &["A"]);
            java.expect(name, &["A"]);
            answer(&mut java, "refuse", &["A"]);
            java.expect(&format!("dead-{name}"), &["A"]);
        } else if name.starts_with("on") {
            java.run(&format!("close\tas={name}"));
            java.subscribe(&topic, name, "\tbatch-index=yes");
            java.consume(name, &["A"]);
        } else {
            answer(&mut java, "acknowledge", resent);
        }
        // Without the option, the client dead-letters the whole batch, as it does on Pulsar.
        if name == "off-letters" {
            java.expect(&format!("dead-{name}"), &["B"]);
        }
        if name.starts_with("off") {
            java.consume(name, returned);
        }
        gateway.cluster.wait_for_backlog(&topic, name, 0);
    }
}

/// Has consumers acknowledge one message each by index, until only H of the masked batch is left. Returns the topic.
fn acknowledge_one_message_each(gateway: &Gateway, client: Client) -> String {
    let ([mut client], topic) = (gateway.clients([client]), gateway.filtered_topic("t"));
    let options = "\tbatch-index=yes\tungrouped=yes\treceipts=yes";
    client.subscribe(&topic, "s", options);
    client.publish(&topic, "\tbatch=8", &letters("aBcDeFgH"));
    client.consume("s", &["B"]);
    gateway.wait_for_status(&topic, "s", "warning", "still holds rewritten batches");
    for (payload, index) in [("D", 3), ("F", 5)] {
        client.run("close\tas=s");
        client.subscribe(&topic, "s", options);
        // The first acknowledgement is dropped if the batch has overtaken the gateway's request for the topic's end.
        if client.receive("s")["payload"] == "B" && payload == "D" {
            client.run("acknowledge\tas=s\tpayload=B");
            client.expect("s", &[payload]);
        }
        client.run(&format!("acknowledge\tas=s\tpayload={payload}"));
        assert_eq!(client.id(payload).1, index);
    }
    client.run("close\tas=s");
    topic
}

/// Checks a client that cannot complete a masked batch without the option. It must not end the masking for others.
fn check_progress_with_declared_option(gateway: &Gateway, topic: &str, client: Client) {
    let [mut client] = gateway.clients([client]);
    for _ in 0..2 {
        client.subscribe(topic, "s", "\tungrouped=yes\treceipts=yes");
        client.consume("s", &["H"]);
        assert_eq!(client.id("H").1, 7);
        client.run("close\tas=s");
    }
    gateway.weir.wait_for_log("weir.batch-index-ack=false");
    client.subscribe(topic, "s", "\tungrouped=yes\treceipts=yes\t.weir.batch-index-ack=false");
    client.consume("s", &["B", "D", "F", "H"]);
    gateway.cluster.wait_for_backlog(topic, "s", 0);
}

#[test]
fn consumers_that_acknowledge_one_message_each_make_progress_with_and_without_the_option() {
    let gateway = Gateway::start("one-each", LATE, &[]);
    let topic = acknowledge_one_message_each(&gateway, Client::Java("4.0.9"));
    check_progress_with_declared_option(&gateway, &topic, Client::Java("4.0.9"));
}

#[test]
fn newest_go_completes_a_masked_batch_at_its_defaults() {
    let gateway = Gateway::start("go-masked", LATE, &[]);
    let ([mut go], topic) = (gateway.clients([Client::Go]), gateway.filtered_topic("t"));
    go.subscribe(&topic, "s", "");
    go.publish(&topic, "\tbatch=4", &letters("aBcD"));
    go.consume("s", &["B", "D"]);
    assert_eq!(go.id("D").1, 3);
    gateway.cluster.wait_for_backlog(&topic, "s", 0);
}

#[test]
fn newest_go_completes_a_masked_batch_that_an_earlier_consumer_got_rewritten() {
    let gateway = Gateway::start("go-completes", LATE, &[]);
    let topic = acknowledge_one_message_each(&gateway, Client::Java("4.0.9"));
    let [mut go] = gateway.clients([Client::Go]);
    go.subscribe(&topic, "s", "\tungrouped=yes\treceipts=yes");
    go.consume("s", &["H"]);
    assert_eq!(go.id("H").1, 7);
    gateway.cluster.wait_for_backlog(&topic, "s", 0);
}

#[test]
fn late_acknowledgement_of_a_rewritten_batch_loses_nothing_after_its_binding_is_gone() {
    let gateway = Gateway::start("late-index-ack", LATE, &[]);
    let ([mut python], topic) = (gateway.clients([Client::Python]), gateway.filtered_topic("t"));
    python.subscribe(&topic, "s", "\ttype=shared\tbatch-index=yes");
    python.publish(&topic, "\tbatch=6", &letters("aBcDeF"));
    python.expect("s", &["B", "D", "F"]);
    let _ = gateway.weir.call("DELETE", &format!("/weir/v1/bindings?topic={topic}"), b"").ok();
    let _gateway = gateway.restart();
    python.expect("s", &["a"]);
    python.run("acknowledge\tas=s\tpayload=B");
    python.run("close\tas=s");
    python.subscribe(&topic, "s", "\ttype=shared");
    python.expect("s", &["a", "B", "c", "D", "e", "F"]);
}

/// It would never stop the acknowledgement timer of a masked batch.
#[test]
fn python_keeps_rewritten_batches_after_an_index_acknowledgement() {
    let gateway = Gateway::start("python-index-ack", LATE, &[]);
    let ([mut python], topic) = (gateway.clients([Client::Python]), gateway.filtered_topic("t"));
    python.subscribe(&topic, "s", "\ttype=failover\tbatch-index=yes");
    python.publish(&topic, "\tbatch=3", &letters("aBCdeF"));
    python.consume("s", &["B"]);
    python.expect("s", &["C"]);
    python.consume("s", &["F"]);
    gateway.cluster.wait_for_backlog(&topic, "s", 1);
    python.publish(&topic, "\tbatch=3", &letters("gHI"));
    python.expect("s", &["H", "I"]);
    assert_eq!(python.id("I").1, 1);
}

#[test]
fn rejected_messages_do_not_use_up_the_limit_of_unacknowledged_ones() {
    let gateway = Gateway::start("hidden", LATE, &[]);
    let limit = format!("/admin/v2/namespaces/{}/maxUnackedMessagesPerConsumer", gateway.namespace);
    let _ = gateway.cluster.call("POST", &limit, &json!(7000)).ok();
    let ([mut python], topic) = (gateway.clients([Client::Python]), gateway.filtered_topic("t"));
    python.subscribe(&topic, "s", "\ttype=shared");
    for n in 0..9 {
        let mut batch = vec![rejected("x"); 999];
        batch.push(accepted(&n.to_string()));
        python.publish(&topic, "\tbatch=1000", &batch);
        python.expect("s", &[n.to_string()]);
    }
    for n in 0..9 {
        python.run(&format!("acknowledge\tas=s\tpayload={n}"));
    }
    gateway.cluster.wait_for_backlog(&topic, "s", 0);
    assert_eq!(gateway.cluster.stats(&topic)["subscriptions"]["s"]["unackedMessages"], 0);
}

#[test]
fn only_accepted_message_of_a_batch_reaches_older_java_unbatched() {
    let gateway = Gateway::start("unbatched", LATE, &[]);
    let ([mut java], topic) = (gateway.clients([OLD_JAVA]), gateway.filtered_topic("t"));
    java.subscribe(&topic, "s", "");
    java.publish(
        &topic,
        "\tbatch=2\tcompression=lz4",
        &[rejected("a\tkey=first"), accepted("B\tkey=second")],
    );
    let message = java.receive("s");
    assert_eq!(["payload", "key", ".delay"].map(|name| &message[name]), ["B", "second", "90"]);
    let id = &java.run("identify\tpayload=B")["id"];
    assert!(id.ends_with(":-1"), "{id}");
    java.run("acknowledge\tas=s\tpayload=B");
    gateway.cluster.wait_for_backlog(&topic, "s", 0);
}

#[test]
fn status_names_the_remedy_for_faults_of_clients() {
    let gateway = Gateway::start("advice", LATE, &[]);
    let ([mut python, mut go, mut java], topic) =
        (gateway.clients([Client::Python, Client::Go, JAVA_4_1]), gateway.filtered_topic("t"));
    python.subscribe(&topic, "python", "\ttype=shared\tbatch-index=yes\t.weir.batch-index-ack=true");
    go.subscribe(&topic, "go", "");
    python.publish(&topic, "\tbatch=2", &letters("aB"));
    python.expect("python", &["B"]);
    python.run("refuse\tas=python\tpayload=B");
    gateway.wait_for_status(&topic, "python", "warning", "remove the property weir.batch-index-ack");
    go.expect("go", &["B"]);
    go.run("seek\tas=go\tpayload=B");
    gateway.wait_for_status(&topic, "go", "warning", "subscribe again after a seek");
    java.subscribe(&topic, "java", "\ttype=shared\tpatience=2000");
    java.consume("java", &["B"]);
    gateway.wait_for_status(&topic, "java", "warning", "ackTimeout has expired");
}

/// Flink's connector asks on a subscription of its own where a bounded job ends.
#[test]
fn log_names_the_binding_that_lets_a_bounded_flink_job_end() {
    const STOP: &str = "LatestMessageStopCursor";
    let gateway = Gateway::start("flink", LATE, &[]);
    let ([mut java], topic) = (gateway.clients([OLD_JAVA]), gateway.topic("t"));
    let bind = |subscription| gateway.weir.bind(&topic, subscription, LATE.0, &json!(null), "withhold");
    let last_entry = |java: &mut Driver| {
        let id = java.run(&format!("last\tas={STOP}"))["id"].clone();
        id.split(':').nth(1).unwrap().to_owned()
    };
    bind("job");
    java.subscribe(&topic, STOP, "");
    java.publish(&topic, "", &letters("ABc"));
    assert_eq!(last_entry(&mut java), "2");
    wait::until("the warning", || {
        gateway.weir.log().into_iter().find(|line| line.contains("a bounded Flink job")).ok_or("none")
    });
    bind(STOP);
    assert_eq!(last_entry(&mut java), "1");
}

/// On Pulsar, these would be batches of one and of two messages, in which the second acknowledgement conflicts.
#[test]
fn second_transaction_conflicts_wherever_the_accepted_messages_are_in_their_batch() {
    let gateway = Gateway::start("conflicts", LATE, &[]);
    for mut java in gateway.clients([JAVA, OLD_JAVA]) {
        let topic = gateway.filtered_topic(&java.name);
        java.subscribe(&topic, "s", "\ttype=shared\ttransactional=yes\tbatch-index=yes");
        java.publish(&topic, "\tbatch=100", &letters(&format!("A{}B xCx", "x".repeat(98))));
        java.expect("s", &["A", "B", "C"]);
        for payload in ["B", "C", "A"] {
            let acknowledge = |name| format!("acknowledge\tas=s\tpayload={payload}\ttransaction={name}");
            java.run("begin\tas=first");
            java.run(&acknowledge("first"));
            if payload != "A" {
                java.run("begin\tas=second");
                let second = format!("{:?}", java.session.request(&acknowledge("second")));
                assert!(second.contains("pending ack"), "{}, {payload}: {second}", java.name);
                java.run("abort\tas=second");
            }
            java.run("commit\tas=first");
        }
        gateway.cluster.wait_for_backlog(&topic, "s", 0);
    }
}

mod full {
    use super::*;

    #[test]
    fn older_go_makes_progress_with_and_without_the_option() {
        let gateway = Gateway::start("older-one-each", LATE, &[]);
        let topic = acknowledge_one_message_each(&gateway, Client::OlderGo);
        check_progress_with_declared_option(&gateway, &topic, Client::OlderGo);
    }
}
