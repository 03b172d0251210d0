//! The CLI as scripts use it: exit codes, JSON output and slow standard input.

use std::process::Output;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, kind};
use weir_tests::weir::{Home, Weir, binary, isolated};

const TOPIC: &str = "persistent://public/default/lines";

#[track_caller]
fn run(weir: &Weir, arguments: &[&str], code: i32) -> Output {
    let output = weir.command(arguments);
    assert_eq!(output.status.code(), Some(code), "weir {arguments:?}: {output:?}");
    output
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn exit_codes_distinguish_failures_from_usage_errors() {
    let weir = Home::new().start();
    run(&weir, &["topic", "create", "orders"], 0);
    run(&weir, &["topic", "list", "public/default"], 0);

    for refused in [
        &["topic", "create", "orders"][..],
        &["topic", "stats", "nowhere"],
        &["extension", "show", "demo.Nothing"],
        &["extension", "register", "/no/such/file.wasm"],
        &["filter", "unbind", "--topic", "orders", "--subscription", "s"],
        &["consume", "--pattern", "public.*", "-s", "s", "-n", "1"],
        &["config", "check", "/no/such/file.toml"],
        &["topic", "list", "public/default", "--url", "http://127.0.0.1:1"],
    ] {
        let output = run(&weir, refused, 1);
        assert!(output.stdout.is_empty(), "errors should not go to stdout: {output:?}");
        assert!(text(&output.stderr).starts_with("weir: "), "stderr should give the reason: {output:?}");
    }

    for wrong in [
        &["nonsense"][..],
        &["topic"],
        &["topic", "create"],
        &["topic", "list", "public/default", "-o", "yaml"],
        &["consume", "orders"],
        &["produce", "orders", "-p", "no-value"],
    ] {
        let output = run(&weir, wrong, 2);
        assert!(!output.stderr.is_empty(), "stderr should describe the usage error: {output:?}");
    }
}

#[test]
fn consume_accepts_multiple_topics_and_patterns() {
    let weir = Home::new().start();
    let _ = weir.put("/admin/v2/namespaces/public/more", &json!({})).ok();
    let topics = ["one", "persistent://public/more/two", "persistent://public/more/other"];
    for topic in topics {
        let mut producing = weir.start_command(&["produce", topic]);
        producing.write_line(topic.rsplit('/').next().unwrap());
        assert!(producing.end().status.success());
    }
    let check = |subscription: &str, sources: [&str; 2], expected: [&str; 2]| {
        let consume = ["consume", "-s", subscription, "--from-start", "-n", "2", sources[0], sources[1]];
        let output = weir.start_command(&consume).end();
        assert!(output.status.success(), "{output:?}");
        let mut lines: Vec<String> = text(&output.stdout).lines().map(str::to_owned).collect();
        lines.sort();
        assert_eq!(lines, expected, "{sources:?}");
    };
    check("topics", [topics[0], topics[1]], ["one", "two"]);
    check("patterns", ["--pattern=public/default/o.*", "--pattern=public/more/o.*"], ["one", "other"]);
    let mixed =
        ["consume", "-s", "s", "--pattern=public/default/o.*", "--pattern=non-persistent://public/more/o.*"];
    assert!(
        text(&run(&weir, &mixed, 1).stderr)
            .contains("cannot mix non-persistent:// patterns with persistent ones")
    );
}

#[test]
fn produce_prints_ids_and_consume_stops_at_its_timeout() {
    let weir = Home::new().start();
    let produce = |format: &str| {
        let mut producer = weir.start_command(&["produce", TOPIC, "--json", "--print-ids", "-o", format]);
        producer.write_line(r#"{"payload-base64": "YQ==", "event-time": 5, "expect": "accept"}"#);
        text(&producer.end().stdout)
    };
    let (first, second) = (produce("table"), produce("json").parse::<Value>().unwrap());
    let consume = |options: &[&str], code| {
        run(&weir, &[&["consume", TOPIC, "-s", "s", "--from-start"], options].concat(), code)
    };
    let received = text(&consume(&["-n", "2", "--timeout", "1h", "-o", "json"], 0).stdout);
    let received = received.lines().map(|line| line.parse::<Value>().unwrap());
    let received: Value = received.map(|message| json!([message["id"], message["payload"]])).collect();
    assert_eq!(received, json!([[first.trim_end(), "a"], [second["id"], "a"]]));
    let mut producer = weir.start_command(&["produce", TOPIC, "--json"]);
    (0..2).for_each(|_| producer.write_line(r#"{"payload-base64": "/wA="}"#));
    assert!(producer.end().status.success());
    assert_eq!(consume(&["-n", "1"], 0).stdout, b"\xff\0\n");
    let binary: Value = text(&consume(&["-n", "1", "-o", "json"], 0).stdout).parse().unwrap();
    assert_eq!((&binary["payload-base64"], binary.get("payload")), (&json!("/wA="), None));
    assert!(consume(&["--timeout", "50ms"], 0).stdout.is_empty());
    let output = consume(&["--timeout", "50ms", "-n", "3"], 1);
    assert!(text(&output.stderr).contains("received 0 of 3 messages, then none for 50 ms"), "{output:?}");
}

#[test]
fn consume_pattern_discovers_new_topics() {
    let weir = Home::new().start();
    let consuming = weir.start_command(&[
        "consume",
        "--pattern",
        "public/default/found-.*",
        "-s",
        "s",
        "-n",
        "2",
        "--from-start",
    ]);
    for topic in ["found-a", "other", "found-b"] {
        let mut producing = weir.start_command(&["produce", topic]);
        producing.write_line(topic);
        assert!(producing.end().status.success());
    }
    let output = consuming.end();
    assert!(output.status.success(), "{output:?}");
    let mut lines: Vec<String> = text(&output.stdout).lines().map(str::to_owned).collect();
    lines.sort();
    assert_eq!(lines, ["found-a", "found-b"]);
}

#[test]
fn commands_support_json_output() {
    let weir = Home::new().start();
    run(&weir, &["topic", "create", "orders", "-p", "env=prod"], 0);
    let json_of = |arguments: &[&str]| -> Value {
        let output = run(&weir, &[arguments, &["-o", "json"]].concat(), 0);
        serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
    };
    assert_eq!(json_of(&["topic", "list"]), json!(["persistent://public/default/orders"]));
    assert_eq!(json_of(&["topic", "stats", "orders"])["msgInCounter"], 0);
    let stats = text(&run(&weir, &["topic", "stats", "orders"], 0).stdout);
    assert!(has_row(&stats, &["env", "prod"]), "{stats}");
    assert_eq!(json_of(&["filter", "list"]), json!([]));
    assert_eq!(json_of(&["extension", "list"])["extensions"][0]["class"], "weir.Cel");
    assert_eq!(json_of(&["config", "print"])["listing"]["class"], "weir.PropertyEquality");
}

#[test]
fn topic_set_applies_all_changes_or_none() {
    let weir = Home::new().start();
    run(&weir, &["topic", "create", "orders", "--partitions", "2", "-p", "env=prod", "-p", "region=west"], 0);
    run(&weir, &["topic", "set", "orders", "-p", "region=east", "--remove", "env", "--partitions", "3"], 0);
    let now = || weir.get("/admin/v2/persistent/public/default/orders/partitions");
    let changed = json!({ "partitions": 3, "deleted": false, "properties": { "region": "east" } });
    assert_eq!(now(), changed);
    for (change, reason) in [
        (&["-p", "a=1", "--remove", "env"][..], "has no property \"env\"; its properties are: region"),
        (&["-p", "a=1", "--remove", "a"], "\"a\" cannot be both set and removed"),
        (&["-p", "a=1", "-p", "a=2"], "\"a\" is given twice"),
        (
            &["-p", "a=1", "--partitions", "2"],
            "cannot reduce the partition count of topic persistent://public/default/orders below 3",
        ),
    ] {
        let output = run(&weir, &[&["topic", "set", "orders"], change].concat(), 1);
        assert!(text(&output.stderr).contains(reason), "{output:?}");
        assert_eq!(now(), changed, "{change:?}");
    }
    run(&weir, &["topic", "set", "orders"], 2);
}

#[test]
fn bash_completes_the_classes_topics_and_tables_of_the_server() {
    let weir = Home::new().start();
    run(&weir, &["topic", "create", "orders", "--partitions", "2"], 0);
    run(&weir, &["topic", "create", "o;id"], 0);
    let _ = weir.call("PUT", "/weir/v1/tables/plans?key=id", b"id\n1\n").ok();
    let script = text(&run(&weir, &["completions", "bash"], 0).stdout);
    // The words are split as bash splits them.
    let url = format!("--url = http : //{} : {}", weir.admin.ip(), weir.admin.port());
    for (words, expected) in [
        ("extension logs weir.C", "weir.Cel"),
        ("filter bind --topic o", "orders"),
        ("consume public/default/o", "public/default/orders"),
        ("table show p", "plans"),
        ("filter bind --subs", "--subscription"),
        ("topic stats no/such/o", ""),
    ] {
        let press_tab = format!(
            "{script}\nCOMP_WORDS=(weir {url} {words}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))\n\
             $(complete -p weir | grep -o '_\\w*') weir \"${{COMP_WORDS[-1]}}\"; echo \"${{COMPREPLY[*]}}\""
        );
        let path = format!("{}:{}", binary().parent().unwrap().display(), std::env::var("PATH").unwrap());
        let output = isolated("bash").args(["-c", &press_tab]).env("PATH", path).output().unwrap();
        assert_eq!((text(&output.stdout).trim_end(), &*text(&output.stderr)), (expected, ""), "{words}");
    }
}

#[test]
fn usage_lists_only_required_arguments() {
    let weir = Home::new().start();
    // The server address comes from the environment, so the usage line omits it.
    let output = run(&weir, &["topic", "create"], 2);
    let usage = text(&output.stderr);
    assert!(usage.contains("Usage: weir topic create <TOPIC>"), "{usage}");
}

#[test]
fn config_check_reports_the_same_errors_as_serve() {
    let home = Home::new().config("[log]\nfilter = 'inof'\n[limits]\nconnections = 0\n");
    let file = home.directory().join("host.toml").display().to_string();
    let refused = home.try_start().err().expect("weir should fail to start");
    let weir = Home::new().start();
    let output = run(&weir, &["config", "check", &file], 1);
    let message = text(&output.stderr);
    for line in ["limits.connections is 0, expected at least 1", "log.filter is \"inof\", in which"] {
        assert!(message.lines().any(|message| message.contains(line)), "{line} is not in {message}");
        assert!(refused.log.contains(line), "{line} is not in {}", refused.log);
    }
}

#[test]
fn register_with_config_is_atomic() {
    let late = artifacts::read("late-flights", Form::Component);
    let path = artifacts::path("late-flights", Form::Component).display().to_string();
    let weir = Home::new().start();
    let class = "demo.LateFlights";
    let minutes = |weir: &Weir| weir.get(&format!("/weir/v1/extensions/{class}/config"))["minutes"].clone();
    let register = |file: &str, config: &str, code| {
        run(&weir, &["extension", "register", file, "--config", config], code)
    };
    let output = register(&path, r#"{"minutes": "many"}"#, 1);
    assert!(text(&output.stderr).contains("at /minutes: "), "{output:?}");
    assert_eq!(
        weir.active_checksum(class),
        None,
        "the configuration should be validated before registration"
    );

    register(&path, r#"{"minutes": 30}"#, 0);
    assert_eq!((weir.active_checksum(class), minutes(&weir)), (Some(artifacts::crc32(&late)), json!(30)));

    // A different artifact of the same class, with a custom section appended.
    let other = weir.home().directory().join("other.wasm");
    std::fs::write(&other, [&late[..], &[0, 2, 1, b'x']].concat()).unwrap();
    let other = other.display().to_string();
    let file = weir.home().directory().join("config.json");
    std::fs::write(&file, r#"{"minutes": 40, "hours": 1}"#).unwrap();
    let file = file.display().to_string();
    register(&other, &file, 1);
    assert_eq!((weir.active_checksum(class), minutes(&weir)), (Some(artifacts::crc32(&late)), json!(30)));
    std::fs::write(&file, r#"{"minutes": 40}"#).unwrap();
    register(&other, &file, 0);
    assert_ne!(weir.active_checksum(class), Some(artifacts::crc32(&late)));
    assert_eq!(minutes(&weir), json!(40));

    run(&weir, &["extension", "configure", class, r#"{"minutes": 50}"#], 0);
    let refused = run(&weir, &["extension", "configure", class, r#"{"minutes": -1.5}"#], 1);
    assert_eq!(text(&refused.stderr).matches("/minutes").count(), 1, "{refused:?}");
    assert_eq!(minutes(&weir), json!(50));
    let shown = text(&run(&weir, &["extension", "show", class], 0).stdout);
    let rejection =
        shown.lines().find(|line| line.starts_with("last error")).expect("the last rejection is shown");
    assert!(
        rejection.contains("T") && rejection.contains("Z: ") && rejection.contains("at /minutes"),
        "{rejection}"
    );
    for row in
        [&["configuration", r#"{"minutes":50}"#, "(set through the API)"][..], &["reads", "property delay"]]
    {
        assert!(has_row(&shown, row), "no {row:?} in {shown}");
    }
    let inspected = text(&run(&weir, &["extension", "inspect", &path], 0).stdout);
    assert!(has_row(&inspected, &["reads", "property delay"]), "{inspected}");
}

/// Returns whether a table has a line that starts with the first cell and contains the others.
fn has_row(table: &str, row: &[&str]) -> bool {
    table.lines().any(|line| line.starts_with(row[0]) && row.iter().all(|cell| line.contains(cell)))
}

/// The artifact requires a configuration, and this one is too large for a header.
#[test]
fn register_accepts_large_config() {
    let lister = artifacts::read("tenant-lister", Form::Component);
    let path = artifacts::path("tenant-lister", Form::Component).display().to_string();
    let weir = Home::new().start();
    let class = "demo.TenantLister";
    let rule = json!({ "property": "team", "topic_property": "r\u{e9}gion", "required": true });
    let config = json!({ "rules": vec![rule; 4000] });
    let file = weir.home().directory().join("config.json");
    std::fs::write(&file, config.to_string()).unwrap();
    assert!(config.to_string().len() > 200 << 10, "the configuration should be close to the size limit");
    run(&weir, &["extension", "register", &path, "--config", &file.display().to_string()], 0);
    assert_eq!(weir.active_checksum(class), Some(artifacts::crc32(&lister)));
    assert_eq!(weir.get(&format!("/weir/v1/extensions/{class}/config")), config);

    // If it is sent in a header, the error names the alternatives, provided that the request head is still
    // readable.
    let put = |headers: &[(&str, &str)], body: &[u8]| {
        weir.try_call("PUT", &format!("/weir/v1/extensions/{class}"), headers, body).unwrap()
    };
    let response = put(&[("X-Weir-Config", &config.to_string().replace('\u{e9}', "e"))], &lister);
    assert_eq!(response.status, 431, "{response}");
    for part in ["the limit is 65536", "X-Weir-Config-Bytes", "weir extension configure"] {
        assert!(response.reason().contains(part), "{response}");
    }
    for (length, status, part) in [
        ("many", 400, "expected a number of bytes"),
        ("99999", 400, "declares 99999 bytes of configuration, but the body has only 4"),
        ("4", 400, "the body prefix declared by X-Weir-Config-Bytes is not a JSON configuration"),
        ("99999999", 413, "limits.admin-body"),
    ] {
        let response = put(&[("X-Weir-Config-Bytes", length)], b"{min");
        assert_eq!(
            (response.status, response.reason().contains(part)),
            (status, true),
            "{length}: {response}"
        );
    }
    let both = [("X-Weir-Config-Bytes", "2"), ("X-Weir-Config", "{}")];
    assert_eq!(put(&both, b"{}").status, 400);
}

#[test]
fn filter_list_shows_binding_config() {
    let late = artifacts::read("late-flights", Form::Component);
    let weir = Home::new().start();
    let _ = weir.register("demo.LateFlights", &late).ok();
    weir.bind(TOPIC, "s", "demo.LateFlights", &json!({ "minutes": 7 }), "withhold");
    let listed = text(&run(&weir, &["filter", "list"], 0).stdout);
    assert!(has_row(&listed, &[TOPIC, r#"demo.LateFlights {"minutes":7}"#]), "{listed}");
}

/// An error message must not repeat any of its parts.
#[test]
fn errors_state_their_cause_once() {
    let weir = Home::new().start();
    let directory = weir.home().directory();
    let html = directory.join("page.wasm");
    std::fs::write(&html, "<html>").unwrap();
    let html = html.display().to_string();
    for arguments in [
        &["config", "check", "/no/such/file.toml"][..],
        &["extension", "register", "/no/such/file.wasm"],
        &["extension", "inspect", "/no/such/file.wasm"],
        &["extension", "inspect", &html],
        &["extension", "register", &html],
        &["extension", "register", &html, "--class", "demo.Page"],
        &["extension", "configure", "demo.None", "{}"],
        &["extension", "configure", "demo.None", "/no/such/file.json"],
        &["produce", "orders", "--file", "/no/such/file.txt"],
        &["topic", "stats", "nowhere"],
        &["topic", "list", "public/default", "--url", "http://127.0.0.1:1"],
        &["topic", "list", "public/default", "--url", "nonsense"],
        &["consume", "orders", "-s", "s", "--service-url", "pulsar://127.0.0.1:1"],
        &["filter", "bind", "--pattern", "public/default/(", "demo.A"],
    ] {
        let message = text(&run(&weir, arguments, 1).stderr);
        let parts: Vec<&str> =
            message.trim_start_matches("weir: ").lines().flat_map(|l| l.split(": ")).collect();
        for (i, part) in parts.iter().enumerate().filter(|(_, part)| part.len() > 3) {
            assert!(
                !parts[..i].iter().any(|before| before.contains(part)),
                "{part:?} is repeated: {message}"
            );
        }
    }
}

#[test]
fn oversized_artifact_reports_server_error() {
    let weir = Home::new().set("plugins.max-artifact-size=64KiB").start();
    let large = weir.home().directory().join("large.wasm");
    std::fs::write(&large, vec![0; 32 << 20]).unwrap();
    let large = large.display().to_string();
    // A client that is still sending when the connection closes would miss the error. Repeat to catch that
    // race.
    for _ in 0..5 {
        let refused = run(&weir, &["extension", "register", &large, "--class", "demo.Large"], 1);
        let message = text(&refused.stderr);
        let expected_message =
            "weir: the artifact is 33554432 bytes, the limit is 65536 (plugins.max-artifact-size)";
        assert_eq!(message.trim_end(), expected_message);
    }
    let arguments = ["extension", "register", &large, "--class", "demo.Large", "-o", "json"];
    assert_eq!(error_of(&run(&weir, &arguments, 1))["status"], 413);
}

/// Parses the JSON error from stderr.
fn error_of(output: &Output) -> Value {
    assert!(output.stdout.is_empty(), "errors should not go to stdout: {output:?}");
    serde_json::from_slice(&output.stderr).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

#[test]
fn errors_support_json_output() {
    let weir = Home::new().start();
    let down = ["topic", "list", "public/default", "--url", "127.0.0.1:1"];
    for (arguments, code, part) in [
        (&["extension", "show", "demo.None"][..], 1, "demo.None is not registered"),
        (&["topic", "stats", "nowhere"], 1, "not found"),
        (&down, 1, "weir at http://127.0.0.1:1 is unreachable"),
        (&["consume", "t", "-s", "", "-n", "1"], 1, "subscribing failed: a subscription name must be 1 to"),
        (&["produce", "t", "--service-url", "127.0.0.1:1"], 1, "cannot connect to 127.0.0.1:1"),
        (&["config", "check", "/no/such/file.toml"], 1, "cannot read"),
        (&["filter", "bind", "demo.A"], 2, "required arguments"),
        (&["nonsense"], 2, "unrecognized subcommand 'nonsense'"),
        (&["topic", "stats"], 2, "required arguments"),
        (&["consume", "t", "-s", "s", "-n", "many"], 2, "invalid value 'many'"),
    ] {
        let error = error_of(&run(&weir, &[arguments, &["-o", "json"]].concat(), code));
        assert!(
            error["error"].as_str().is_some_and(|message| message.contains(part)),
            "{arguments:?}: {error}"
        );
    }
    let missing = error_of(&run(&weir, &["extension", "show", "demo.None", "-o", "json"], 1));
    assert_eq!(missing["status"], 404);
    assert!(missing["hint"].as_str().unwrap().contains("weir extension list"), "{missing}");
    let usage = error_of(&run(&weir, &["-o", "json", "filter", "unbind"], 2));
    assert_eq!(
        usage["usage"],
        "weir filter unbind <--topic <TOPIC>|--pattern <REGEX>|--group <TOPIC@GROUP>|--required <NAME>>"
    );
}

/// Error messages use the names that the user typed, and mention neither protocol commands nor REST paths.
#[test]
fn errors_use_cli_terms() {
    let weir = Home::new().start();
    let directory = weir.home().directory();
    let page = directory.join("page.wasm");
    std::fs::write(&page, "<html>").unwrap();
    let library = directory.join("library.so");
    std::fs::write(&library, b"\x7fELF").unwrap();
    let (page, library) = (page.display().to_string(), library.display().to_string());
    let directory = directory.display().to_string();
    let admin = format!("http://{}", weir.admin);
    for (arguments, code, expected_message) in [
        (&["extension", "register", &page][..], 1, "weir: PAGE: not an extension: found an HTML page"),
        (
            &["extension", "register", &library],
            1,
            "is a native library, which can only be loaded from the plugin directory",
        ),
        (&["extension", "register", &directory], 1, "is not a regular file; expected a component"),
        (
            &["extension", "show", "demo.None"],
            1,
            "weir: demo.None is not registered\nweir extension list shows",
        ),
        (&["extension", "configure", "weir.PropertyEquality", "[1]"], 1, "[1] is not of type"),
        (
            &["extension", "configure", "weir.PropertyEquality", "[1"],
            1,
            "weir: the configuration is not valid JSON",
        ),
        (
            &["extension", "configure", "weir.PropertyEquality", "no.json"],
            1,
            "\"no.json\" is neither JSON, such as",
        ),
        (&["extension", "remove", "weir.PropertyEquality"], 1, "choose another (weir listing use"),
        (&["topic", "stats", "nowhere"], 1, "not found\nweir topic list public/default shows the topics"),
        (
            &["topic", "create", "none/at-all/x"],
            1,
            "create other namespaces with PUT /admin/v2/namespaces/TENANT/NAMESPACE",
        ),
        (&["topic", "list", "public/default", "--pattern", "("], 1, "weir: listing topics failed: pattern"),
        (&["topic", "list", "public/default", "--url", "pulsar://x:6650"], 1, "this is a Pulsar service URL"),
        (
            &["consume", "t", "-s", "s", "--service-url", &admin],
            1,
            "this is an admin URL; expected pulsar://",
        ),
        (&["consume"], 2, "<TOPIC|--pattern <REGEX>>"),
        (
            &["consume", "none/at-all/x", "-s", "s"],
            1,
            "weir: namespace none/at-all does not exist\npublic/default exists",
        ),
        (&["extension", "show", ""], 2, "'<CLASS>': a class name must have 1 to 255 characters, but has 0"),
        (&["filter", "bind", "--topic", "t", "a b"], 2, "class name \"a b\" contains ' '"),
        (&["topic", "create", "x://"], 2, "the domain is \"x\"; expected persistent or non-persistent"),
        (&["topic", "create", "x", "--partitions", "-1"], 2, "expected a whole number, 1 or more"),
        (&["topic", "list", "public"], 2, "expected tenant/namespace"),
        (
            &["topic", "list", "public/default", "--url", "nonsense"],
            1,
            "it has neither a scheme nor a port; expected",
        ),
        (
            &["filter", "bind"],
            2,
            "weir filter bind <--topic <TOPIC>|--pattern <REGEX>|--group <TOPIC@GROUP>|--required <NAME>> <CLASS>...",
        ),
        (&["produce", "t", "--file", &directory], 1, "is a directory, expected a file"),
    ] {
        let output = run(&weir, arguments, code);
        assert!(output.stdout.is_empty(), "{output:?}");
        let message = text(&output.stderr).replace(&page, "PAGE");
        assert!(
            message.contains(expected_message),
            "{expected_message:?} is not in {message:?} of {arguments:?}"
        );
        for protocol_term in
            ["SUBSCRIBE", "GET_TOPICS", "MetadataError", "GET /weir", "PUT /weir", "DELETE /weir", ": 404)"]
        {
            assert!(!message.contains(protocol_term), "{protocol_term} in {message:?} of {arguments:?}");
        }
    }
    // The scheme of an address is optional.
    run(&weir, &["topic", "list", "public/default", "--url", &weir.admin.to_string()], 0);
    let service = weir.pulsar.to_string();
    run(&weir, &["topic", "list", "public/default", "--pattern", "a/b/c", "--service-url", &service], 0);
}

#[test]
fn binding_unregistered_class_explains_the_effect() {
    let weir = Home::new().start();
    let bind = |policy: &str| {
        let arguments = ["filter", "bind", "--topic", "t", "-s", "s", "demo.None", "--on-failure", policy];
        text(&run(&weir, &arguments, 0).stderr)
    };
    let delivered = bind("deliver");
    assert!(
        delivered.contains(
            "until it is, messages are delivered to subscription s of persistent://public/default/t without"
        ),
        "{delivered}"
    );
    for policy in ["withhold", "discard"] {
        let paused_notice = bind(policy);
        assert!(
            paused_notice.contains("until it is, nothing is delivered to subscription s"),
            "{paused_notice}"
        );
    }
}

#[test]
fn bind_accepts_config_and_configure_clears_it() {
    let weir = Home::new().start();
    let config = json!({ "expression": "amount > 99" });
    let bind = ["filter", "bind", "--topic", "t", "-s", "s", "weir.Sql92", "--config", &config.to_string()];
    run(&weir, &bind, 0);
    let bound = weir.get("/weir/v1/bindings")[0]["filters"][0].clone();
    assert_eq!(bound, json!({ "class": "weir.Sql92", "config": config }));
    let two = text(&run(&weir, &[&bind[..], &["weir.Tag"]].concat(), 1).stderr);
    assert!(two.contains("--config requires a single filter, but 2 were given"), "{two}");

    run(&weir, &["extension", "configure", "weir.Tag", r#"{"expression":"A"}"#], 0);
    run(&weir, &["extension", "configure", "weir.Tag", "--clear"], 0);
    assert_eq!(weir.call("GET", "/weir/v1/extensions/weir.Tag/config", b"").status, 404);
    run(&weir, &["extension", "configure", "weir.Tag"], 2);
}

#[test]
fn unregistered_class_does_not_replace_working_binding() {
    let weir = Home::new().start();
    let _ = weir.register("demo.F", &artifacts::accepting("demo.F")).ok();
    let bind = |class: &str, more: &[&str], code| {
        let arguments = ["filter", "bind", "--topic", "t", "-s", "s", class];
        text(&run(&weir, &[&arguments[..], more].concat(), code).stderr)
    };
    bind("demo.F", &[], 0);
    let refused = bind("demo.G", &[], 1);
    assert!(refused.contains("demo.G is not registered and would replace demo.F"), "{refused}");
    assert_eq!(weir.get("/weir/v1/bindings")[0]["filters"][0]["class"], "demo.F");
    bind("demo.G", &["--force"], 0);
    assert_eq!(weir.get("/weir/v1/bindings")[0]["filters"][0]["class"], "demo.G");
}

#[test]
fn binding_survives_topic_deletion_with_a_notice() {
    let weir = Home::new().start();
    run(&weir, &["topic", "create", "flights"], 0);
    run(&weir, &["filter", "bind", "--topic", "flights", "-s", "late", "demo.None"], 0);
    let deleted = run(&weir, &["topic", "delete", "flights"], 0);
    let message = text(&deleted.stderr);
    let unbind = "weir filter unbind --topic persistent://public/default/flights --subscription late";
    assert!(message.contains(unbind), "{message}");
    // The binding remains, so a recreated topic is never unfiltered.
    run(&weir, &["topic", "create", "flights"], 0);
    let bindings: Value = weir.get("/weir/v1/bindings");
    assert_eq!(bindings[0]["topic"], "persistent://public/default/flights");
    run(&weir, &["topic", "delete", "flights"], 0);
    run(&weir, &["filter", "unbind", "--topic", "flights", "--subscription", "late"], 0);
    run(&weir, &["topic", "create", "flights"], 0);
    assert_eq!(text(&run(&weir, &["topic", "delete", "flights"], 0).stderr), "");
}

#[test]
fn consume_reports_paused_delivery() {
    let weir = Home::new().start();
    run(&weir, &["topic", "create", "orders"], 0);
    run(&weir, &["filter", "bind", "--topic", "orders", "-s", "s", "demo.None"], 0);
    let mut consuming = weir.start_command(&["consume", "orders", "-s", "s", "-n", "1", "--from-start"]);
    let mut producing = weir.start_command(&["produce", "orders"]);
    producing.write_line("one");
    assert!(producing.end().status.success());
    let message = consuming.next_stderr_line();
    let paused = "weir: persistent://public/default/orders: delivery is paused: demo.None is not registered";
    assert_eq!(message, paused);
    run(&weir, &["filter", "unbind", "--topic", "orders", "-s", "s"], 0);
    assert_eq!(text(&consuming.end().stdout), "one\n");
}

#[test]
fn single_message_is_reported_in_singular() {
    let weir = Home::new().start();
    let mut producer = weir.start_command(&["produce", TOPIC, "--json"]);
    producer.write_line(r#"{"payload": "a"}"#);
    let output = producer.end();
    assert!(text(&output.stdout).starts_with("1 message sent to "), "{output:?}");
    let mut producer = weir.start_command(&["produce", TOPIC, "--json"]);
    producer.write_line(r#"{"payload": "a"}"#);
    producer.write_line("nonsense");
    let output = producer.end();
    assert!(text(&output.stderr).starts_with("weir: 1 message was sent, then: line 2: "), "{output:?}");
    let mut producer = weir.start_command(&["produce", TOPIC, "--json"]);
    producer.write_line(r#"{"paylod": "a"}"#);
    let message = text(&producer.end().stderr);
    let expected_message =
        "weir: nothing was sent: line 1: invalid JSON message (unknown field `paylod`, expected one of";
    assert!(message.starts_with(expected_message) && !message.contains("column"), "{message}");
    let shown = text(&run(&weir, &["extension", "show", "weir.PropertyEquality"], 0).stdout);
    let class = shown.lines().next().unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(class, "class weir.PropertyEquality", "{shown}");
}

#[test]
fn produce_reports_messages_sent_before_invalid_line() {
    let weir = Home::new().start();
    let mut producer = weir.start_command(&["produce", TOPIC, "--json"]);
    for line in [r#"{"payload": "a"}"#, r#"{"payload": "b"}"#, "nonsense"] {
        producer.write_line(line);
    }
    let output = producer.end();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(text(&output.stderr).starts_with("weir: 2 messages were sent, then: line 3: "), "{output:?}");
    assert_eq!(weir.stats("public/default/lines")["msgInCounter"], 2);
}

#[test]
fn produce_sends_each_line_immediately() {
    let weir = Home::new().start();
    let mut producer = weir.start_command(&["produce", TOPIC]);
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.subscribe(TOPIC, "s", 1, 1).kind, kind::SUCCESS);
    connection.send(kind::FLOW, Fields::new().int(1, 1).int(2, 10));
    for line in ["one", "two"] {
        producer.write_line(line);
        // Standard input stays open throughout.
        let message = connection.read_kind(kind::MESSAGE);
        assert!(message.entry.ends_with(line.as_bytes()), "{line}: {:02x?}", message.entry);
    }
    let output = producer.end();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert!(text(&output.stdout).contains("2 messages sent"), "{output:?}");
}
