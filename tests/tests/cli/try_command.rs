//! `weir try` with each form and kind of extension.

pub(crate) mod with_clients;

use std::os::unix::fs::DirEntryExt as _;
use std::process::Output;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::projects::succeeded;
use weir_tests::weir::{LONG_DEADLINE, SHARED_CODE_CACHE, binary, isolated};

pub(crate) fn artifact(name: &str, form: Form) -> String {
    artifacts::path(name, form).display().to_string()
}

/// Runs the command without a server, and checks its exit code.
#[track_caller]
fn run(arguments: &[&str], lines: &[Value], code: i32) -> Output {
    let input = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&input, lines.iter().map(|line| format!("{line}\n")).collect::<String>()).unwrap();
    let mut command = isolated(binary());
    command.arg("try").args(arguments).arg("--input").arg(input.path()).env(LONG_DEADLINE, "1");
    command.env(SHARED_CODE_CACHE, weir_tests::target().join("compiled"));
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {output:?}");
    output
}

pub(crate) fn results(output: &Output) -> Vec<Value> {
    let parse = |line| serde_json::from_str(line).unwrap_or_else(|_| panic!("not JSON lines: {output:?}"));
    str::from_utf8(&output.stdout).unwrap().lines().map(parse).collect()
}

pub(crate) fn column<'a>(results: &'a [Value], key: &str) -> Vec<&'a Value> {
    results.iter().map(|result| &result[key]).collect()
}

#[track_caller]
pub(crate) fn assert_contains(bytes: &[u8], parts: &[&str]) {
    let text = String::from_utf8_lossy(bytes);
    parts.iter().for_each(|part| assert!(text.contains(part), "{part:?} is not in {text}"));
}

fn told(action: &str) -> Value {
    json!({ "properties": { "do": action, "ms": "1500", "text": "one\ntwo" } })
}

#[test]
fn each_message_has_its_own_verdict_logs_and_failure() {
    for (form, panic_kind) in [(Form::Component, "trap"), (Form::Native, "panic")] {
        let filter = artifact("misbehaving", form);
        let mut lines = ["reject", "reschedule", "error", "panic", "print"].map(told).to_vec();
        lines.extend(
            [9000, 9001]
                .map(|size| json!({ "properties": { "do": "payload" }, "payload": "x".repeat(size) })),
        );
        // More than a server would log in a second.
        lines.extend(vec![told("log"); 300]);
        let output = run(&[&filter, "-o", "json", "--deadline", "10s"], &lines, 0);
        let results = results(&output);
        assert_eq!(column(&results, "line"), (1..=307).collect::<Vec<_>>());
        let verdicts = ["reject", "reschedule", "fail", "fail", "accept", "accept", "reject"];
        assert_eq!(column(&results[..7], "verdict"), verdicts);
        assert_eq!(results[1]["delay-ms"], 1500);
        assert_contains(results[2]["failure"].to_string().as_bytes(), &["told to return an error"]);
        assert_eq!(results[3]["failure"]["kind"], panic_kind);
        assert_contains(results[3]["failure"].to_string().as_bytes(), &["told to panic", "src/lib.rs:"]);
        match form {
            Form::Component => assert_eq!(results[4]["logs"][0]["text"], "told to print"),
            Form::Native => assert_contains(&output.stderr, &["told to print"]),
        }
        assert_eq!(column(&results[7..], "logs"), [&json!([{ "level": "info", "text": "one\ntwo" }]); 300]);
        assert!(results[0]["nanos-per-message"].is_u64(), "{}", results[0]);
        assert_contains(
            &output.stderr,
            &["302 accepted, 2 rejected, 1 rescheduled, 2 failed", "in batches of"],
        );
    }
}

#[test]
fn only_a_native_library_must_start_twice() {
    let start = |form, code| {
        run(&[&artifact("misbehaving", form), "--config", r#"{"new": "once"}"#], &[told("accept")], code)
    };
    start(Form::Component, 0);
    assert_contains(&start(Form::Native, 1).stderr, &["second instance", "told to start only once"]);
}

#[test]
fn limits_and_grants_apply_and_unmet_expectations_fail_the_command() {
    let filter = artifact("misbehaving", Form::Component);
    let expecting = |(action, verdict)| json!({ "properties": { "do": action }, "expect": verdict });
    // After a trap, `first` is the first message of its instance, but not of its batch.
    let lines = [
        ("tell-time", "accept"),
        ("loop", "fail"),
        ("grow", "fail"),
        ("first", "accept"),
        ("reject", "accept"),
    ];
    let arguments = [&filter, "--grant", "clock", "--memory", "4MiB", "--deadline", "300ms"];
    let output = run(&arguments, &lines.map(expecting), 1);
    assert_contains(
        &output.stdout,
        &[
            "line 1  accept  do=tell-time\n",
            "do=loop\n    failed (deadline)",
            "backtrace: innermost first\n      guest_misbehaving::endless_loop\n",
            "failed (memory)",
            "do=first\n    in a batch: reject",
            "do=reject\n    MISMATCH: expected accept",
            "cost: ",
        ],
    );
    assert_contains(
        &output.stderr,
        &["\"ms\", which no message has", "2 expectations were not met: line 4, line 5"],
    );
}

/// Returns whether each result has advice with this text.
fn advised(output: &Output, text: &str) -> Vec<bool> {
    results(output).iter().map(|result| result["advice"].to_string().contains(text)).collect()
}

#[test]
fn slow_code_gets_advice_and_an_initialization_does_not() {
    let [filter, lister] = ["misbehaving", "any-lister"].map(|name| artifact(name, Form::Component));
    let message = |action: &str| json!({ "properties": { "do": action, "ms": "200" }, "expect": "accept" });
    let request = |action: &str| json!({ "list": { "properties": { "do": action } }, "expect": [] });
    let looping = json!({ "properties": { "do": "loop" }, "expect": "fail" });
    for (artifact, lines, expected) in [
        (&filter, vec![message("accept"), message("compute")], vec![false, true]),
        // The loop's instance is dropped, so the next one initializes itself again.
        (&filter, vec![message("initialize"), looping, message("initialize")], vec![false; 3]),
        (&lister, vec![request("slow")], vec![true]),
        (&lister, vec![request("initialize"); 2], vec![false; 2]),
    ] {
        let output = run(&[artifact, "--deadline", "5ms", "-o", "json"], &lines, 0);
        assert_eq!(advised(&output, "deadline of 5"), expected, "{output:?}");
        let is_printed = String::from_utf8_lossy(&output.stderr).contains("keeps overrunning");
        assert_eq!(is_printed, expected.contains(&true), "{output:?}");
    }
}

#[test]
fn full_lister_is_replaced_even_if_it_reports_no_failure() {
    let request = |properties: Value| json!({ "list": { "properties": properties }, "expect": [] });
    let lines =
        [json!({ "do": "cache" }), json!({ "do": "cache" }), json!({ "do": "cache", "else": "none" })];
    let arguments = [&artifact("any-lister", Form::Component), "--memory", "5MiB", "-o", "json"];
    let output = run(&arguments, &lines.map(request), 0);
    for repeated in &results(&output)[1..=2] {
        assert_contains(repeated["logs"].to_string().as_bytes(), &["on a new instance"]);
    }
}

#[test]
fn built_in_filter_reads_json_and_avro() {
    let schema =
        json!({ "type": "record", "name": "Order", "fields": [{ "name": "priority", "type": "int" }] });
    let avro =
        |base64| json!({ "payload-base64": base64, "schema-type": "AVRO", "schema-definition": schema });
    let lines =
        [json!({ "payload": { "priority": 9 } }), avro("Eg=="), avro("Ag=="), json!({ "payload": {} })];
    let arguments = ["weir.Cel", "--config", r#"{"expression": "payload.priority > 7"}"#, "-o", "json"];
    let results = results(&run(&arguments, &lines, 0));
    assert_eq!(column(&results, "verdict"), ["accept", "accept", "reject", "fail"]);
    assert_eq!(column(&results, "batch-verdict"), [&Value::Null; 4]);
    assert_contains(results[3]["failure"].to_string().as_bytes(), &["priority"]);
}

#[test]
fn listers_answer_from_the_topics_of_the_input() {
    let lines = [
        json!({ "topic": "red", "properties": { "team": "red" }, "partitions": 2 }),
        json!({ "topic": "blue", "properties": { "team": "blue" } }),
        json!({ "list": { "properties": { "team": "red" } }, "expect": ["red"] }),
        json!({ "list": { "properties": { "team": "blue" }, "pattern": "public/default/r.*" }, "expect": [] }),
        json!({ "list": { "properties": { "team": "blue" } }, "expect": ["blue", "red"] }),
        json!({ "list": {}, "expect": "fail" }),
    ];
    let rules = r#"{"rules": [{"property": "team"}]}"#;
    for (lister, config) in [
        ("weir.PropertyEquality".to_owned(), "{}"),
        (artifact("tenant-lister", Form::Component), rules),
        (artifact("tenant-lister", Form::Native), rules),
    ] {
        let results = results(&run(&[&lister, "--config", config, "-o", "json"], &lines, 1));
        assert_eq!(column(&results, "matches"), [true, true, false, false], "{lister}");
        let partitions = [0, 1].map(|index| format!("persistent://public/default/red-partition-{index}"));
        assert_eq!(results[0]["topics"], json!(partitions));
    }
}

#[test]
fn component_is_compiled_once_for_its_user() {
    let cache = tempfile::tempdir().unwrap();
    let (component, input) = (artifact("late-flights", Form::Component), cache.path().join("input"));
    std::fs::write(&input, r#"{"properties": {"delay": "90"}, "expect": "accept"}"#).unwrap();
    // A compilation replaces the file.
    let cached_file = || {
        let mut command = isolated(binary());
        command.args(["try", &component, "--input"]).arg(&input);
        succeeded(&command.env(LONG_DEADLINE, "1").env("XDG_CACHE_HOME", cache.path()).output().unwrap());
        let files = Vec::from_iter(std::fs::read_dir(cache.path().join("weir/compiled")).unwrap().flatten());
        let [file] = &files[..] else { panic!("{files:?}") };
        (file.path(), file.ino())
    };
    let first = cached_file();
    assert_eq!(cached_file(), first);
    std::fs::File::options().write(true).open(&first.0).unwrap().set_len(100).unwrap();
    assert!(cached_file().0.metadata().unwrap().len() > 100);
}

#[test]
fn mistakes_are_refused_with_their_cause() {
    let message = [json!({ "payload": "a" })];
    for (arguments, lines, reason) in [
        (&["weir.Sql"][..], &message[..], "neither a file nor a built-in class ("),
        (&["Cargo.toml"], &message, "Cargo.toml: not an extension"),
        (&["."], &message, "is a directory"),
        (&["weir.Sql92"], &message, "pass a configuration with --config"),
        (&["weir.Sql92", "--config", r#"{"expression": "a >"}"#], &message, "rejects its configuration"),
        (&["weir.Sql92"], &[], "is empty"),
        (&["--cel", "true", "--table", "t:id=/dev/null"], &message, "/dev/null: the file has no rows"),
        (&["--cel", "'a' in table('t')"], &message, "pass it with --table t:KEY=FILE"),
        (
            &["--cel", "'a' in table('t')", "--from-manifest"],
            &message,
            r#"`tables = ["t:KEY=FILE"]` under [samples]"#,
        ),
        (&["weir.Sql92"], &[json!({}), json!({ "expect": "pass" })], "line 2: invalid JSON message"),
        (&["weir.PropertyEquality"], &message, "a lister takes"),
        (&["weir.PropertyEquality"], &[json!({ "topic": "a" })], "the input has no request"),
    ] {
        let output = run(arguments, lines, 1);
        assert!(output.stdout.is_empty(), "{output:?}");
        assert_contains(&output.stderr, &[reason]);
    }
}

#[test]
fn transform_shows_each_message_before_and_after() {
    let lines = [
        json!({ "payload": "a secret", "expect": { "payload": "a ******" } }),
        json!({ "payload": "plain", "expect": "accept" }),
        json!({ "payload": "x", "properties": { "mask": "label" }, "expect": { "properties": { "masked": "all" } } }),
        json!({ "properties": { "mask": "fail" }, "expect": "fail" }),
        json!({ "payload": "secret", "expect": { "payload": "secret" } }),
    ];
    for form in [Form::Component, Form::Native] {
        let arguments = [&artifact("mask", form), "--config", r#"{"text": "secret"}"#, "--deadline", "10s"];
        let shown = run(&arguments, &lines, 1);
        assert_contains(
            &shown.stdout,
            &["before: a secret\n     after: a ******", "3 changed, 1 unchanged, 1 failed"],
        );
        let results = results(&run(&[&arguments[..], &["-o", "json"]].concat(), &lines, 1));
        assert_eq!(column(&results, "matches"), [true, true, true, true, false]);
        assert_eq!(results[2]["after"], json!({ "payload": "", "properties": { "masked": "all" } }));
    }
}

#[test]
fn redaction_of_a_binary_payload_is_shown_decoded() {
    let schema = json!({ "type": "record", "name": "R", "fields": [{ "name": "card", "type": "string" }] });
    let line = json!({ "payload": { "card": "4111" }, "schema-type": "AVRO", "schema-definition": schema });
    let config =
        |path, action| json!({ "fields": [{ "path": path, "action": action, "count": 2 }] }).to_string();
    let shown =
        run(&["weir.Redact", "--config", &config("card", "keep-last")], std::slice::from_ref(&line), 0);
    assert_contains(&shown.stdout, &[r#"after: {"card":"**11"}"#]);
    let misspelled = run(&["weir.Redact", "--config", &config("crad", "keep-last")], &[line], 0);
    assert_contains(&misspelled.stderr, &["has no field crad"]);
}

#[test]
fn redaction_fails_a_message_whose_field_may_have_been_renamed() {
    let schema = |names: &[&str]| {
        let fields =
            Vec::from_iter(names.iter().map(|name| json!({ "name": name, "type": "string", "default": "" })));
        json!({ "type": "record", "name": "R", "fields": fields })
    };
    let line = |written: &str, latest| json!({ "payload": { written: "x" }, "schema-type": "AVRO", "schema-definition": schema(&[written]), "latest-schema-definition": schema(latest) });
    let lines = [line("email", &["address"]), line("id", &["id", "email"]), line("address", &["address"])];
    for (optional, last) in [(false, "fail"), (true, "accept")] {
        let config = json!({ "fields": [{ "path": "email", "action": "replace", "value": "-", "optional": optional }] });
        let results =
            results(&run(&["weir.Redact", "--config", &config.to_string(), "-o", "json"], &lines, 0));
        assert_eq!(column(&results, "verdict"), ["accept", "accept", last]);
        assert_eq!(results[0]["after"]["payload"], "\u{2}-");
    }
}
