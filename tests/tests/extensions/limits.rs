//! Limits on extensions and bindings. Accepted input can be read back, unsupported requests are rejected, and
//! time limits work on a busy machine.

use std::fs;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::rocketmq::{Remoting, bodies, record, send_header};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

const CLASS: &str = "demo.Plain";
const EXTENSION: &str = "/weir/v1/extensions/demo.Plain";
const BINDINGS: &str = "/weir/v1/bindings";

fn nested(depth: usize) -> Value {
    (0..depth).fold(json!(1), |inner, _| json!({ "a": inner }))
}

fn version(salt: u64) -> Vec<u8> {
    artifacts::salted(&artifacts::accepting(CLASS), salt)
}

#[track_caller]
fn check_command_line_reads_everything(weir: &Weir) {
    for command in [&["extension", "list"][..], &["extension", "show", CLASS], &["filter", "list"]] {
        let output = weir.command(command);
        assert!(output.status.success(), "{command:?}: {output:?}");
    }
}

fn upload_class(connection: &mut Remoting, group: &str, class: &str, body: &[u8]) -> (i64, String) {
    let fields = json!({ "consumerGroup": group, "topic": "T", "className": class, "classCRC": "1" });
    let response = connection.request(302, &fields, body);
    (response.code, response.remark)
}

fn pull(group: &str) -> Value {
    json!({
        "consumerGroup": group, "topic": "T", "queueId": "0", "queueOffset": "0", "maxMsgNums": "32",
        "sysFlag": "10", "commitOffset": "0", "suspendTimeoutMillis": "60000", "subVersion": "0",
    })
}

#[test]
fn nested_config_is_rejected_or_survives_restart() {
    let weir = Home::new().start();
    let _ = weir.register(CLASS, &version(0)).ok();
    let mut member = Remoting::connect(weir.rocketmq.unwrap());
    for (depth, is_accepted) in [(121, false), (120, true)] {
        let config = nested(depth);
        let text = config.to_string();
        let upload = |query: &str, salt| {
            weir.try_call("PUT", &format!("{EXTENSION}{query}"), &[("X-Weir-Config", &text)], &version(salt))
                .unwrap()
        };
        let bind = |class| {
            weir.put(BINDINGS, &json!({ "topic": class, "filters": [{ "class": class, "config": config }] }))
        };
        for response in [
            weir.put(&format!("{EXTENSION}/config"), &config),
            upload("", 1),
            upload("", 2),
            upload("?shadow=true", 3),
            bind(CLASS),
            bind("demo.Missing"),
        ] {
            assert_eq!(response.status < 300, is_accepted, "{response}");
            assert!(is_accepted || response.reason().contains("deeper than 120 levels"), "{response}");
        }
        let (code, remark) =
            upload_class(&mut member, "G", "p.F", format!("weir:class={CLASS} {text}").as_bytes());
        assert_eq!(
            (code == 0, remark.contains("deeper than 120 levels")),
            (is_accepted, !is_accepted),
            "{remark}"
        );
    }
    let weir = weir.kill().start();
    assert_eq!(weir.get(&format!("{EXTENSION}/config")), nested(120));
    assert_eq!(weir.get(BINDINGS).as_array().unwrap().len(), 2);
    check_command_line_reads_everything(&weir);

    // The first release stored up to 127 levels, in the configuration and in the record of each earlier version.
    let home = weir.kill();
    for directory in ["extensions/configs", "extensions/registrations"] {
        for file in fs::read_dir(home.data().join(directory)).unwrap().map(|file| file.unwrap().path()) {
            let stored = serde_json::from_slice::<Value>(&fs::read(&file).unwrap()).unwrap().to_string();
            fs::write(file, stored.replace(&nested(120).to_string(), &nested(127).to_string())).unwrap();
        }
    }
    let weir = home.start();
    assert_eq!(weir.get(&format!("{EXTENSION}/config")), nested(127));
    check_command_line_reads_everything(&weir);
    assert!(weir.command(&["extension", "rollback", CLASS]).status.success());
    check_command_line_reads_everything(&weir.kill().start());
}

#[test]
fn config_file_with_excessive_nesting_is_rejected() {
    let key = |depth| vec!["a"; depth].join(".");
    let toml = format!("[extensions.\"{CLASS}\".config.{}]\n{} = 1\n", key(60), key(61));
    let failure = Home::new().config(&toml).try_start().err().expect("weir should fail to start");
    assert!(failure.log.contains("deeper than 120 levels"), "{}", failure.log);
}

#[test]
fn unsupported_request_is_rejected_without_changes() {
    let weir = Home::new().start();
    let _ = weir.register(CLASS, &version(0)).ok();
    let _ = weir.register(CLASS, &version(1)).ok();
    let _ = weir.call("PUT", &format!("{EXTENSION}?shadow=true"), &version(2)).ok();
    let _ = weir.put(&format!("{EXTENSION}/config"), &json!({ "a": 1 })).ok();
    let _ = weir.call("PUT", "/admin/v2/persistent/public/default/t", b"").ok();
    let _ = weir.put(BINDINGS, &json!({ "topic": "t", "filters": [CLASS] })).ok();
    assert_eq!(upload_class(&mut Remoting::connect(weir.rocketmq.unwrap()), "G", CLASS, b"sql92:a = 1").0, 0);
    let state = || {
        let extensions = weir.get("/weir/v1/extensions");
        let fields = |e: &Value| json!([e["sha256"], e["config"], e["candidate"]["sha256"]]);
        (extensions.as_array().unwrap().iter().map(fields).collect::<Vec<_>>(), weir.get(BINDINGS))
    };
    let before = state();

    let long = "x".repeat(70_000);
    let binding = |mut scope: Value| {
        scope["filters"] = json!([CLASS]);
        scope.to_string()
    };
    let class_path = |rest: &str| format!("{EXTENSION}{rest}");
    let entry_filters = "/admin/v2/persistent/public/default/t/entryFilters";
    let (bindings, none) = (BINDINGS.to_owned(), String::new());
    for (method, path, body, cause) in [
        ("PUT", bindings.clone(), binding(json!({ "group": format!("T@{long}") })), "the limit is 255"),
        ("PUT", bindings.clone(), binding(json!({ "group": format!("{long}@G") })), "the limit is 127"),
        ("PUT", bindings.clone(), binding(json!({ "group": "T@my group" })), "contains ' '"),
        ("PUT", bindings.clone(), binding(json!({ "topic": long })), "longer than"),
        ("PUT", bindings.clone(), binding(json!({ "pattern": long })), "70000 bytes"),
        ("PUT", bindings.clone(), binding(json!({ "topic": "t", "subscription": long })), "70000"),
        (
            "PUT",
            bindings,
            json!({ "topic": "t", "filters": [long] }).to_string(),
            "a class name must have 1 to 255",
        ),
        ("DELETE", format!("{BINDINGS}?topic=t"), r#"{"subscription": "s"}"#.to_owned(), "body"),
        ("PUT", class_path("?shadow=true&force=true"), none.clone(), "force"),
        ("DELETE", class_path("?shadow=true&scope=T@G"), none.clone(), "shadow"),
        ("DELETE", class_path("?force=true"), r#"{"shadow": true}"#.to_owned(), "body"),
        ("PUT", format!("{BINDINGS}?subscription=s"), binding(json!({ "topic": "u" })), "subscription"),
        ("GET", format!("{BINDINGS}?topic=u"), none.clone(), "topic"),
        ("GET", "/weir/v1/extensions?scope=T@G".to_owned(), none.clone(), "scope"),
        ("GET", class_path("/config?shadow=true"), none.clone(), "shadow"),
        ("PUT", class_path("/config?shadow=true"), "{}".to_owned(), "shadow"),
        ("DELETE", class_path("/config?scope=T@G"), none.clone(), "scope"),
        ("GET", class_path("/diff?topic=t"), none.clone(), "topic"),
        (
            "POST",
            format!("{entry_filters}?subscription=s"),
            json!({ "entryFilterNames": CLASS }).to_string(),
            "subscription",
        ),
        ("POST", class_path("/rollback"), r#"{"version": "1"}"#.to_owned(), "body"),
        ("POST", class_path("/promote"), r#"{"force": true}"#.to_owned(), "body"),
        (
            "POST",
            entry_filters.to_owned(),
            json!({ "entryFilterNames": CLASS, "subscription": "s" }).to_string(),
            "subscription",
        ),
        ("DELETE", format!("{entry_filters}?subscription=s"), none, "subscription"),
    ] {
        let response = weir.call(method, &path, body.as_bytes());
        assert!(response.status == 400 && response.reason().contains(cause), "{method} {path}: {response}");
    }
    let replay =
        weir.try_call("POST", &class_path("/replay?topic=t"), &[("X-Weir-Config", "{}")], b"").unwrap();
    assert!(replay.status == 400 && replay.reason().contains("X-Weir-Config"), "{replay}");
    assert_eq!(state(), before);
}

#[test]
fn group_uploads_share_one_metric_series() {
    let weir = Home::new().start();
    let mut member = Remoting::connect(weir.rocketmq.unwrap());
    assert_eq!(member.request(310, &send_header("T", "a", "0"), b"0").code, 0);
    let installed = wat::parse_str(artifacts::constant_filter_wat("demo.Installed", 0)).unwrap();
    let _ = weir.register("demo.Installed", &installed).ok();
    for (group, class, verdict) in [
        ("a", "demo.A", 0),
        ("b", "demo.A", 0),
        ("c", "demo.C", 1),
        ("a", "demo.D", 0),
        ("e", "demo.Installed", 0),
    ] {
        assert_eq!(
            upload_class(
                &mut member,
                group,
                class,
                artifacts::constant_filter_wat(class, verdict).as_bytes()
            )
            .0,
            0
        );
        assert_eq!(member.request(11, &pull(group), b"").number("nextBeginOffset"), 1);
    }
    let metrics = String::from_utf8(weir.call("GET", "/metrics", b"").body).unwrap();
    let mut counted: Vec<&str> =
        metrics.lines().filter_map(|line| line.strip_prefix("weir_extension_messages_total")).collect();
    counted.retain(|series| !series.ends_with(" 0"));
    counted.sort_unstable();
    assert_eq!(
        counted,
        [
            r#"{class="demo.Installed",version="1",outcome="accepted"} 1"#,
            r#"{class="weir.GroupUploads",version="all",outcome="accepted"} 3"#,
            r#"{class="weir.GroupUploads",version="all",outcome="rejected"} 1"#,
        ]
    );
}

/// Suspends weir during a call for longer than the hang threshold.
#[test]
fn suspended_time_does_not_count_against_component() {
    let component = artifacts::read("misbehaving", Form::Component);
    let weir = Home::new().with_short_deadline().set("rocketmq.delay-levels=1h").start();
    let _ = weir.register("demo.Misbehaving", &component).ok();
    let mut member = Remoting::connect(weir.rocketmq.unwrap());
    assert_eq!(upload_class(&mut member, "G", "p.F", b"weir:class=demo.Misbehaving").0, 0);
    let actions = ["log"].into_iter().chain(["accept"; 30]).chain(["loop"]);
    let batch: Vec<u8> =
        actions.flat_map(|action| record(action.as_bytes(), &format!("do\u{1}{action}\u{2}"))).collect();
    let mut fields = send_header("T", "a", "0");
    fields["m"] = json!("true");
    assert_eq!(member.request(320, &fields, &batch).code, 0);

    let pulled = member.send(11, &pull("G"), b"");
    let has_logged = |text: &str| weir.log().iter().any(|line| line.contains(text));
    wait::until("the call to begin", || has_logged("told to log").then_some(()).ok_or("not logged yet"));
    let pid = Pid::from_raw(weir.pid().try_into().unwrap()).unwrap();
    kill_process(pid, Signal::STOP).unwrap();
    let resume_at = Instant::now() + Duration::from_millis(10_500);
    wait::until("the hang threshold to pass", || {
        (Instant::now() >= resume_at).then_some(()).ok_or("not yet")
    });
    kill_process(pid, Signal::CONT).unwrap();

    assert_eq!(bodies(&member.wait_for_response(pulled)).len(), 31);
    let counts = weir.extension("demo.Misbehaving").unwrap()["counts"].clone();
    assert_eq!(
        counts["broken-calls"],
        json!({ "deadline": 3 }),
        "expected failures for the batch, and for the single message on a used and on a new instance"
    );
    assert!(!has_logged(" hangs"));
}

#[test]
fn crashing_library_is_not_loaded_again() {
    let home = Home::new().set("plugins.poll=100ms");
    let (runs, source, library) =
        ["runs", "crash.c", "crash.so"].map(|name| home.directory().join(name)).into();
    let text = format!(
        r#"#include <stdio.h>
           #include <stdlib.h>
           __attribute__((constructor)) static void crash(void) {{
               FILE *runs = fopen({runs:?}, "a"); fputc('x', runs); fclose(runs); abort();
           }}"#
    );
    fs::write(&source, text).unwrap();
    let built =
        std::process::Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status();
    assert!(built.unwrap().success());
    let library = fs::read(library).unwrap();
    let changed = [&library[..], b"\0"].concat();
    let weir = home.start();
    let rejections =
        || weir.log().iter().filter(|line| line.contains("the library crashed while loading")).count();
    for (name, bytes, expected) in
        [("a.so", &library, "x"), ("a.so", &library, "x"), ("b.so", &library, "x"), ("a.so", &changed, "xx")]
    {
        let before = rejections();
        weir.home().install_plugin(name, bytes);
        wait::until("the file to be rejected", || {
            (rejections() > before).then_some(()).ok_or("not rejected yet")
        });
        assert_eq!(fs::read_to_string(&runs).unwrap(), expected, "{name}");
    }
}

#[test]
fn overlong_url_is_rejected() {
    /// Maximum length of a URL, which hyper fixes.
    const MAX_URL_BYTES: usize = 65_534;
    let weir = Home::new().start();
    // The shorter one reaches weir, which refuses its long name.
    for (length, status) in [(MAX_URL_BYTES, 400), (MAX_URL_BYTES + 1, 414)] {
        let response = weir.call("GET", &format!("{:x<length$}", "/weir/v1/"), b"");
        assert_eq!(response.status, status, "{length}");
    }
}
