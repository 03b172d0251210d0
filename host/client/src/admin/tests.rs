use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::join;
use tokio::net::TcpListener;

use super::model::{Binding, Filter};
use super::routes::{
    GetExtension, GetLog, ListAuditRecords, ListBindings, ListExtensions, RegisterExtension, RemoveBinding,
    RemoveExtension, SetBinding,
};
use super::*;
use crate::testing::with_timeout;

/// A mock server that accepts one request and sends a canned response.
struct MockServer {
    listener: TcpListener,
}

impl MockServer {
    async fn start() -> (Self, Admin) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        (Self { listener }, Admin::new(&url, Some("secret".into())).unwrap())
    }

    /// Serves one request and returns its request line, its headers in lower case, and its body.
    async fn response(self, status: &str, body: &str) -> (String, String, String) {
        let (mut stream, _) = with_timeout(self.listener.accept()).await.unwrap();
        let mut request = Vec::new();
        let (head, length) = loop {
            assert!(with_timeout(stream.read_buf(&mut request)).await.unwrap() > 0);
            let text = String::from_utf8_lossy(&request).to_string();
            let Some((head, _)) = text.split_once("\r\n\r\n") else { continue };
            let head = head.to_owned();
            let length = head
                .to_lowercase()
                .split("content-length: ")
                .nth(1)
                .map_or(0, |rest| rest.lines().next().unwrap().parse::<usize>().unwrap());
            break (head, length);
        };
        while request.len() < head.len() + 4 + length {
            assert!(with_timeout(stream.read_buf(&mut request)).await.unwrap() > 0);
        }
        let response = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes()).await.unwrap();
        let sent = String::from_utf8_lossy(&request[head.len() + 4..]).to_string();
        let (line, headers) = head.split_once("\r\n").unwrap();
        (line.to_owned(), headers.to_lowercase(), sent)
    }
}

async fn register(
    admin: &Admin,
    config: Option<&Value>,
    force: bool,
) -> Result<model::Registered, AdminError> {
    let upload = Upload { component: "wasm".into(), signature: None, config: config.cloned() };
    admin.register(RegisterExtension { class: "demo.Late".into(), force, ..Default::default() }, upload).await
}

#[tokio::test]
async fn register_sends_the_component_and_the_token() {
    let (server, admin) = MockServer::start().await;
    let response =
        r#"{"class":"demo.Late","crc32":"00000007","sha256":"ab","unchanged":false,"replaced":true}"#;
    let (registered, (line, headers, body)) =
        join!(register(&admin, None, false), server.response("200 OK", response));
    let registered = registered.unwrap();
    assert_eq!((registered.crc32.as_str(), registered.replaced), ("00000007", true));
    assert_eq!(line, "PUT /weir/v1/extensions/demo.Late HTTP/1.1");
    assert!(headers.contains("authorization: bearer secret"), "{headers}");
    assert!(headers.contains("user-agent: weir/"), "{headers}");
    assert_eq!(body, "wasm");
}

#[tokio::test]
async fn token_file_may_be_saved_by_powershell() {
    let file = std::env::temp_dir().join(format!("weir-client-token-{}", std::process::id()));
    let bytes = Vec::from_iter("\u{feff}secret\r\n".encode_utf16().flat_map(u16::to_le_bytes));
    std::fs::write(&file, bytes).unwrap();
    let token = Security::default().token_file(&file).token.unwrap().get().await;
    std::fs::remove_file(file).unwrap();
    assert_eq!(token.unwrap(), "secret");
}

#[tokio::test]
async fn short_configuration_is_sent_in_a_header() {
    let (server, admin) = MockServer::start().await;
    let config = serde_json::json!({ "city": "Köln 🚀", "minutes": 5 });
    let (_, (line, headers, body)) =
        join!(register(&admin, Some(&config), true), server.response("200 OK", "{}"));
    let header = headers
        .lines()
        .find_map(|line| line.strip_prefix("x-weir-config: "))
        .expect("the header should be present");
    assert!(header.is_ascii(), "{header}");
    assert_eq!(line, "PUT /weir/v1/extensions/demo.Late?force=true HTTP/1.1");
    // The harness shows headers in lower case.
    let sent: Value = serde_json::from_str(header).unwrap();
    assert_eq!(sent, serde_json::json!({ "city": "köln 🚀", "minutes": 5 }));
    assert_eq!(body, "wasm");
}

#[tokio::test]
async fn long_configuration_precedes_the_component_in_the_body() {
    let (server, admin) = MockServer::start().await;
    let config = serde_json::json!({ "cities": vec!["Köln"; 1000] });
    let (_, (_, headers, body)) =
        join!(register(&admin, Some(&config), false), server.response("200 OK", "{}"));
    assert!(!headers.contains("x-weir-config: "), "{headers}");
    let length = headers.lines().find_map(|line| line.strip_prefix("x-weir-config-bytes: "));
    let length: usize = length.expect("the length header should be present").parse().unwrap();
    let (first, rest) = body.split_at(length);
    assert_eq!((serde_json::from_str::<Value>(first).unwrap(), rest), (config, "wasm"));
}

#[tokio::test]
async fn error_response_reports_the_servers_reason() {
    let (server, admin) = MockServer::start().await;
    let response = r#"{"reason":"class demo.Late is bound"}"#;
    let (removed, (line, ..)) = join!(
        admin.call(RemoveExtension { class: "demo.Late".into(), force: true, ..Default::default() }),
        server.response("409 Conflict", response)
    );
    let error = removed.unwrap_err();
    assert_eq!(error.to_string(), "class demo.Late is bound (DELETE /weir/v1/extensions/demo.Late: 409)");
    assert_eq!(error.status(), Some(StatusCode::CONFLICT));
    assert_eq!(line, "DELETE /weir/v1/extensions/demo.Late?force=true HTTP/1.1");
}

#[tokio::test]
async fn error_response_without_a_reason_falls_back_to_the_body() {
    for (body, reason) in [
        ("", "Not Found"),
        ("no such page", "no such page"),
        (r#"{"x":1}"#, r#"{"x":1}"#),
        ("<html><body>…</body></html>", "404 Not Found, with an HTML page instead of an error message"),
    ] {
        let (server, admin) = MockServer::start().await;
        let (response, _) = join!(admin.call(ListExtensions {}), server.response("404 Not Found", body));
        let error = response.unwrap_err().to_string();
        assert_eq!(error, format!("{reason} (GET /weir/v1/extensions: 404)"));
    }
}

#[tokio::test]
async fn names_are_encoded_once_and_listing_properties_twice() {
    let (server, admin) = MockServer::start().await;
    let properties = [("env".to_owned(), "a,b".to_owned())];
    let (topics, (line, ..)) = join!(
        admin.topics("public/default", &properties),
        server.response("200 OK", r#"["persistent://public/default/x"]"#)
    );
    assert_eq!(topics.unwrap(), ["persistent://public/default/x"]);
    assert_eq!(line, "GET /admin/v2/persistent/public/default?properties=env%3Da%252Cb HTTP/1.1");

    let (server, admin) = MockServer::start().await;
    let (properties, (line, ..)) =
        join!(admin.properties("persistent://public/default/a/b c+d"), server.response("204 No Content", ""));
    assert!(properties.unwrap().is_empty());
    assert_eq!(line, "GET /admin/v2/persistent/public/default/a%2Fb%20c%2Bd/properties HTTP/1.1");
}

#[tokio::test]
async fn partitioned_topic_with_properties_uses_its_own_content_type() {
    let (server, admin) = MockServer::start().await;
    let properties = [("env".to_owned(), "prod".to_owned())].into();
    let (created, (line, headers, body)) =
        join!(admin.create_topic("t/n/x", Some(3), &properties), server.response("204 No Content", ""));
    created.unwrap();
    assert_eq!(line, "PUT /admin/v2/persistent/t/n/x/partitions HTTP/1.1");
    assert!(headers.contains("content-type: application/vnd.partitioned-topic-metadata+json"), "{headers}");
    assert_eq!(body, r#"{"partitions":3,"deleted":false,"properties":{"env":"prod"}}"#);
}

#[tokio::test]
async fn bindings_round_trip() {
    let (server, admin) = MockServer::start().await;
    let binding = Binding {
        topic: Some("persistent://public/default/flights".into()),
        subscription: Some("late".into()),
        filters: vec![
            Filter::Class("demo.Late".into()),
            Filter::Configured { class: "x.Y".into(), config: Some(serde_json::json!({"minutes": 5})) },
        ],
        on_failure: Some("withhold".into()),
        ..Binding::default()
    };
    let (put, (line, _, body)) = join!(
        admin.call_with(SetBinding::default(), &binding),
        server.response("200 OK", r#"{"outcome":"created"}"#)
    );
    assert_eq!(put.unwrap().outcome, "created");
    assert_eq!(line, "POST /weir/v1/bindings HTTP/1.1");
    assert_eq!(
        body,
        r#"{"topic":"persistent://public/default/flights","subscription":"late","#.to_owned()
            + r#""filters":["demo.Late",{"class":"x.Y","config":{"minutes":5}}],"on-failure":"withhold"}"#
    );

    let (server, admin) = MockServer::start().await;
    let response = format!("[{body}]");
    let (list, _) = join!(admin.call(ListBindings {}), server.response("200 OK", &response));
    assert_eq!(list.unwrap(), std::slice::from_ref(&binding));

    let (server, admin) = MockServer::start().await;
    let (removed, (line, ..)) = join!(
        admin.call(RemoveBinding { binding: binding.id(), ..Default::default() }),
        server.response("204 No Content", "")
    );
    removed.unwrap();
    assert_eq!(
        line,
        "DELETE /weir/v1/bindings?subscription=late&topic=persistent%3A%2F%2Fpublic%2Fdefault%2Fflights HTTP/1.1"
    );

    let (server, admin) = MockServer::start().await;
    let required = Binding { required: Some("pii".into()), ..binding };
    let (_, (line, ..)) = join!(
        admin.call(RemoveBinding { binding: required.id(), ..Default::default() }),
        server.response("204 No Content", "")
    );
    assert_eq!(line, "DELETE /weir/v1/bindings?required=pii HTTP/1.1");
}

#[tokio::test]
async fn audit_sends_only_the_options_that_are_set() {
    let (server, admin) = MockServer::start().await;
    let route = ListAuditRecords { since: Some(2000), role: Some("a&b".into()), ..Default::default() };
    let (records, (line, ..)) =
        join!(admin.call(route), server.response("200 OK", r#"[{"action":"grant.revoke"}]"#));
    assert_eq!(line, "GET /weir/v1/audit?role=a%26b&since=2000 HTTP/1.1");
    assert_eq!(records.unwrap()[0].action, "grant.revoke");
}

#[tokio::test]
async fn unknown_extension_fields_are_preserved() {
    let (server, admin) = MockServer::start().await;
    let response = r#"{"class":"demo.Late","kinds":["filter"],"form":"component","counts":{"calls":3}}"#;
    let (extension, _) = join!(
        admin.call(GetExtension { class: "demo.Late".into(), scope: None }),
        server.response("200 OK", response)
    );
    let extension = extension.unwrap();
    assert_eq!(
        (extension.form.as_str(), &extension.other["counts"]["calls"]),
        ("component", &Value::from(3))
    );
}

#[tokio::test]
async fn unreachable_server_is_a_transport_error() {
    let (server, admin) = MockServer::start().await;
    drop(server);
    let error = admin.tenants().await.unwrap_err();
    assert!(matches!(error, AdminError::Transport { .. }), "{error}");
    assert!(error.to_string().starts_with("GET /admin/v2/tenants: "), "{error}");
}

#[test]
fn admin_urls_are_validated() {
    for url in ["", "nonsense", "localhost:", ":8080", "ftp://localhost:8443", "data:x", "localhost:99999"] {
        let error = Admin::new(url, None).unwrap_err().to_string();
        assert!(error.contains("expected http://host:port"), "{url}: {error}");
    }
    let error = Admin::new("pulsar://localhost:6650", None).unwrap_err().to_string();
    assert!(error.contains("this is a Pulsar service URL"), "{error}");
    for url in
        ["http://localhost:8080/", "http://localhost", "localhost:8080", "127.0.0.1:8080/", "[::1]:8080"]
    {
        let admin = Admin::new(url, None).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(admin.base.scheme(), "http", "{url}");
    }
}

#[tokio::test]
async fn stream_skips_blank_lines_and_detects_truncation() {
    let (server, admin) = MockServer::start().await;
    let route = GetLog { class: "demo.Late".into(), lines: Some(5), follow: true, shadow: false };
    let body = "{\"number\":1,\"text\":\"a\"}\n    \n{\"number\":2}\n{\"numb";
    let (lines, (line, ..)) = join!(admin.stream(route.clone()), server.response("200 OK", body));
    assert_eq!(line, "GET /weir/v1/extensions/demo.Late/logs?follow=true&lines=5 HTTP/1.1");
    let mut lines = lines.unwrap();
    let first = lines.next().await.unwrap().unwrap();
    assert_eq!((first.number, first.text.as_str()), (1, "a"));
    assert_eq!(lines.next().await.unwrap().map(|line| line.number), Some(2));
    let error = lines.next().await.unwrap_err().to_string();
    assert!(error.contains("the stream ended in the middle of a line"), "{error}");

    let (server, admin) = MockServer::start().await;
    let error_body = r#"{"reason":"16 others follow log lines"}"#;
    let (lines, _) =
        join!(admin.stream(route.clone()), server.response("503 Service Unavailable", error_body));
    let error = lines.err().unwrap();
    assert_eq!(error.status().map(|status| status.as_u16()), Some(503));
    assert!(error.to_string().contains("16 others"), "{error}");
}

#[tokio::test]
async fn silent_stream_reports_the_timeout_that_elapsed() {
    let (_silent_server, admin) = MockServer::start().await;
    let call = Call { timeout: Duration::from_secs(1), ..admin.request(Method::GET, &["stream"], &[]) };
    let lines = with_timeout(admin.lines::<Value>(call)).await;
    let error = lines.err().unwrap().to_string();
    assert!(error.ends_with("the server sent nothing for 1 s"), "{error}");
}

#[tokio::test]
async fn refusal_has_the_servers_code_or_that_of_its_status() {
    use model::ErrorCode::{MissingNamespace, NeedsForce, NotFound, Other};
    for (body, reason, expected) in [
        (r#"{"reason":"gone","code":"needs-force"}"#, "gone", NeedsForce),
        (r#"{"reason":"gone","code":"of-a-later-release"}"#, "gone", Other),
        (r#"{"reason":"Namespace does not exist"}"#, "Namespace does not exist", MissingNamespace),
        (r#"{"reason":"from a proxy","code":404}"#, "from a proxy", NotFound),
    ] {
        let (server, admin) = MockServer::start().await;
        let (result, _) = join!(admin.get(&["a"], &[]), server.response("404 Not Found", body));
        let error = result.unwrap_err();
        assert!(matches!(&error, AdminError::Refused { reason: found, .. } if found == reason), "{error:?}");
        assert_eq!(error.code(), Some(expected), "{body}");
    }
}
