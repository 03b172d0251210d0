//! Checks real requests and responses against the OpenAPI document that weir serves.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use weir_tests::http::{self, HttpResponse};
use weir_tests::security::Secrets;
use weir_tests::weir::{Home, Weir};

pub(crate) const CLASS: &str = "demo.Misbehaving";

/// A client that knows only the document, and checks each exchange against it.
pub(crate) struct Checker {
    pub(crate) weir: Weir,
    document: Value,
    /// Values of the required parameters, by name.
    pub(crate) values: BTreeMap<&'static str, String>,
    /// The method, path template and status of each checked response. An empty list does not count.
    pub(crate) seen: BTreeSet<String>,
}

impl Checker {
    pub(crate) fn new(weir: Weir) -> Self {
        let mut document = weir.get("/openapi.json");
        // The document allows fields that later versions add, but must describe all of this version's.
        for schema in document["components"]["schemas"].as_object_mut().unwrap().values_mut() {
            jsonschema::meta::validate(schema).unwrap();
            if schema.get("properties").is_some() {
                schema["additionalProperties"] = json!(false);
            }
        }
        let values = [
            ("class", CLASS),
            ("cluster", "standalone"),
            ("domain", "persistent"),
            ("tenant", "public"),
            ("namespace", "default"),
            ("topic", "t"),
            ("subscription", "s"),
            ("role", "r"),
            ("position", "earliest"),
            ("change", "promote"),
        ];
        Self {
            weir,
            document,
            values: values.map(|(name, value)| (name, value.to_owned())).into(),
            seen: BTreeSet::new(),
        }
    }

    /// Returns the method and path template of each operation.
    pub(crate) fn operations(&self) -> Vec<(String, String)> {
        let mut operations = Vec::new();
        for (path, item) in self.document["paths"].as_object().unwrap() {
            operations
                .extend(item.as_object().unwrap().keys().map(|method| (method.to_uppercase(), path.clone())));
        }
        operations
    }

    pub(crate) fn operation(&self, method: &str, path: &str) -> &Value {
        self.document["paths"][path]
            .get(method.to_lowercase())
            .unwrap_or_else(|| panic!("no {method} {path}"))
    }

    /// Fills in the required parameters, except for `omitted`. An integer defaults to 0.
    pub(crate) fn url(&self, method: &str, path: &str, omitted: &str) -> String {
        let mut url = format!("{path}?");
        for parameter in self.operation(method, path)["parameters"].as_array().unwrap() {
            let name = parameter["name"].as_str().unwrap();
            let default = if parameter["schema"]["type"] == "integer" { "0" } else { "x" };
            let value = self.values.get(name).map_or(default, String::as_str);
            if parameter["in"] == "path" {
                url = url.replace(&format!("{{{name}}}"), value);
            } else if parameter["required"] == true && name != omitted {
                let parents = match name {
                    "topic" => &["tenant", "namespace"][..],
                    "namespace" => &["tenant"],
                    _ => &[],
                };
                let parts: Vec<&str> =
                    parents.iter().map(|name| &*self.values[name]).chain([value]).collect();
                url += &format!("{name}={}&", parts.join("/"));
            }
        }
        url
    }

    pub(crate) fn validate(&self, context: &str, schema: &Value, json: &[u8]) {
        let schema = json!({ "allOf": [schema], "components": self.document["components"] });
        let validator =
            jsonschema::validator_for(&schema).unwrap_or_else(|error| panic!("{context}: {error}"));
        if let Err(error) = validator.validate(&serde_json::from_slice(json).unwrap()) {
            panic!("{context}: {error} at {}", error.instance_path());
        }
    }

    pub(crate) fn check(&mut self, method: &str, path: &str, response: &HttpResponse) {
        let context = format!("{method} {path} {}", response.status);
        let responses = &self.operation(method, path)["responses"];
        let fallback = responses.get("default").filter(|_| response.status >= 400);
        let declared = responses.get(response.status.to_string()).or(fallback);
        let declared = declared.unwrap_or_else(|| panic!("{context}: undeclared status"));
        let declared =
            declared["$ref"].as_str().map_or(declared, |to| self.document.pointer(&to[1..]).unwrap());
        let media_type = response.content_type.split(';').next().unwrap();
        let schema = &declared["content"][media_type]["schema"];
        match media_type {
            "" => {
                assert!(
                    declared["content"].is_null() && response.body.is_empty(),
                    "{context}: no media type"
                );
            }
            "application/json" => self.validate(&context, schema, &response.body),
            "application/x-ndjson" => {
                for line in response.body.trim_ascii().split(|byte| *byte == b'\n') {
                    self.validate(&context, schema, line);
                }
            }
            _ => assert_eq!(schema["type"], "string", "{context}: {media_type}"),
        }
        if response.body != b"[]" || path == "/admin/v2/brokers/configuration" {
            self.seen.insert(context);
        }
    }
}

#[test]
fn errors_match_the_declared_security_and_parameters() {
    let secrets = Secrets::new();
    let api = &mut Checker::new(secrets.secure(Home::new()).start());
    api.values.insert("message", "1:1".to_owned());
    assert_eq!(api.document["components"]["securitySchemes"]["bearer"]["scheme"], "bearer");
    let stranger = secrets.token("stranger");
    for (method, path) in api.operations() {
        let (operation, url) = (api.operation(&method, &path).clone(), api.url(&method, &path, ""));
        let security = operation.get("security").unwrap_or(&api.document["security"]);
        let anonymous = http::call(api.weir.admin, &method, &url, &[], b"").unwrap();
        assert_eq!(anonymous.status == 401, security[0]["bearer"].is_array(), "{method} {url}");
        api.check(&method, &path, &anonymous);
        api.check(&method, &path, &api.weir.call_as(&stranger, &method, &url, b""));

        for parameter in operation["parameters"].as_array().unwrap().iter().filter(|it| it["in"] == "query") {
            let name = parameter["name"].as_str().unwrap();
            let omitted = api.url(&method, &path, name);
            let mistyped = (parameter["schema"]["type"] != "string").then(|| format!("{omitted}{name}=text"));
            for url in mistyped.into_iter().chain((parameter["required"] == true).then_some(omitted)) {
                let response = api.weir.call(&method, &url, b"");
                assert!(
                    response.status == 400 && response.reason().contains(name),
                    "{method} {url}: {response}"
                );
                api.check(&method, &path, &response);
            }
        }
    }
    for seen in ["GET /weir/v1/messages 400", "GET /weir/v1/messages 403", "GET /weir/v1/extensions 200"] {
        assert!(api.seen.contains(seen), "{seen}");
    }
}
