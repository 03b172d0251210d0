//! What weir says about the usual first mistakes.

use serde_json::json;
use weir_tests::pulsar::{Connection, Fields, batch_entry, kind};
use weir_tests::weir::{Home, Weir};
use weir_tests::{artifacts, wait};

use super::instances::run;

#[test]
fn misspelt_class_and_damaged_upload_get_their_remedy() {
    let home = Home::new().set("extensions.\"demo.LateFlight\".deadline=1s");
    for link in ["early.wasm", ".#lock.wasm"] {
        std::os::unix::fs::symlink("dist/missing.wasm", home.plugins().join(link)).unwrap();
    }
    let (weir, component) = (home.start(), artifacts::accepting("demo.LateFlights"));
    let refused = weir.get("/weir/v1/refused");
    assert!(
        refused.as_array().unwrap().len() == 1 && refused.to_string().contains("early.wasm"),
        "{refused}"
    );

    let upload = |header, body: &[u8]| weir.try_call("POST", "/weir/v1/extensions", &[header], body).unwrap();
    let damaged = upload(("Content-Type", "multipart/form-data; boundary=a"), b"--a");
    assert!(damaged.reason().contains("--data-binary"), "{damaged}");
    let file = weir.home().directory().join("f.wasm");
    std::fs::write(&file, &component).unwrap();
    let registered = weir.command(&["extension", "register", file.to_str().unwrap()]);
    assert!(
        String::from_utf8_lossy(&registered.stderr).contains("section for demo.LateFlight,"),
        "{registered:?}"
    );
    let line = format!("{}  f.wasm", weir.extension("demo.LateFlights").unwrap()["sha256"].as_str().unwrap());
    let _ = upload(("X-Weir-Sha256", &line), &component).ok();

    for (command, meant) in [
        ("extension show demo.LateFlight", "demo.LateFlights"),
        ("extension configure demo.LateFlight {}", "demo.LateFlights"),
        ("listing use weir.PropertyEqualty", "weir.PropertyEquality"),
    ] {
        let refusal = run(&weir, command).unwrap_err();
        assert!(refusal.contains(&format!("did you mean {meant}?")), "{refusal}");
    }
    assert!(!run(&weir, "extension show acme.Redact").unwrap_err().contains("did you mean"));

    let tags = json!({ "class": "weir.Tag", "config": { "expression": "paid,shipped" } });
    let _ = weir.put("/weir/v1/bindings", &json!({ "topic": "t", "filters": [tags] })).ok();
    weir.wait_for_log("separate tags with ||");
}

#[test]
fn name_that_no_message_has_is_reported_and_failures_name_their_subscription() {
    let weir = Home::new().start();
    let expression = |class, text| json!({ "class": class, "config": { "expression": text } });
    let rule = |path, optional| json!({ "class": "weir.Redact", "config": { "fields": [{ "path": path, "action": "remove", "optional": optional }] } });
    let cases = [
        (rule("emial", false), Some("emial")),
        (expression("weir.Cel", "has(payload.priorty) && payload.priorty > 7"), Some("payload.priorty")),
        (expression("weir.Cel", "has(properties.regoin)"), Some("property regoin")),
        (expression("weir.Sql92", "region = europe"), Some("property europe")),
        (rule("email", false), None),
        (rule("fax", true), None),
        (expression("weir.Sql92", "region = 'mars'"), None),
        (expression("weir.Tag", "*"), None),
        (expression("weir.Cel", "!has(payload.error)"), None),
        (expression("weir.Sql92", "debug IS NULL"), None),
        (expression("weir.Cel", "payload.priority > 100"), None),
        (expression("weir.Cel", "10 / payload.priority > 100"), None),
    ];
    let payloads =
        Vec::from_iter((0..1200).map(|n| json!({ "email": "a@b", "priority": n.min(9) }).to_string()));
    let batch = Vec::from_iter(payloads.iter().map(|it| (&[("region", "europe")][..], it.as_bytes())));
    let mut connections = Vec::new();
    for (index, (filter, _)) in cases.iter().enumerate() {
        let (topic, mut connection) = (format!("t{index}"), Connection::open(weir.pulsar));
        let binding = match filter["class"] == "weir.Redact" {
            true => json!({ "topic": topic, "filters": [filter], "required": topic }),
            false => json!({ "topic": topic, "filters": [filter] }),
        };
        let _ = weir.put("/weir/v1/bindings", &binding).ok();
        assert_eq!(connection.producer(&topic, 1, 1).kind, kind::PRODUCER_SUCCESS);
        assert_eq!(connection.publish(1, 0, &batch_entry("p", 0, &batch)).kind, kind::SEND_RECEIPT);
        assert_eq!(connection.subscribe_shared(&topic, "s", 1, 2).kind, kind::SUCCESS);
        connection.send(kind::FLOW, Fields::new().int(1, 1).int(2, 2000));
        connections.push(connection);
    }
    let metric = |name: &str, index: usize| {
        let text = weir.call("GET", "/metrics", b"").to_string();
        let labels = format!("topic=\"persistent://public/default/t{index}\",subscription=\"s\",class=");
        let line = text.lines().find(|line| line.starts_with(name) && line.contains(&labels));
        line.map_or(0, |line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
    };
    for index in 0..cases.len() {
        wait::until("the evaluation", || match metric("weir_step_evaluations_total", index) {
            1200.. => Ok(()),
            count => Err(count),
        });
        assert_eq!(metric("weir_step_failures_total", index) > 0, index + 1 == cases.len(), "{index}");
    }
    let expected = Vec::from_iter(cases.iter().filter_map(|(_, name)| *name));
    wait::until("the reports", || {
        let overview = weir.get("/weir/v1/overview");
        let items = overview["attention"].as_array().unwrap().iter().filter(|it| it["kind"] == "absent-name");
        let names = Vec::from_iter(items.map(|it| it["rule"].as_str().unwrap()));
        if names == expected { Ok(()) } else { Err(overview.to_string()) }
    });
    assert!(
        run(&weir, "subscription list t0").unwrap().contains("looks for emial, which none of the first 1000")
    );
    let preview =
        weir.command(&["filter", "bind", "--topic", "t8", "--dry-run", "--cel", "!has(payload.emial)"]);
    assert!(String::from_utf8_lossy(&preview.stderr).contains("but there is payload.email"), "{preview:?}");
}

#[test]
fn path_that_a_new_schema_lacks_is_reported_before_any_message() {
    let weir = Home::new().start();
    let register = |weir: &Weir, field: serde_json::Value| {
        let definition = json!({ "type": "record", "name": "Flight", "fields": [field] });
        let schema = json!({ "type": "AVRO", "schema": definition.to_string() }).to_string();
        let _ = weir.call("POST", "/admin/v2/schemas/public/default/flights/schema", schema.as_bytes()).ok();
    };
    let field = |name, aliases: &[&str]| json!({ "name": name, "aliases": aliases, "type": ["null", "int"], "default": null });
    let expect = |weir: &Weir, expected: &[&str]| {
        wait::until("the report", || {
            let overview = weir.get("/weir/v1/overview");
            let items =
                overview["attention"].as_array().unwrap().iter().filter(|it| it["kind"] == "missing-path");
            let paths = Vec::from_iter(items.map(|it| it["rule"].as_str().unwrap()));
            if paths == expected { Ok(()) } else { Err(overview.to_string()) }
        });
    };
    weir.bind("flights", "s", "weir.Cel", &json!({ "expression": "!has(payload.delay)" }), "withhold");
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.subscribe_shared("flights", "s", 1, 1).kind, kind::SUCCESS);
    register(&weir, field("delay", &[]));
    register(&weir, field("minutes", &[]));
    expect(&weir, &["payload.delay"]);
    let printed = run(&weir, "subscription list flights").unwrap();
    let printed = Vec::from_iter(printed.split_whitespace()).join(" ");
    assert!(
        printed.contains("weir.Cel reads payload.delay, which the topic's latest schema lacks"),
        "{printed}"
    );

    // Neither a consumer nor an earlier evaluation is needed.
    drop(connection);
    let weir = weir.stop().0.start();
    expect(&weir, &["payload.delay"]);
    register(&weir, field("late", &["delay", "minutes"]));
    expect(&weir, &[]);
}
