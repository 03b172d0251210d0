//! All admin API errors have one format: JSON with a `reason`, and a code for programs.

use serde_json::{Value, json};
use weir_tests::weir::Home;

const TOPICS: &str = "/admin/v2/persistent/public/default";

#[test]
fn every_error_is_json_with_a_reason() {
    let weir = Home::new().set("limits.admin-body=2KiB").start();
    let long = vec![b' '; 3 << 10];
    let topic = format!("{TOPICS}/t");
    let partitions = format!("{topic}/partitions");
    let properties = format!("{topic}/properties");
    let cases: [(&str, &str, &[u8], u16); 25] = [
        ("GET", "/console/nothing.js", b"", 404),
        ("GET", "/weir/v1/nothing", b"", 404),
        ("GET", "/admin/v2/nothing/here/at/all/you/see", b"", 404),
        ("GET", "/weir/v1/extensions/demo.None", b"", 404),
        ("GET", "/weir/v1/extensions/demo%20None", b"", 400),
        ("GET", "/weir/v1/extensions/%ff", b"", 400),
        ("GET", "/admin/v2/tenants/%ff", b"", 400),
        ("GET", "/admin/v2/clusters/%ff", b"", 400),
        ("GET", "/lookup/v2/topic/persistent/public/default/%ff", b"", 400),
        ("PUT", &format!("{topic}/subscription/%ff"), b"", 400),
        ("GET", &format!("{TOPICS}?properties=%ff%ff"), b"", 400),
        ("GET", &format!("{topic}/stats"), b"", 404),
        ("DELETE", &format!("{topic}?force=maybe"), b"", 400),
        ("DELETE", &properties, b"", 400),
        ("PATCH", "/weir/v1/bindings", b"", 405),
        ("PATCH", "/metrics", b"", 405),
        ("POST", "/admin/v2/tenants", b"", 405),
        ("DELETE", "/weir/v1/extensions", b"", 405),
        ("PUT", "/weir/v1/bindings", b"{", 400),
        ("PUT", "/weir/v1/bindings", &long, 413),
        ("PUT", "/weir/v1/extensions/demo.None/config", &long, 413),
        ("PUT", &topic, &long, 413),
        ("PUT", &partitions, &long, 413),
        ("PUT", &properties, &long, 413),
        ("PUT", "/weir/v1/extensions/demo.None", b"<html>", 415),
    ];
    for (method, path, body, status) in cases {
        let response = weir.call(method, path, body);
        assert_eq!(response.status, status, "{method} {path}: {response}");
        assert!(!response.reason().is_empty(), "{method} {path} gives no reason: {response}");
        // Pulsar's Go client fails to parse a body whose `code` is no number.
        assert_eq!(
            response.json()["code"].is_string(),
            path.starts_with("/weir/"),
            "{method} {path}: {response}"
        );
        if status == 413 {
            assert!(response.reason().contains("2KiB (limits.admin-body)"), "{response}");
        }
    }
    for (method, path, reason) in [
        (
            "GET",
            format!("{TOPICS}?propertes=env%3Dprod"),
            "unknown query parameter \"propertes\"; did you mean properties?",
        ),
        ("DELETE", "/weir/v1/extensions/demo.None?shadw=true".to_owned(), "did you mean shadow?"),
        ("GET", "/weir/v1/extensions?classes=demo".to_owned(), "unknown query parameter \"classes\""),
        (
            "GET",
            format!("{TOPICS}?properties=%FF%3D1"),
            "\"properties=%FF%3D1\" is not valid percent-encoded UTF-8",
        ),
        ("GET", format!("{TOPICS}?properties=a%3"), "\"properties=a%3\" is not valid percent-encoded UTF-8"),
        ("GET", "/weir/v1/extensions/demo.None/logs?force=true".to_owned(), "unknown field `force`"),
    ] {
        let response = weir.call(method, &path, b"");
        assert_eq!(response.status, 400, "{method} {path}: {response}");
        assert!(response.reason().contains(reason), "{response}");
    }
    // Parameters that Pulsar clients send, now or in the future, are not errors.
    let pulsar_query = format!("{TOPICS}?authoritative=false&includeSystemTopic=true&one-day=1");
    assert_eq!(weir.call("GET", &pulsar_query, b"").status, 200);
    let headers = [("X-Weir-Config", "{minutes}")];
    let response = weir.try_call("PUT", "/weir/v1/extensions/demo.None", &headers, b"").unwrap();
    assert_eq!(response.status, 400, "{response}");
    assert!(response.reason().starts_with("the X-Weir-Config header is not"), "{response}");
}

#[test]
fn commands_report_a_code_and_choose_their_hint_by_it() {
    let weir = Home::new().start();
    let write = |name: &str, text: &str| {
        let path = weir.home().directory().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let (rows, no_rows) = (write("rows.csv", "id\na\n"), write("none.csv", "id\n"));
    let directory = weir.home().directory().display().to_string();
    let unused = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let image = format!("oci://{unused}/filter@sha256:{:064}", 0);
    write("pulled/manifest.toml", &format!("[[extensions]]\nclass = 'demo.A'\nartifact = '{image}'\n"));
    let samples = write("samples.jsonl", "{}");
    for line in ["topic create t".to_owned(), format!("table put out {rows} --key id")] {
        assert!(weir.command(&Vec::from_iter(line.split(' '))).status.success(), "{line}");
    }
    for (line, code, hint) in [
        ("extension show demo.None", "missing-class", "weir extension list"),
        ("table show none", "missing-table", "weir table list"),
        (&format!("table put out {no_rows}"), "needs-force", ""),
        (&format!("table put other {rows} --key none --dry-run"), "invalid", ""),
        ("filter unbind --topic t", "not-found", "weir filter list"),
        ("filter bind --topic t --cel 1+", "invalid", ""),
        ("filter bind --topic t --cel table('none')[key].a=='b'", "missing-table", ""),
        ("listing use demo.None", "missing-class", ""),
        (&format!("extension register {rows}"), "invalid", ""),
        ("consume t -s s -n 1 --timeout 1ms", "timed-out", ""),
        // The command line finds these itself.
        ("filter bind --topic t weir.Sql92 --config {expression:1}", "invalid", ""),
        (&format!("extension register {directory}"), "invalid", ""),
        (&format!("table put out {directory}"), "invalid", ""),
        (&format!("produce t --json --file {rows}"), "invalid", ""),
        (&format!("try --cel true --input {rows}"), "invalid", ""),
        (&format!("try --cel table('none')[key].a=='b' --input {samples}"), "missing-table", ""),
        (&format!("try {directory}/none.wasm --input {samples}"), "not-found", ""),
        ("try --cel true --topic t", "missing-message", ""),
        (&format!("--token-file {directory}/none table list"), "not-found", ""),
        (&format!("--tls-ca-file {rows} table list"), "invalid", ""),
        (&format!("token create-key --secret-key {rows}"), "conflict", ""),
        (&format!("object inspect {rows}"), "invalid", ""),
        ("topic set t --remove none", "not-found", ""),
        ("--service-url t consume t -s s", "invalid", ""),
        ("extension register oci://", "invalid", ""),
        (&format!("extension register {image}"), "unavailable", ""),
        (&format!("apply {directory}/pulled"), "unavailable", ""),
        // These use Pulsar's routes, whose code is in a header.
        ("topic create none/such/t", "missing-namespace", "public/default exists"),
        ("topic stats none", "not-found", "weir topic list"),
        ("topic create t", "conflict", ""),
        ("topic frobnicate", "invalid", ""),
        // An error of the binary protocol keeps Pulsar's name.
        ("consume none/such/t -s s", "TopicNotFound", "public/default exists"),
    ] {
        let output = weir.command(&Vec::from_iter(["-o", "json"].into_iter().chain(line.split(' '))));
        let error: Value =
            serde_json::from_slice(&output.stderr).unwrap_or_else(|_| panic!("{line}: {output:?}"));
        assert_eq!(error["code"], code, "{line}: {error}");
        let given = error["hint"].as_str().unwrap_or_default();
        assert!(given.contains(hint) && given.is_empty() == hint.is_empty(), "{line}: {error}");
    }

    let manifest = json!({ "bindings": [{ "topic": "t", "filters": ["weir.Cel"] }, { "filters": [] }] });
    let refusal = weir.call("POST", "/weir/v1/manifest/diff", manifest.to_string().as_bytes()).json();
    assert_eq!(
        (&refusal["code"], &refusal["problems"][0]["item"]),
        (&json!("invalid"), &json!("bindings[1]")),
        "{refusal}"
    );
}
