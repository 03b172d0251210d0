//! The classes that consumers choose, over raw connections.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;

use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, kind};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

use super::instances::{home, run};
use crate::rocketmq::registering::{check_registered, connect, register, with_messages};

const CLASS: &str = "demo.Swap";

/// Subscribes to the topic `t` with one consumer property. Returns the connection, or the reason for the refusal.
fn subscribe(weir: &Weir, subscription: &str, key: &str, value: &str) -> Result<Connection, String> {
    let mut consumer = Connection::open(weir.pulsar);
    let request = Fields::new().bytes(1, "t").bytes(2, subscription).int(3, 0).int(4, 1).int(5, 1);
    let property = Fields::new().bytes(1, key).bytes(2, value);
    consumer.send(kind::SUBSCRIBE, request.bytes(10, property.done()));
    let response = consumer.read();
    if response.kind == kind::ERROR { Err(response.body.text(3)) } else { Ok(consumer) }
}

#[test]
fn consumer_can_name_a_native_library_but_not_configure_it() {
    let weir = with_messages(Home::new(), 1);
    let (configured, reference) = (format!("{CLASS}:{{}}"), format!("weir:class={CLASS} {{}}"));
    let component = artifacts::read("odd", Form::Component);
    weir.home().install_plugin("odd.wasm", &component);
    weir.wait_until_active(CLASS, &component);
    let mut group = connect(&weir);
    check_registered(&mut group, "early", "p.F", reference.as_bytes());
    let mut early = subscribe(&weir, "early", "weir.filter", &configured).unwrap();

    std::fs::remove_file(weir.home().plugins().join("odd.wasm")).unwrap();
    wait::until("the removal", || weir.active_checksum(CLASS).map_or(Ok(()), Err));
    let library = artifacts::read("odd", Form::Native);
    weir.home().install_plugin("odd.so", &library);
    weir.wait_until_active(CLASS, &library);
    let refusals = [
        subscribe(&weir, "late", "weir.filter", &configured).err().unwrap(),
        register(&mut group, "late", "p.F", reference.as_bytes()).remark,
    ];
    assert!(refusals.iter().all(|it| it.contains("only an operator can configure")), "{refusals:?}");
    check_registered(&mut group, "plain", "p.F", format!("weir:class={CLASS}").as_bytes());
    drop(subscribe(&weir, "plain", "weir.filter", CLASS).unwrap());

    early.send(kind::FLOW, Fields::new().int(1, 1).int(2, 10));
    wait::until("the pause", || {
        let stats = weir.stats("public/default/t")["subscriptions"]["early"].to_string();
        if stats.contains("only an operator can configure") { Ok(()) } else { Err(stats) }
    });
}

#[test]
fn class_that_a_consumer_of_any_instance_uses_is_removed_only_by_force() {
    let (state, manifest) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let [weir, other] = [(); 2].map(|()| home(state.path()).start());
    for class in ["demo.A", "demo.B", "demo.Unused"] {
        let _ = weir.register(class, &artifacts::accepting(class)).ok();
    }
    let [own, _remote] = [(&weir, "demo.A"), (&other, "demo.B")]
        .map(|(weir, class)| subscribe(weir, class, "weir.filter", class).unwrap());
    std::fs::write(manifest.path().join("all.toml"), "bindings = []\n").unwrap();
    let prune = format!("{} --prune", manifest.path().display());
    let wait_for_use = |class: &str| {
        wait::until("the use", || match run(&weir, &format!("diff {prune}")) {
            Err(refusal) if refusal.contains(&format!("subscription {class} of")) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    };
    wait_for_use("demo.A");
    for command in ["extension remove demo.A", &format!("apply {prune}")] {
        assert!(run(&weir, command).unwrap_err().contains("--force"), "{command}");
    }
    run(&weir, "extension remove demo.Unused").unwrap();
    drop(own);
    wait::until("the removal", || run(&weir, "extension remove demo.A"));
    wait_for_use("demo.B");
    assert!(run(&weir, "extension remove demo.B").unwrap_err().contains("--force"));
    run(&weir, "extension remove demo.B --force").unwrap();
}

#[test]
fn input_that_weir_would_ignore_is_refused() {
    let weir = Home::new().start();
    let refusal = subscribe(&weir, "s", "weir.filters", "cel:true").err().unwrap();
    assert!(refusal.contains("did you mean weir.filter?"), "{refusal}");
    let _consumer = subscribe(&weir, "s", "weir_instance", "a").unwrap();
    let properties = "/admin/v2/persistent/public/default/t/subscription/s/properties";
    let twice = br#"{"topic": "t", "filters": [{"class": "demo.A", "config": {"a": 1, "a": 2}}]}"#;
    let component = artifacts::accepting("demo.A");
    let upload =
        |header| weir.try_call("POST", "/weir/v1/extensions", &[(header, "{}")], &component).unwrap();
    for (response, remedy) in [
        (weir.call("PUT", properties, br#"{"weir.Filter": "cel:true"}"#), "did you mean weir.filter?"),
        (weir.call("PUT", "/weir/v1/bindings", twice), "twice"),
        (upload("X-Weir-Confg"), "X-Weir-Config"),
    ] {
        assert!(response.status >= 400 && response.reason().contains(remedy), "{response}");
    }
    let _ = upload("X-Weir-Config").ok();
}

#[test]
fn misleading_filter_is_refused_from_a_consumer_a_group_and_a_class_configuration() {
    let weir = with_messages(Home::new(), 1);
    let (mut group, converting) = (connect(&weir), r#"{"expression": "int(timestamp(5)) > 0"}"#);
    let mut upload = |reference: &str| register(&mut group, "g", "p.F", reference.as_bytes()).remark;
    for (refusal, remedy) in [
        (subscribe(&weir, "s", "weir.filter", "cel:int(timestamp(5)) > 0").err().unwrap(), "getSeconds"),
        (upload(&format!("weir:class=weir.Cel {converting}")), "getSeconds"),
        (upload(r#"weir:class=weir.Tag {"expression": "a", "expression": "b"}"#), "twice"),
        (
            weir.call("PUT", "/weir/v1/extensions/weir.Cel/config", converting.as_bytes()).reason(),
            "getSeconds",
        ),
    ] {
        assert!(refusal.contains(remedy), "{refusal}");
    }
    drop(subscribe(&weir, "s", "weir.filter", "cel:topic != 'u'").unwrap());
    check_registered(&mut group, "g", "p.F", br#"weir:class=weir.Cel {"expression": "topic != 'U'"}"#);
}

#[test]
fn required_binding_of_a_topic_that_only_rocketmq_has_needs_force() {
    let weir = with_messages(Home::new(), 1);
    let bind = |topic: &str, flags: &str| {
        let config = r#"{"fields":[{"path":"email","action":"remove"}]}"#;
        run(
            &weir,
            &format!("filter bind --required pii --topic {topic} weir.Redact --config {config}{flags}"),
        )
    };
    assert!(bind("T", "").unwrap_err().contains("T exists only in RocketMQ"));
    bind("later", "").unwrap();
    bind("T", " --force").unwrap();
}
