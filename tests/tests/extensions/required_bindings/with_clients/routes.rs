//! A walk through the permission table, as `docs/reference/permissions.md` has it.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::net::TcpStream;
use std::sync::LazyLock;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::http::{self, HttpResponse};
use weir_tests::security::SUPERUSER;
use weir_tests::weir::Home;
use weir_tests::workspace;

use super::shop::{ANALYST, Shop, TENANT_ADMIN, VIEWER, token};
use super::{MARKER, MASK};

const TRACE: &str = "/weir/v1/filter/trace";

/// The marker, and its three alignments in base64.
const SPELLINGS: [&str; 4] = [MARKER, "TUFSS0VS", "1BUktFU", "NQVJLRV"];

/// The parameters of all routes, including those that a gateway relays.
static OPENAPI: LazyLock<Value> = LazyLock::new(|| Home::new().start().get("/openapi.json"));

struct Route {
    method: String,
    path: String,
    rule: String,
}

fn routes() -> Vec<Route> {
    let page = std::fs::read_to_string(workspace().join("docs/reference/permissions.md")).unwrap();
    let (mut routes, mut prefix) = (Vec::new(), String::new());
    for line in page.lines() {
        if let Some(title) = line.strip_prefix("## ") {
            prefix = title.trim_matches('`').replace("[non-]", "");
        } else if let ["", path, methods, _, rule, ""] = Vec::from_iter(line.split('|').map(str::trim))[..]
            && path.starts_with('`')
        {
            let path = format!("{prefix}{}", path.trim_matches('`'))
                .replace("//", "/")
                .trim_end_matches('/')
                .to_owned();
            routes.extend(methods.split(", ").map(|method| Route {
                method: method.into(),
                path: path.clone(),
                rule: rule.into(),
            }));
        }
    }
    assert!(routes.len() > 150, "the table has only {} routes", routes.len());
    routes
}

impl Route {
    fn only_reads(&self) -> bool {
        self.method == "GET" || !self.rule.is_empty()
    }
}

fn has_marker(bytes: &[u8]) -> bool {
    SPELLINGS.iter().any(|it| String::from_utf8_lossy(bytes).contains(it))
}

/// Checks the whole trace of an instance that has exited.
pub(super) fn check_trace(mut trace: TcpStream) {
    let mut traced = Vec::new();
    trace.read_to_end(&mut traced).unwrap();
    assert!(String::from_utf8_lossy(&traced).contains("hides the reason") && !has_marker(&traced));
}

pub(super) struct Walk<'a> {
    shop: &'a Shop,
    /// The values of parameters, by name.
    values: Value,
    /// A tenant admin's trace, which ends only with the instance.
    trace: TcpStream,
}

impl<'a> Walk<'a> {
    pub(super) fn start(shop: &'a Shop, topic: &str, subscription: &str) -> Self {
        let authorization = format!("Bearer {}", token(TENANT_ADMIN));
        let path = format!("{TRACE}?topic={topic}");
        let trace =
            http::send_head(shop.weir.admin, "GET", &path, &[("Authorization", &authorization)]).unwrap();
        let values = json!({
            "tenant": shop.tenant, "namespace": "live", "domain": "persistent", "topic": topic, "class": MASK,
            "subscription": subscription, "role": ANALYST, "position": "earliest", "count": "1000",
        });
        Self { shop, values, trace }
    }

    /// Sends a request, with or without the parameters that make it do more.
    fn call(&self, role: &str, route: &Route, options: bool) -> HttpResponse {
        let value = |name: &str| self.values[name].as_str();
        let fill = |segment| match segment {
            "{topic}" => value("topic").unwrap().rsplit('/').next().unwrap(),
            _ => segment
                .strip_prefix('{')
                .map_or(segment, |name| value(name.trim_end_matches('}')).unwrap_or("1")),
        };
        let declared = &OPENAPI["paths"][&route.path][route.method.to_lowercase()]["parameters"];
        let query = declared.as_array().into_iter().flatten().filter(|it| it["in"] == "query").filter_map(
            |parameter| {
                let name = parameter["name"].as_str().unwrap();
                let chosen = match name {
                    "again" => options.then_some("true"),
                    "to" => options.then_some(value("topic").unwrap()),
                    "message" if route.path.ends_with("/messages") => value(name).filter(|_| options),
                    _ => value(name),
                };
                Some(format!("{name}={}", chosen?))
            },
        );
        let path = format!(
            "{}?{}",
            Vec::from_iter(route.path.split('/').map(fill)).join("/"),
            Vec::from_iter(query).join("&")
        );
        // This class quotes the messages that it fails on, and so does the expression.
        let filters = json!([{ "class": "weir.Cel", "config": { "expression": "int(payload.email) > 0" } }]);
        let sees = if role == SUPERUSER { "original" } else { "output" };
        let binding = json!({ "topic": value("topic"), "subscription": value("subscription"), "filters": filters, "sees": sees });
        let body = match route.path.rsplit('/').next().unwrap() {
            _ if route.method == "GET" || route.method == "DELETE" => Vec::new(),
            "replay" => artifacts::read("mask", Form::Component),
            "diff" | "apply" => json!({ "bindings": [binding] }).to_string().into_bytes(),
            "bindings" | "check" | "preview" => binding.to_string().into_bytes(),
            _ => Vec::new(),
        };
        self.shop.weir.call_as(&token(role), &route.method, path.trim_end_matches('?'), &body)
    }

    /// Calls each route that changes nothing. Those that show a superuser the marker must have a rule.
    pub(super) fn read_routes(&mut self, quarantined: &str) {
        let first = self
            .shop
            .weir
            .get(&format!("/weir/v1/messages?topic={}&count=1000", self.values["topic"].as_str().unwrap()));
        let mut parts = first["messages"][0]["id"].as_str().unwrap().split(':');
        (self.values["ledger"], self.values["entry"]) = (json!(parts.next()), json!(parts.next()));
        self.values["message"] = json!(quarantined);
        let mut revealing = BTreeSet::new();
        for route in routes().iter().filter(|it| it.only_reads() && it.path != TRACE) {
            for options in [false, true] {
                if has_marker(&self.call(SUPERUSER, route, options).body) {
                    assert!(
                        !route.rule.is_empty(),
                        "{} {} returns content, and has no rule",
                        route.method,
                        route.path
                    );
                    revealing.insert(route.path.rsplit('/').next().unwrap().to_owned());
                }
                for role in [ANALYST, TENANT_ADMIN, VIEWER] {
                    let response = self.call(role, route, options);
                    let request = format!("{role}: {} {}: {response}", route.method, route.path);
                    assert!(!has_marker(&response.body), "{request}");
                    match route.rule.as_str() {
                        "Refused" => assert_eq!(response.status, 403, "{request}"),
                        // Only superusers may use the routes of an installed class.
                        "Obeyed" if role == TENANT_ADMIN && !route.path.contains("{class}") => {
                            assert_eq!(response.status, 200, "{request}");
                        }
                        _ => {}
                    }
                }
            }
        }
        for end in ["messages", "message", "logs", "examinemessage", "{entry}", "{number}"] {
            assert!(revealing.contains(end), "the walk finds nothing at …/{end}, only at {revealing:?}");
        }
    }

    /// Returns the connection of the trace, for [`check_trace`].
    pub(super) fn into_trace(self) -> TcpStream {
        self.trace
    }

    /// Calls all other routes, which destroys the tenant's topics.
    pub(super) fn changing_routes(&self) {
        let mut routes = routes();
        routes.sort_by_key(|route| (route.method == "DELETE", std::cmp::Reverse(route.path.len())));
        for route in routes.iter().filter(|route| !route.only_reads()) {
            for role in [ANALYST, TENANT_ADMIN] {
                let response = self.call(role, route, true);
                assert!(!has_marker(&response.body), "{role}: {} {}: {response}", route.method, route.path);
            }
        }
    }
}
