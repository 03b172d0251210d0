//! Checks real requests and responses against the OpenAPI document that weir serves.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};

use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::http::{self, HttpResponse};
use weir_tests::pulsar::{Connection, Fields, entry, kind};
use weir_tests::rocketmq::{Remoting, pull_header, send_header, with};
use weir_tests::stock::Client;
use weir_tests::wait;
use weir_tests::weir::Home;

use crate::admin::openapi::{CLASS, Checker};
use crate::driver::Driver;
use crate::issuer::Issuer;

const NAMESPACE: &str = "/admin/v2/namespaces/{tenant}/{namespace}";
const TOPIC: &str = "/admin/v2/persistent/{tenant}/{namespace}/{topic}";
const SCHEMAS: &str = "/admin/v2/schemas/{tenant}/{namespace}/{topic}";
const TRACE: &str = "/weir/v1/filter/trace";

impl Checker {
    /// `target` is a path template, and may end with optional query parameters.
    pub(crate) fn call(&mut self, method: &str, target: &str, body: &[u8]) -> HttpResponse {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let declared = &self.operation(method, path)["requestBody"];
        if body.is_empty() {
            assert_ne!(declared["required"], true, "{method} {path}");
        } else if declared["content"]["application/octet-stream"].is_null() {
            self.validate(
                &format!("{method} {path}"),
                &declared["content"]["application/json"]["schema"],
                body,
            );
        }
        let response = self.weir.call(method, &(self.url(method, path, "") + query), body);
        self.check(method, path, &response);
        response
    }

    /// Sends requests of the form `METHOD TARGET [BODY]`, which must succeed.
    pub(crate) fn run(&mut self, prefix: &str, requests: &[&str]) {
        for request in requests {
            let parts: Vec<&str> = request.splitn(3, ' ').chain(["", ""]).collect();
            let response = self.call(parts[0], &format!("{prefix}{}", parts[1]), parts[2].as_bytes());
            assert!(response.status < 300, "{prefix}: {request}: {response}");
        }
    }

    /// Calls each GET operation below a prefix, except for the endless trace.
    pub(crate) fn get_all(&mut self, prefix: &str) {
        for (method, path) in self.operations() {
            if method == "GET" && path.starts_with(prefix) && path != TRACE {
                self.call("GET", &path, b"");
            }
        }
    }

    /// Returns the successful responses that are due but were not seen: all of weir's own, and those of Pulsar's
    /// that have a body. Non-persistent topics share their operations with persistent ones.
    fn unseen(&self) -> Vec<String> {
        let mut due = Vec::new();
        for (method, path) in self.operations().iter().filter(|(_, path)| !path.contains("/non-persistent/"))
        {
            for (status, response) in self.operation(method, path)["responses"].as_object().unwrap() {
                if status.starts_with('2') && (path.starts_with("/weir/") || response["content"].is_object())
                {
                    due.push(format!("{method} {path} {status}"));
                }
            }
        }
        due.retain(|response| !self.seen.contains(response));
        due
    }
}

/// Leaves previous, rolled back and candidate versions, and a binding to a missing class.
pub(crate) fn install(api: &mut Checker, filter: &[u8]) {
    for (class, method, path) in
        [("a.Posted", "POST", "/weir/v1/extensions"), ("a.Put", "PUT", "/weir/v1/extensions/{class}")]
    {
        api.values.insert("class", class.to_owned());
        for salt in 0..3 {
            let _ = api.call(method, path, &artifacts::salted(&artifacts::accepting(class), salt)).ok();
        }
    }
    api.run("/weir/v1", &["POST /extensions/{class}/rollback"]);
    api.values.extend([("table", "plans".to_owned()), ("key", "1".to_owned())]);
    let puts = ["PUT /tables/{table}?key=id id,n\n1,a", "PUT /tables/{table}?max-age=3600 id,n\n1,b"];
    api.run("/weir/v1", &[&puts[..], &["POST /tables/{table}/rollback"]].concat());
    api.values.insert("class", CLASS.to_owned());
    let _ = api.call("PUT", "/weir/v1/extensions/{class}", filter).ok();
    let _ = api.call("PUT", "/weir/v1/extensions/{class}?shadow=true", &artifacts::accepting(CLASS)).ok();
    api.run(
        "/weir/v1",
        &["PUT /extensions/{class}/config {}", r#"PUT /bindings {"group":"T@Idle","filters":["a.Absent"]}"#],
    );
}

/// Publishes a message for each outcome while tracing, and selects the one that is quarantined.
pub(crate) fn publish(api: &mut Checker, client: &mut Driver, topic: &str) {
    let cel = json!({ "class": "weir.Cel", "config": { "expression": "!('absent' in properties)" } });
    let binding = json!({ "topic": topic, "filters": [cel, CLASS], "on-failure": "withhold" });
    api.run("/weir/v1", &[&format!("POST /bindings/check {binding}"), &format!("PUT /bindings {binding}")]);
    client.subscribe(topic, "s", "");
    let mut trace = BufReader::new(http::send_head(api.weir.admin, "GET", TRACE, &[]).unwrap())
        .lines()
        .map(Result::unwrap);
    let status = trace.next().unwrap().split(' ').nth(1).unwrap().parse().unwrap();
    let content_type = trace.find_map(|line| Some(line.strip_prefix("content-type: ")?.to_owned())).unwrap();
    client.publish(topic, "", &["a\tkey=k\t.do=log", "\u{1}\t.do=reject", "c\t.do=error"]);
    let lines: Vec<_> = trace.filter(|line| line.starts_with('{')).take(3).collect();
    api.check(
        "GET",
        TRACE,
        &HttpResponse { status, content_type, location: None, body: lines.join("\n").into() },
    );

    let id = wait::until("a message is quarantined", || {
        let page = api.call("GET", "/weir/v1/quarantine", b"").json();
        page["messages"][0]["id"].as_str().map(str::to_owned).ok_or(page)
    });
    api.values.extend([("ledger", id.split(':').next().unwrap().to_owned()), ("message", id)]);
    api.run(
        "/weir/v1",
        &[
            &format!("POST /bindings/preview {binding}"),
            &format!(r#"POST /bindings/diff {{"bindings":[{binding}]}}"#),
            "POST /extensions/{class}/replay",
            "GET /message/why?again=true",
        ],
    );
}

fn set_policies(api: &mut Checker) {
    for scope in [NAMESPACE, TOPIC] {
        api.run(
            scope,
            &[
                r#"POST /permissions/{role} ["consume"]"#,
                r#"POST /retention {"retentionTimeInMinutes":60,"retentionSizeInMB":-1}"#,
                r#"POST /offloadPolicies {"managedLedgerOffloadThresholdInBytes":-1}"#,
                r#"POST /entryFilters {"entryFilterNames":"a.Put"}"#,
            ],
        );
    }
    api.run(
        NAMESPACE,
        &[
            "POST /deduplication true",
            "POST /messageTTL 3600",
            "PUT /offloadDeletionLagMs 1000",
            "PUT /offloadThresholdInSeconds -1",
            r#"PUT /schemaCompatibilityStrategy "FULL""#,
            r#"POST /permissions/subscription/{subscription} ["r"]"#,
        ],
    );
    api.run(TOPIC, &["POST /deduplicationEnabled true", "POST /messageTTL", r#"PUT /properties {"a":"b"}"#]);
    for path in ["schema", "compatibility", "version"] {
        api.run(SCHEMAS, &[&format!(r#"POST /{path} {{"type":"STRING"}}"#)]);
    }
}

pub(crate) fn with_quarantine(home: Home) -> Home {
    home.set("broker.quarantine-after=1")
}

#[test]
fn responses_of_the_embedded_broker_match() {
    let filter = artifacts::read("misbehaving", Form::Component);
    let home = with_quarantine(Home::new());
    home.install_plugin("broken.wasm", b"not a component");
    let api = &mut Checker::new(home.start());
    let mut client = Driver::start(Client::Python, &api.weir.service_url());
    api.get_all("/weir/");
    install(api, &filter);
    publish(api, &mut client, "t");
    let mut rocketmq = Remoting::connect(api.weir.rocketmq.unwrap());
    assert_eq!(rocketmq.request(310, &send_header("T", "a", "x"), b"x").code, 0);
    rocketmq.request(
        11,
        &with(pull_header("T", 0), &json!({ "sysFlag": 5, "subscription": "*", "commitOffset": 1 })),
        b"",
    );
    let non_persistent = TOPIC.replace("persistent", "non-persistent");
    api.run(&non_persistent, &["PUT"]);
    api.get_all("/");
    api.run(
        TOPIC,
        &[
            r#"PUT /backlogSize {"ledgerId":-1,"entryId":-1}"#,
            "POST /subscription/{subscription}/analyzeBacklog",
            "POST /trim",
        ],
    );
    api.run(
        "/weir/v1",
        &[
            "GET /rocketmq/topics?topic=T",
            "POST /quarantine/drop?all=true",
            "POST /quarantine/release?all=true",
            "POST /extensions/{class}/preview",
            "POST /extensions/{class}/promote?force=true",
            "DELETE /extensions/{class}/config",
            r#"POST /bindings {"topic":"t","filters":["a.Put"]}"#,
            r#"POST /bindings/check {"topic":"t","filters":[{"class":"weir.Cel","config":{"expression":"payload.a>1"}}]}"#,
            "GET /bindings/history?topic=t",
            "POST /bindings/rollback?topic=t",
            r#"POST /manifest/diff {"bindings":[{"topic":"t","filters":["a.Put"]}]}"#,
            r#"POST /manifest/apply {"bindings":[{"topic":"t","filters":["a.Put"]}]}"#,
            "DELETE /bindings?topic=t",
            "DELETE /tables/{table}",
            "DELETE /extensions/{class}",
        ],
    );
    let lister = json!({ "class": api.weir.get("/weir/v1/listing/lister")["class"] });
    api.run(
        "/weir/v1",
        &["POST /listing/diff null", &format!("PUT /listing/lister {lister}"), "DELETE /listing/lister"],
    );

    // With this name, a GET of the topic itself lists the partitioned topics.
    api.values.insert("topic", "partitioned".to_owned());
    api.run(&non_persistent, &["PUT /partitions 2"]);
    api.run(
        TOPIC,
        &[r#"PUT /partitions {"partitions":2}"#, r#"PUT /subscription/{subscription} "earliest""#],
    );
    set_policies(api);
    api.get_all("/admin/");
    api.run(
        "/weir/v1",
        &[
            "POST /subscriptions/assign",
            "POST /subscriptions/pause?topic=t&subscription=s",
            "POST /subscriptions/resume?topic=t&subscription=s",
            "POST /subscriptions/recover",
            "POST /subscriptions/rewind",
            "DELETE /subscriptions",
        ],
    );
    api.run(SCHEMAS, &["DELETE /schema"]);
    api.seen.append(&mut sign_in());
    api.seen.append(&mut with_an_object_store());
    api.seen.append(&mut after_a_crash());
    let mut unseen = api.unseen();
    unseen.sort();
    assert_eq!(unseen, GATEWAY_ONLY, "only the gateway's test covers these");
}

/// Checks the routes for a native library that has crashed, and returns the responses seen.
fn after_a_crash() -> BTreeSet<String> {
    let home = Home::new();
    home.install_plugin("f.so", &artifacts::read("misbehaving", Form::Native));
    let weir = home.start();
    let _ = weir.put("/weir/v1/bindings", &json!({ "topic": "t", "filters": [CLASS] })).ok();
    let mut connection = Connection::open(weir.pulsar);
    let _ = connection.producer("persistent://public/default/t", 1, 1);
    let _ = connection.publish(1, 0, &entry("p", 0, &[("do", "recurse")], b""));
    let _ = connection.subscribe("persistent://public/default/t", "s", 1, 2);
    connection.send(kind::FLOW, Fields::new().int(1, 1).int(2, 1));
    let mut api = Checker::new(weir.wait_for_crash().start());
    api.run("/weir/v1/extensions/{class}", &["GET", "POST /activate"]);
    api.seen
}

/// Checks the route that needs an object store, and returns the responses seen.
fn with_an_object_store() -> BTreeSet<String> {
    let home = Home::new();
    let objects = format!("offload.to={}", home.directory().join("objects").display());
    let mut api = Checker::new(home.set(&objects).start());
    api.run("/weir/v1", &["POST /objects/claim"]);
    api.seen
}

/// Checks the routes that need an issuer, and returns the responses seen.
fn sign_in() -> BTreeSet<String> {
    let issuer = Issuer::start();
    let token =
        issuer.rotate("key")(&json!({ "iss": issuer.url, "sub": "user", "aud": "weir", "exp": u32::MAX }));
    let home =
        Home::new().set(&format!("auth.oidc-issuers=['{}']", issuer.url)).set("auth.audiences=['weir']");
    let mut api = Checker::new(home.set("auth.console-client-id=console").acting_with(&token).start());
    issuer.state.lock().granted = token;
    api.run(
        "/weir/v1/sign-in",
        &["GET", r#"POST  {"code":"c","code-verifier":"v","redirect-uri":"http://localhost/"}"#],
    );
    api.seen
}

pub(crate) const GATEWAY_ONLY: [&str; 3] =
    ["DELETE /weir/v1/gateway/instances 204", "GET /weir/v1/gateway 200", "POST /weir/v1/gateway/init 200"];
