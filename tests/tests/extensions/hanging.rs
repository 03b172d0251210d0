//! Extensions that hang, tested over the wire. A native filter cannot be interrupted; components and listers
//! are cut off. Unrelated clients must not be affected.

use std::fs;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, entry, error, kind};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

const CLASS: &str = "demo.Misbehaving";
const LISTER: &str = "demo.AnyLister";

/// One hour in milliseconds, longer than any test.
const ONE_HOUR_MS: &str = "3600000";

fn name(topic: &str) -> String {
    format!("persistent://public/default/{topic}")
}

/// A producer and a consumer of one topic, on separate connections.
struct Client {
    producer: Connection,
    consumer: Connection,
    sent: u64,
}

impl Client {
    fn new(weir: &Weir, topic: &str) -> Self {
        let [mut producer, mut consumer] = [(); 2].map(|()| Connection::open(weir.pulsar));
        assert_eq!(producer.producer(&name(topic), 1, 1).kind, kind::PRODUCER_SUCCESS);
        assert_eq!(consumer.subscribe_shared(&name(topic), "s", 2, 2).kind, kind::SUCCESS);
        consumer.send(kind::FLOW, Fields::new().int(1, 2).int(2, 1000));
        Self { producer, consumer, sent: 0 }
    }

    fn publish(&mut self, action: &str) {
        self.publish_with(&[("do", action), ("ms", ONE_HOUR_MS)]);
    }

    fn publish_with(&mut self, properties: &[(&str, &str)]) {
        let sent = entry("p", self.sent, properties, format!("#{}", self.sent).as_bytes());
        assert_eq!(self.producer.publish(1, self.sent, &sent).kind, kind::SEND_RECEIPT);
        self.sent += 1;
    }

    /// Receives and acknowledges the next message and returns its number.
    fn receive(&mut self) -> u64 {
        let message = self.consumer.read_kind(kind::MESSAGE);
        let text = String::from_utf8_lossy(&message.entry).into_owned();
        let id = message.body.message(2).expect("the message has an ID");
        let id = Fields::new().int(1, id.int(1).unwrap()).int(2, id.int(2).unwrap()).done();
        self.consumer.send(kind::ACK, Fields::new().int(1, 2).int(2, 0).bytes(3, id));
        text.rsplit('#').next().and_then(|number| number.parse().ok()).unwrap()
    }
}

/// Starts weir with the native library active.
fn with_library() -> Weir {
    let library = artifacts::read("misbehaving", Form::Native);
    let weir = Home::new().set("plugins.poll=100ms").start();
    weir.home().install_plugin("misbehaving.so", &library);
    weir.wait_until_active(CLASS, &library);
    weir
}

fn until_logged(weir: &Weir, text: &str) {
    wait::until(text, || {
        let log = weir.log();
        if log.iter().any(|line| line.contains(text)) { Ok(()) } else { Err(log.join("\n")) }
    });
}

#[test]
fn hung_library_is_reported_and_replacement_resumes_delivery() {
    let weir = with_library();
    weir.bind(&name("held"), "s", CLASS, &Value::Null, "withhold");
    weir.bind(&name("other"), "s", CLASS, &Value::Null, "withhold");
    let (mut blocked, mut other) = (Client::new(&weir, "held"), Client::new(&weir, "other"));
    blocked.publish("accept");
    assert_eq!(blocked.receive(), 0);
    for action in ["accept", "sleep", "accept"] {
        blocked.publish(action);
    }
    let paused = wait::until("the subscription to report a pause", || {
        let paused = weir.stats("public/default/held")["subscriptions"]["s"]["paused"].clone();
        if paused.is_object() { Ok(paused) } else { Err("not paused") }
    });
    assert_eq!(paused["code"], "failing-filter");
    let reason = paused["reason"].as_str().unwrap();
    assert!(reason.starts_with(CLASS) && reason.contains("hangs in a call"), "{reason}");
    assert!(reason.contains("weir extension rollback"), "the reason should give the remedy: {reason}");
    assert!(
        paused["since"].as_u64() > Some(1_700_000_000_000),
        "expected milliseconds since the Unix epoch: {paused}"
    );
    let shown = weir.command(&["topic", "stats", "held"]);
    let shown = String::from_utf8_lossy(&shown.stdout).into_owned();
    assert!(shown.contains("since 20") && shown.contains(reason), "{shown}");
    assert_eq!(
        (weir.metric("weir_filter_threads_blocked"), weir.metric("weir_subscriptions_paused")),
        (1, 1)
    );
    assert_eq!(weir.extension(CLASS).unwrap()["counts"]["calls-away"], 1);
    // The filter's other subscriptions continue, since a single message may be the cause.
    other.publish("reject");
    other.publish("accept");
    assert_eq!(other.receive(), 1);

    let successor = artifacts::accepting(CLASS);
    assert_eq!(weir.register(CLASS, &successor).status, 200);
    let rest: Vec<u64> = (0..3).map(|_| blocked.receive()).collect();
    assert_eq!(rest, [1, 2, 3], "no message should be lost or duplicated");
    weir.wait_for_backlog("public/default/held", "s", 0);
    assert_eq!(
        (weir.metric("weir_filter_threads_blocked"), weir.metric("weir_subscriptions_paused")),
        (1, 0)
    );
    let (_, status) = weir.stop();
    assert!(status.success(), "the blocked thread should not prevent shutdown: {status}");
}

/// A call finishes with the configuration that it started with, and the next message uses the new one.
#[test]
fn config_change_during_slow_call_applies_to_next_call() {
    let weir = with_library();
    let configure = |wanted: &str| {
        let response = weir.put(&format!("/weir/v1/extensions/{CLASS}/config"), &json!({ "wanted": wanted }));
        assert_eq!(response.status, 204, "{response}");
    };
    configure("round 0");
    weir.bind(&name("slow"), "s", CLASS, &Value::Null, "withhold");
    let mut client = Client::new(&weir, "slow");
    for round in 0..5 {
        let text = format!("round {round}");
        client.publish_with(&[("do", "compare"), ("ms", "200"), ("text", &text)]);
        until_logged(&weir, &format!("told to compare {text}"));
        configure(&format!("round {}", round + 1));
        // The new configuration does not accept the previous text.
        client.publish_with(&[("do", "compare"), ("ms", "0"), ("text", &text)]);
        assert_eq!(client.receive(), 2 * round);
    }
    weir.wait_for_backlog("public/default/slow", "s", 0);
}

/// A call finishes on the version that it started with, and the next message uses the new one.
#[test]
fn version_change_during_slow_call_applies_to_next_call() {
    let weir = with_library();
    weir.bind(&name("slow"), "s", CLASS, &Value::Null, "withhold");
    let mut client = Client::new(&weir, "slow");
    for round in 0..3 {
        // The library would filter out both messages of a round; the component would accept both.
        client.publish_with(&[("do", "compare"), ("ms", "1000"), ("text", &round.to_string())]);
        until_logged(&weir, &format!("told to compare {round}"));
        let _ = weir.register(CLASS, &artifacts::salted(&artifacts::accepting(CLASS), round)).ok();
        client.publish("reject");
        assert_eq!(client.receive(), 2 * round + 1);
        assert!(weir.command(&["extension", "rollback", CLASS]).status.success());
    }
    weir.wait_for_backlog("public/default/slow", "s", 0);
}

/// The library panics in its constructor, during evaluation, on its own thread, and on drop.
#[test]
fn library_panics_are_contained() {
    let weir = with_library();
    let rejected = weir.put(&format!("/weir/v1/extensions/{CLASS}/config"), &json!({ "new": "panic" }));
    assert_eq!(rejected.status, 422, "{rejected}");
    assert!(rejected.reason().contains("told to panic in new"), "{rejected}");
    weir.bind(&name("panics"), "s", CLASS, &json!({ "panic_in_drop": true }), "discard");
    let mut client = Client::new(&weir, "panics");
    for action in ["accept", "panic", "panic-elsewhere", "accept"] {
        client.publish(action);
    }
    assert_eq!([client.receive(), client.receive(), client.receive()], [0, 2, 3]);
    let stats = weir.stats("public/default/panics")["subscriptions"]["s"].clone();
    assert_eq!(stats["filterBrokeDiscardedMsgCount"], 1, "{stats}");
    // The library's instances are dropped once the subscription has used another version, even on idle
    // threads.
    let path = format!("/weir/v1/extensions/{CLASS}?force=true");
    assert_eq!(weir.call("DELETE", &path, b"").status, 204);
    let _ = weir.register(CLASS, &artifacts::accepting(CLASS)).ok();
    client.publish("accept");
    client.receive();
    wait::until("the panic to be logged", || {
        let log = weir.log();
        if log.iter().any(|line| line.contains("told to panic in drop")) {
            Ok(())
        } else {
            Err(log.join("\n"))
        }
    });
}

#[test]
fn library_with_panicking_constructor_is_rejected() {
    let library = artifacts::read("misbehaving", Form::Native);
    let config = format!("[extensions.\"{CLASS}\"]\nconfig = {{ new = \"panic\" }}");
    let weir = Home::new().set("plugins.poll=100ms").config(&config).start();
    weir.home().install_plugin("misbehaving.so", &library);
    wait::until("the file to be rejected", || match weir.get("/weir/v1/refused").to_string() {
        rejected if rejected.contains("told to panic in new") => Ok(()),
        other => Err(other),
    });
    assert_eq!(weir.active_checksum(CLASS), None);
}

/// Inspects the compiler process in `/proc` while it runs.
#[test]
fn compiler_has_one_thread_and_resource_limits() {
    let weir = Home::new().with_own_code_cache().set("plugins.poll=100ms").start();
    weir.home().install_plugin("hard.wasm", &artifacts::hard_to_compile("demo.Hard"));
    let (limits, status) = wait::until("a compiler process to accumulate CPU time", || {
        let threads = fs::read_dir(format!("/proc/{}/task", weir.pid())).unwrap().flatten();
        let children = threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
        let inspect_if_busy = |child: &str| {
            let read_proc = |file| fs::read_to_string(format!("/proc/{child}/{file}")).ok();
            let nanoseconds: u64 = read_proc("schedstat")?.split(' ').next()?.parse().ok()?;
            read_proc("limits").zip(read_proc("status")).filter(|_| nanoseconds > 300_000_000)
        };
        children.collect::<String>().split_whitespace().find_map(inspect_if_busy).ok_or("no such process yet")
    });
    let limit = |name| limits.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
    assert_eq!([limit("Max cpu time"), limit("Max address space")], [Some("60"), Some("1073741824")]);
    assert!(status.contains("Threads:\t1\n"), "{status}");
}

/// Each looping call uses up its deadline and its instance is discarded, repeatedly, with only two filter
/// workers.
#[test]
fn looping_components_do_not_starve_other_subscriptions() {
    const OFFENDERS: usize = 20;
    let component = artifacts::read("misbehaving", Form::Component);
    let weir = Home::new()
        .with_strict_deadline()
        .set("limits.filter-threads=2")
        .set("plugins.trial-messages=0")
        .start();
    let _ = weir.register(CLASS, &component).ok();
    let topics: Vec<String> = (0..OFFENDERS).map(|n| format!("offender-{n}")).collect();
    let mut offenders = Vec::new();
    for topic in &topics {
        weir.bind(&name(topic), "s", CLASS, &Value::Null, "withhold");
        offenders.push(Client::new(&weir, topic));
    }
    let _ = weir.register("demo.Other", &artifacts::accepting("demo.Other")).ok();
    weir.bind(&name("normal"), "s", "demo.Other", &Value::Null, "withhold");
    let mut normal = Client::new(&weir, "normal");
    offenders.iter_mut().for_each(|offender| offender.publish("loop"));
    for n in 0..100 {
        normal.publish("accept");
        assert_eq!(normal.receive(), n);
    }
    // The next normal message on the same filter works.
    for offender in &mut offenders {
        offender.publish("accept");
        assert_eq!(offender.receive(), 1);
    }
    for topic in &topics {
        weir.wait_for_backlog(&format!("public/default/{topic}"), "s", 1);
    }
    let failed_calls = weir.extension(CLASS).unwrap()["counts"]["broken-calls"].clone();
    assert!(failed_calls["deadline"].as_u64() >= Some(OFFENDERS as u64), "{failed_calls}");
}

/// The client gets an error before its own timeout, and the next listing succeeds.
#[test]
fn looping_or_hoarding_lister_is_interrupted() {
    let lister = artifacts::read("any-lister", Form::Component);
    let home = Home::new().with_short_deadline().set(&format!("listing.class={LISTER}"));
    home.install_plugin("lister.wasm", &lister);
    let weir = home.start();
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.producer(&name("t"), 1, 1).kind, kind::PRODUCER_SUCCESS);
    let list_topics = |connection: &mut Connection, request: u64, action: &str| {
        let property = Fields::new().bytes(1, "do").bytes(2, action).done();
        let body = Fields::new().int(1, request).bytes(2, "public/default").int(3, 2).bytes(6, property);
        connection.send(kind::GET_TOPICS_OF_NAMESPACE, body);
        connection.read()
    };
    for (request, action) in [(10, "loop"), (11, "hoard"), (12, "hoard-names")] {
        let response = list_topics(&mut connection, request, action);
        assert_eq!(
            (response.kind, response.body.int(1)),
            (kind::ERROR, Some(request)),
            "{action}: {response:?}"
        );
        assert_eq!(response.body.int(2), Some(error::METADATA), "{action}: {response:?}");
        let rest =
            weir.call("GET", &format!("/admin/v2/persistent/public/default?properties=do%3D{action}"), b"");
        assert_eq!(rest.status, 500, "{action}: {rest}");
        let response = list_topics(&mut connection, 20, "all");
        assert_eq!(response.kind, kind::GET_TOPICS_OF_NAMESPACE_RESPONSE, "after {action}: {response:?}");
        assert_eq!(response.body.texts(2), [name("t")]);
    }
}

/// A native call cannot be interrupted. Waiting clients get an error, other commands continue, and a new
/// version restores listings.
#[test]
fn hung_native_lister_blocks_listings_until_replaced() {
    let mut library = artifacts::read("any-lister", Form::Native);
    let home = Home::new()
        .set("plugins.poll=100ms")
        .set("listing.call-timeout=1s")
        .set(&format!("listing.class={LISTER}"));
    home.install_plugin("lister.so", &library);
    let weir = home.start();
    let path = |action: &str| format!("/admin/v2/persistent/public/default?properties=do%3D{action}");
    let mut connections: Vec<Connection> = (0..4).map(|_| Connection::open(weir.pulsar)).collect();
    // Distinct queries ensure that each one calls the lister.
    for (n, connection) in connections.iter_mut().enumerate() {
        let pairs = [("do", "sleep".to_owned()), ("n", n.to_string())];
        let body = Fields::new().int(1, 10).bytes(2, "public/default").int(3, 2);
        let body = pairs.iter().fold(body, |body, (key, value)| {
            body.bytes(6, Fields::new().bytes(1, *key).bytes(2, &**value).done())
        });
        connection.send(kind::GET_TOPICS_OF_NAMESPACE, body);
    }
    for connection in &mut connections {
        let response = connection.read();
        assert_eq!((response.kind, response.body.int(1)), (kind::ERROR, Some(10)), "{response:?}");
        assert!(response.body.text(3).contains("listing.call-timeout"), "{response:?}");
        // Unrelated commands still work on the same connection.
        assert_eq!(connection.subscribe(&name("t"), "s", 2, 2).kind, kind::SUCCESS);
        connection.send(kind::CLOSE_CONSUMER, Fields::new().int(1, 2).int(2, 3));
        assert_eq!(connection.read().kind, kind::SUCCESS);
    }
    assert_eq!(weir.extension(LISTER).unwrap()["counts"]["calls-away"], 4);
    let rejected = weir.call("GET", &path("all"), b"");
    assert!(rejected.status == 500 && rejected.reason().contains("another version"), "{rejected}");
    assert_eq!(weir.call("GET", "/weir/v1/ready", b"").status, 200, "named topics need no listing");

    // The same code with a different checksum.
    library.push(0);
    weir.home().install_plugin("lister.so", &library);
    weir.wait_until_active(LISTER, &library);
    wait::until("listings to succeed", || {
        let response = weir.call("GET", &path("all"), b"");
        if response.status == 200 { Ok(()) } else { Err(response) }
    });
    let (_, status) = weir.stop();
    assert!(status.success(), "the blocked threads should not prevent shutdown: {status}");
}

/// weir never gives a component more than its limit, and the next message is evaluated normally.
#[test]
fn components_cannot_exceed_memory_limit() {
    const LIMIT: u64 = 32 << 20;
    let weir =
        Home::new().set("plugins.trial-messages=0").set("extensions.\"demo.Greedy\".memory=32MiB").start();
    let rejected = weir.register("demo.Greedy", &artifacts::starting_with_4_gib("demo.Greedy"));
    assert_eq!(rejected.status, 422, "{rejected}");
    assert!(rejected.reason().contains("an initial memory of 4294967296 bytes"), "{rejected}");
    let _ = weir.register("demo.Greedy", &artifacts::accepting("demo.Greedy")).ok();
    weir.bind(&name("greedy"), "s", "demo.Greedy", &Value::Null, "deliver");
    let mut client = Client::new(&weir, "greedy");
    client.publish("accept");
    assert_eq!(client.receive(), 0);
    let before = weir.resident();
    for (greedy, kind) in [
        (artifacts::growing("demo.Greedy"), "memory"),
        (artifacts::growing_a_table("demo.Greedy"), "memory"),
        (artifacts::returning_bytes("demo.Greedy", 1 << 30), "trap"),
        (artifacts::returning_bytes("demo.Greedy", 3 << 20), "bad-answer"),
    ] {
        assert_eq!(weir.register("demo.Greedy", &greedy).status, 200);
        client.publish("accept");
        assert_eq!(client.receive() + 1, client.sent, "the failure policy should deliver the message");
        let failed_calls = weir.extension("demo.Greedy").unwrap()["counts"]["broken-calls"].clone();
        assert!(failed_calls[kind].as_u64() > Some(0), "{kind}: {failed_calls}");
    }
    let _ = weir.register("demo.Greedy", &artifacts::accepting("demo.Greedy")).ok();
    client.publish("accept");
    assert_eq!(client.receive(), 5);
    let grown = weir.resident().saturating_sub(before);
    // Allow for one instance per filter worker and for what remains of loading five components.
    assert!(grown < 4 * LIMIT, "weir grew by {} MiB", grown >> 20);
}
