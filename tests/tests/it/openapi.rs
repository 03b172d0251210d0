//! Every operation in the OpenAPI document is served.

use std::io::{BufRead as _, BufReader};

use weir_tests::http;
use weir_tests::weir::Home;

#[test]
fn documented_operations_are_served() {
    let weir = Home::new().start();
    let document = weir.get("/openapi.json");
    assert_eq!(document["openapi"], "3.1.0");
    let mut calls = 0;
    for (path, methods) in document["paths"].as_object().unwrap() {
        let path: String = path
            .split('/')
            .map(|part| if part.starts_with('{') { "7" } else { part })
            .collect::<Vec<_>>()
            .join("/");
        for method in methods.as_object().unwrap().keys() {
            // Read only the head, since some responses are streams. The placeholder names do not exist, and
            // no body is sent.
            let stream =
                http::send_head(weir.admin, &method.to_uppercase(), &path, &[("Content-Length", "0")]);
            let mut response = BufReader::new(stream.unwrap()).lines().map(Result::unwrap);
            let head: Vec<String> = response.by_ref().take_while(|line| !line.is_empty()).collect();
            let status = head[0].split(' ').nth(1).unwrap().to_owned();
            if status == "404" || status == "405" {
                let body = response.next().unwrap_or_default();
                let unsupported_messages = ["unknown path", "does not support"];
                assert!(
                    !unsupported_messages.iter().any(|message| body.contains(message)),
                    "{method} {path}: {body}"
                );
            }
            calls += 1;
        }
    }
    assert!(calls > 100, "{calls}");
    let missing = weir.call("POST", "/admin/v2/persistent/public/default/t/terminate", b"");
    assert_eq!(missing.status, 405);
    assert!(missing.reason().contains("/openapi.json"), "{missing}");
}
