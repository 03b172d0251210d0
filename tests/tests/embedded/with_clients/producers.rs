//! Producer features that stock clients rely on: exclusive access, deduplication and message TTL.

use serde_json::json;
use weir_tests::stock::{Client, DriverError, Fields, Session};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

const TOPIC: &str = "persistent://public/default/t";
const JAVA: Client = Client::Java("4.2.4");

#[track_caller]
fn request(client: &mut Session, line: &str) -> Option<Fields> {
    client.request(line).unwrap_or_else(|error| panic!("{line:?}: {error:?}"))
}

fn send(client: &mut Session, name: &str, payload: &str) -> Result<Option<Fields>, DriverError> {
    client.request(&format!("send\tas={name}\tpayload={payload}"))?;
    client.request(&format!("flush\tas={name}"))
}

#[test]
fn waiting_producer_gets_exclusive_access_and_is_fenced() {
    let weir = Home::new().start();
    let mut client = JAVA.start(&weir.service_url());
    let produce = |name: &str, access: &str| format!("produce\tas={name}\ttopic={TOPIC}\taccess={access}");
    request(&mut client, &produce("first", "Exclusive"));
    request(&mut client, &produce("second", "WaitForExclusive"));
    wait::until("the second producer to wait", || match weir.stats("public/default/t")["waitingPublishers"]
        .clone()
    {
        waiting if waiting == 1 => Ok(()),
        waiting => Err(waiting),
    });
    // The producers share a connection, so this receipt follows any response to the second one.
    send(&mut client, "first", "barrier").unwrap();
    assert_eq!(request(&mut client, "turn\tas=second\twithin=0"), None);
    request(&mut client, "close\tas=first");
    assert!(request(&mut client, "turn\tas=second\twithin=150000").is_some());
    send(&mut client, "second", "a").unwrap();

    let mut other = JAVA.start(&weir.service_url());
    request(&mut other, &produce("third", "ExclusiveWithFencing"));
    send(&mut other, "third", "b").unwrap();
    let error = send(&mut client, "second", "c").unwrap_err();
    // The error comes from the broker, or from the client itself if it has already tried to reconnect.
    let is_fencing_error =
        |message: &str| ["Topic epoch has already moved", "fenced"].iter().any(|text| message.contains(text));
    assert!(matches!(&error, DriverError::Error(message) if is_fencing_error(message)), "{error:?}");
    assert_eq!(weir.stats("public/default/t")["msgInCounter"], json!(3));
}

#[test]
fn refusal_of_a_batch_ends_only_that_send() {
    const TOO_MANY: u32 = 100_001;
    let weir = Home::new().start();
    let mut client = JAVA.start(&weir.service_url());
    request(&mut client, &format!("produce\tas=p\ttopic={TOPIC}\tbatch={TOO_MANY}\tbatch-bytes=4000000"));
    request(&mut client, &format!("send\tas=p\tpayload=a\tcopies={TOO_MANY}"));
    let error = client.request("flush\tas=p").unwrap_err();
    assert!(
        matches!(&error, DriverError::Error(message) if message.contains("100001 messages")),
        "{error:?}"
    );
    send(&mut client, "p", "b").unwrap();
    assert_eq!(weir.stats("public/default/t")["msgInCounter"], json!(1));
}

/// Sends these sequence numbers with a fixed producer name. Some may have been sent before.
fn send_numbers(weir: &Weir, options: &str, numbers: std::ops::Range<u64>) {
    let mut client = JAVA.start(&weir.service_url());
    request(&mut client, &format!("produce\tas=p\ttopic={TOPIC}\tname=one{options}"));
    for n in numbers {
        let payload = format!("{n}-").repeat(if options.contains("chunked") { 40_000 } else { 1 });
        request(&mut client, &format!("send\tas=p\tpayload={payload}\tsequence={n}"));
    }
    request(&mut client, "flush\tas=p");
}

#[track_caller]
fn check_deduplication(options: &str) {
    let weir = Home::new().set("broker.deduplication=true").set("limits.max-message-size=64KiB").start();
    send_numbers(&weir, options, 0..5);
    let weir = weir.kill().start();
    send_numbers(&weir, options, 2..8);
    let mut client = JAVA.start(&weir.service_url());
    request(&mut client, &format!("consume\tas=c\ttopic={TOPIC}\tsubscription=s"));
    for n in 0..8 {
        let message = request(&mut client, "receive\tas=c\twithin=150000").expect("a message arrives");
        assert_eq!(message["payload"].split('-').next(), Some(n.to_string().as_str()));
    }
}

#[test]
fn resent_messages_are_deduplicated_after_kill() {
    check_deduplication("");
}

#[test]
fn resent_chunked_messages_are_deduplicated() {
    check_deduplication("\tchunked=yes");
}

#[test]
fn unconsumed_messages_expire() {
    let weir = Home::new().set("storage.retention-check=100ms").start();
    let mut client = JAVA.start(&weir.service_url());
    request(&mut client, &format!("consume\tas=c\ttopic={TOPIC}\tsubscription=s"));
    request(&mut client, "close\tas=c");
    request(&mut client, &format!("produce\tas=p\ttopic={TOPIC}"));
    send(&mut client, "p", "a").unwrap();
    assert_eq!(weir.backlog("public/default/t", "s"), 1);
    let mut admin = weir_tests::stock::admin(&format!("http://{}", weir.admin));
    request(&mut admin, "namespaces.setNamespaceMessageTTL\tpublic/default\t1");
    weir.wait_for_backlog("public/default/t", "s", 0);
    let ttl = request(&mut admin, "namespaces.getNamespaceMessageTTL\tpublic/default").expect("a result");
    assert_eq!(ttl["result"], "1");
    request(&mut admin, &format!("topicPolicies.setMessageTTL\t{TOPIC}\t0"));
    send(&mut client, "p", "b").unwrap();
    let applied =
        request(&mut admin, &format!("topicPolicies.getMessageTTL\t{TOPIC}\ttrue")).expect("a result");
    assert_eq!(applied["result"], "0");
    request(&mut admin, &format!("topicPolicies.removeMessageTTL\t{TOPIC}"));
    request(&mut admin, "namespaces.removeNamespaceMessageTTL\tpublic/default");
}
