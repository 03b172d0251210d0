//! The artifacts of `make plugins`. Their rules have unit tests in `plugins/`.

mod full {
    use std::fs;
    use std::path::PathBuf;

    use serde_json::{Value, json};
    use weir_tests::artifacts::Form;
    use weir_tests::java::{NameServer, consume, receive_all};
    use weir_tests::projects::succeeded;
    use weir_tests::stock::Client;
    use weir_tests::weir::{Home, Weir};
    use weir_tests::{python, require, target, wait, workspace};

    use crate::driver::Driver;
    use crate::extensions::instances::run;
    use crate::project::with_tools::packages::{documented_plugins, unpacked_packages};

    const JSON_SCHEMA: &str = "plugins.JsonSchema";
    const KEY_SAMPLE: &str = "plugins.KeySample";

    fn artifact(name: &str, form: Form) -> PathBuf {
        let path = target().join(format!("plugins/{name}.{}", form.file_extension()));
        require(&path, "plugins");
        path
    }

    /// Returns a plugin's sample configuration, for one side.
    fn config(name: &str, side: &str) -> Value {
        let text = fs::read(workspace().join(format!("plugins/{name}/config.json"))).unwrap();
        let mut config: Value = serde_json::from_slice(&text).unwrap();
        config["select"] = side.into();
        config
    }

    fn samples(name: &str) -> Vec<Value> {
        let text = fs::read_to_string(workspace().join(format!("plugins/{name}/messages.jsonl"))).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    fn payload(sample: &Value) -> String {
        sample["payload"].as_str().map_or_else(|| sample["payload"].to_string(), str::to_owned)
    }

    fn payloads(samples: &[Value], expect: &str) -> Vec<String> {
        samples.iter().filter(|sample| sample["expect"] == expect).map(payload).collect()
    }

    /// Runs `weir try`, which checks the `expect` of each sample.
    #[track_caller]
    fn try_samples(weir: &Weir, name: &str, form: Form, config: &Value, samples: &[Value]) {
        let input = weir.home().directory().join("messages.jsonl");
        fs::write(&input, Vec::from_iter(samples.iter().map(Value::to_string)).join("\n")).unwrap();
        let artifact = artifact(name, form);
        let [artifact, input] = [&artifact, &input].map(|path| path.to_str().unwrap());
        let output = weir.command(&["try", artifact, "--config", &config.to_string(), "--input", input]);
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        );
    }

    /// Publishes a plugin's samples to the topic of its name. The first side must get those that it accepts, and the
    /// second those that it rejects.
    fn check_sides(weir: &Weir, python: &mut Driver, name: &str, class: &str, sides: [&str; 2]) {
        let samples = samples(name);
        for side in sides {
            weir.bind(name, side, class, &config(name, side), "withhold");
            python.subscribe(name, side, "");
        }
        let messages = Vec::from_iter(samples.iter().map(|sample| match sample["key"].as_str() {
            Some(key) => format!("{}\tkey={key}", payload(sample)),
            None => payload(sample),
        }));
        for batching in ["", "\tbatch=5"] {
            python.publish(name, batching, &messages);
            python.consume(sides[0], &payloads(&samples, "accept"));
            python.consume(sides[1], &payloads(&samples, "reject"));
        }
        for side in sides {
            wait::until("a verdict or the quarantine for every message", || {
                let subscriptions = weir.get(&format!("/weir/v1/subscriptions?topic={name}"));
                let subscription = subscriptions.as_array().unwrap().iter().find(|it| it["name"] == side);
                let chain = &subscription.unwrap()["chain"];
                let quarantine = weir.get(&format!("/weir/v1/quarantine?topic={name}&subscription={side}"));
                let accepted = if side == sides[0] { "accept" } else { "reject" };
                let found = json!([chain["accepted"], quarantine["messages"].as_array().unwrap().len()]);
                let expected = json!([accepted, "fail"].map(|expect| 2 * payloads(&samples, expect).len()));
                if found == expected { Ok(()) } else { Err(format!("{found} instead of {expected}")) }
            });
        }
    }

    fn check_rocketmq_keys(weir: &Weir) {
        let samples = samples("key-sample");
        // Each message has a second key of its own, which must not count.
        let lines = samples.iter().enumerate().map(|(index, sample)| match sample["key"].as_str() {
            None | Some("") => format!("tag\t{}", payload(sample)),
            Some(key) => format!("tag\t{}\tKEYS={key} payment-{index}", payload(sample)),
        });
        let name_server = weir.name_server().to_string();
        let mut producer = python::start("rocketmq_client.py", &["produce", &name_server, "T", "one"]);
        lines.for_each(|line| producer.send(&line));
        producer.end_input();
        assert_eq!(producer.line().as_deref(), Some("done"));
        for (side, expect) in [("sample", "accept"), ("rest", "reject")] {
            let config = config("key-sample", side);
            run(
                weir,
                &format!("filter bind --group T@{side} --all-consumers {KEY_SAMPLE} --config {config}"),
            )
            .unwrap();
            let mut expected = payloads(&samples, expect);
            expected.sort();
            let received = receive_all(&consume(weir, "5.4.0", &["T", side, "TAG", "*"]), expected.len());
            assert_eq!(Vec::from_iter(received.into_iter().map(|message| message.body)), expected);
        }
    }

    fn check(form: Form) {
        let home = Home::new().set("broker.withhold-initial-backoff=20ms").set("broker.quarantine-after=2");
        for name in ["json-schema", "key-sample"] {
            let file = format!("{name}.{}", form.file_extension());
            home.install_plugin(&file, &fs::read(artifact(name, form)).unwrap());
        }
        let weir = home.start();
        let mut python = Driver::start(Client::Python, &weir.service_url());
        check_sides(&weir, &mut python, "json-schema", JSON_SCHEMA, ["valid", "invalid"]);
        check_sides(&weir, &mut python, "key-sample", KEY_SAMPLE, ["sample", "rest"]);
        check_rocketmq_keys(&weir);

        let remote = json!({ "schema": { "$ref": "https://schemas.invalid/order.json" } });
        let refusal =
            run(&weir, &format!("filter bind --topic t {JSON_SCHEMA} --config {remote}")).unwrap_err();
        assert!(refusal.contains("order.json") && refusal.contains("fetches no references"), "{refusal}");

        // Avro writes 9 as 0x12, and 1 as 0x02.
        let avro = |data: &str, expect: &str| json!({ "payload-base64": data, "schema-type": "AVRO", "schema-definition": { "type": "int" }, "expect": expect });
        let decoding = json!({ "schema": { "minimum": 5 }, "decode": true });
        try_samples(&weir, "json-schema", form, &decoding, &[avro("Eg==", "accept"), avro("Ag==", "reject")]);
        let nested = |depth: usize, expect: &str| json!({ "payload": "[".repeat(depth) + &"]".repeat(depth), "expect": expect });
        let lists = json!({ "schema": { "type": "array", "items": { "$ref": "#" } } });
        let samples = [nested(127, "accept"), nested(100_000, "fail"), avro("Eg==", "fail")];
        try_samples(&weir, "json-schema", form, &lists, &samples);

        // A long key is hashed with vector instructions, where the target has them. Python's `xxhash` puts it at 22.6768.
        for (percent, expect) in [(22.6768, "reject"), (22.6769, "accept")] {
            let sample = json!({ "key": "k".repeat(2000), "expect": expect });
            try_samples(&weir, "key-sample", form, &json!({ "percent": percent }), &[sample]);
        }
    }

    /// Returns a schema with 200 records. Each has its own patterns, and refers to the next, and the last to the first.
    fn large_schema() -> Value {
        const RECORDS: usize = 200;
        let next = |index: usize| json!({ "$ref": format!("#/$defs/record{}", (index + 1) % RECORDS) });
        let record = |index: usize| {
            let record = json!({
                "type": "object",
                "required": ["id"],
                "additionalProperties": false,
                "properties": {
                    "id": { "type": "string", "pattern": format!("^r{index}-[0-9]{{1,8}}$") },
                    "owner": { "type": "string", "pattern": format!(r"^[\w.-]{{1,64}}@team{index}$") },
                    "amount": { "type": "number", "minimum": 0, "multipleOf": 0.01 },
                    "state": { "enum": Vec::from_iter((0..32).map(|state| format!("state-{index}-{state}"))) },
                    "next": next(index),
                },
            });
            (format!("record{index}"), record)
        };
        json!({ "$ref": "#/$defs/record0", "$defs": Value::from_iter((0..RECORDS).map(record)) })
    }

    /// Python's `jsonschema` 4.26 agrees on which payloads are valid.
    #[test]
    fn packaged_plugins_install_as_documented_and_take_a_large_schema() {
        artifact("json-schema", Form::Component);
        let packages = unpacked_packages(&target().join("plugins"));
        let weir = Home::new().with_short_deadline().start();
        for file in documented_plugins(&packages.path().join("deb")) {
            succeeded(&weir.command(&["extension", "register", file.to_str().unwrap()]));
        }
        let mut python = Driver::start(Client::Python, &weir.service_url());
        check_sides(&weir, &mut python, "key-sample", KEY_SAMPLE, ["sample", "rest"]);

        let schema = large_schema();
        assert!(schema.to_string().len() > 150_000);
        let file = weir.home().directory().join("schema.json");
        for side in ["valid", "invalid"] {
            fs::write(&file, format!("{:#}", json!({ "schema": schema, "select": side }))).unwrap();
            let bind = ["filter", "bind", "--topic", "large", "-s", side, JSON_SCHEMA, "--config"];
            succeeded(&weir.command(&[&bind[..], &[file.to_str().unwrap()]].concat()));
            python.subscribe("large", side, "");
        }
        let nested = |last: Value| {
            (0..100).rev().fold(last, |next, index| json!({ "id": format!("r{index}-7"), "next": next }))
        };
        let valid = [
            json!({ "id": "r0-1", "owner": "a.b@team0", "amount": 2.5, "state": "state-0-29" }),
            nested(json!({ "id": "r100-1" })),
        ];
        let invalid = [json!({ "id": "r0-1", "owner": "a.b@team1" }), nested(json!({ "id": "r99-1" }))];
        let [valid, invalid] = [valid, invalid].map(|documents| documents.map(|it| it.to_string()).to_vec());
        python.publish("large", "", &[&valid[0], &invalid[0], &invalid[1], &valid[1]].map(String::clone));
        python.consume("valid", &valid);
        python.consume("invalid", &invalid);
    }

    #[test]
    fn plugins_split_a_topic_as_components() {
        check(Form::Component);
    }

    #[test]
    fn plugins_split_a_topic_as_native_libraries() {
        check(Form::Native);
    }
}
