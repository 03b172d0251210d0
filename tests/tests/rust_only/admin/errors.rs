//! All admin API errors have one format: JSON with a `reason`.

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
