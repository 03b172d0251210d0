//! The cases on which `weir try` and the server must agree with `weir-host`, whose unit tests run them too.

use std::fs;

use serde_json::{Value, json};
use weir_guests::guest;
use weir_tests::pulsar::{Connection, entry};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

use super::instances::run;

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn save(home: &Home, name: &str, content: &str) -> String {
    let path = home.directory().join(name);
    fs::write(&path, content).unwrap();
    path.display().to_string()
}

#[test]
fn weir_try_and_the_server_give_the_outcomes_of_the_library() {
    let all: Value = serde_json::from_str(include_str!("../../same-outcomes.json")).unwrap();
    let cases = all["cases"].as_array().unwrap();
    let home = Home::new();
    let table = save(&home, "plans.csv", text(&all["table"]));
    let descriptors = save(&home, "order.binpb", text(&all["descriptor-set"]));
    for file in cases.iter().filter_map(|case| case["file"].as_str()) {
        home.install_plugin(file, &guest(file));
    }
    let settings =
        format!("[[payloads]]\ntopic = 'Order'\ndescriptor-set = '{descriptors}'\nmessage-type = 'Order'\n");
    let weir = home.config(&settings).start();
    run(&weir, &format!("table put plans {table} --key id")).unwrap();
    for case in cases {
        let lines = case["messages"].as_array().unwrap();
        let input =
            save(weir.home(), "input", &Vec::from_iter(lines.iter().map(Value::to_string)).join("\n"));
        let config = save(weir.home(), "config.json", &case["config"].to_string());
        let extension = match case["file"].as_str() {
            Some(file) => weir.home().plugins().join(file).display().to_string(),
            None => text(&case["class"]).to_owned(),
        };
        let mut command =
            format!("try {extension} --config {config} --input {input} --table plans:id={table}");
        if let Some(message_type) = case["protobuf"].as_str() {
            command.push_str(&format!(" --descriptor-set {descriptors} --message-type {message_type}"));
        }
        // The command fails unless every line has the outcome that it expects.
        run(&weir, &command).unwrap();
        check_delivery(&weir, case, lines);
    }
}

/// Only the last message of a case is delivered. Those that fail stay in the backlog.
fn check_delivery(weir: &Weir, case: &Value, lines: &[Value]) {
    let topic = case["protobuf"].as_str().unwrap_or(text(&case["class"]));
    let filters = json!([{"class": case["class"], "config": case["config"]}]);
    let binding =
        json!({"topic": topic, "required": topic.replace('.', "-").to_lowercase(), "filters": filters});
    let _ = weir.put("/weir/v1/bindings", &binding).ok();
    let mut producer = Connection::open(weir.pulsar);
    producer.producer(topic, 1, 1);
    for (sequence, line) in (0..).zip(lines) {
        let properties = line["properties"].as_object().unwrap();
        let properties = Vec::from_iter(properties.iter().map(|(name, value)| (name.as_str(), text(value))));
        producer.publish(1, sequence, &entry("p", sequence, &properties, text(&line["payload"]).as_bytes()));
    }
    let received = run(weir, &format!("consume {topic} -s s --shared --from-start -n 1 -o json")).unwrap();
    let received: Value = serde_json::from_str(&received).unwrap();
    let last = lines.last().unwrap();
    assert_eq!(&received["payload"], last["expect"].get("payload").unwrap_or(&last["payload"]));
    assert_eq!(received["properties"], last["properties"]);
    let failed = lines.iter().filter(|line| line["expect"] == "fail").count() as u64;
    wait::until("the backlog", || match weir.backlog(&format!("public/default/{topic}"), "s") {
        backlog if backlog == failed => Ok(()),
        backlog => Err(format!("{backlog} in {topic}")),
    });
}
