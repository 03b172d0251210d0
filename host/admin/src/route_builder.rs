//! Route builder for the admin API.
//!
//! Each operation is declared with its handler and a summary. The router and the OpenAPI document,
//! `/openapi.json`, are both generated from these declarations, so they cannot diverge.

use axum::Router;
use axum::body::Bytes;
use axum::handler::Handler;
use axum::http::header;
use axum::routing::MethodRouter;
use serde_json::{Map, Value, json};

use super::Shared;

/// An API operation as described in the OpenAPI document.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) method: &'static str,
    /// Path template, such as `/clusters/{cluster}`.
    pub(super) path: String,
    summary: &'static str,
    /// Names of the query parameters.
    pub(super) query: &'static [&'static str],
    /// Description of the request body.
    body: Option<&'static str>,
    /// Whether `listing.memory` bounds its response.
    pub(super) is_listing: bool,
}

/// The operations of one path, one for each HTTP method.
pub(super) struct PathOperations {
    router: MethodRouter<Shared>,
    operations: Vec<Operation>,
}

macro_rules! methods {
    ($($function:ident $method:literal),*) => {
        $(
            /// Creates a route with this HTTP method, its handler and its summary.
            pub(super) fn $function<H: Handler<T, Shared>, T: 'static>(handler: H, summary: &'static str) -> PathOperations {
                PathOperations { router: MethodRouter::new(), operations: Vec::new() }.$function(handler, summary)
            }
        )*

        impl PathOperations {
            $(
                /// Adds this HTTP method with its handler and summary.
                pub(super) fn $function<H: Handler<T, Shared>, T: 'static>(
                    mut self,
                    handler: H,
                    summary: &'static str,
                ) -> Self {
                    self.router = self.router.$function(handler);
                    let (path, query) = (String::new(), &[]);
                    let call = Operation { method: $method, path, summary, query, body: None, is_listing: false };
                    self.operations.push(call);
                    self
                }
            )*
        }
    };
}

methods!(get "get", put "put", post "post", delete "delete");

impl PathOperations {
    /// Declares the query parameters of the most recently added method.
    pub(super) fn query(mut self, names: &'static [&'static str]) -> Self {
        self.operations.last_mut().expect("a route has at least one method").query = names;
        self
    }

    /// Marks the last method as a topic listing, whose response `listing.memory` bounds.
    pub(super) fn listing(mut self) -> Self {
        self.operations.last_mut().expect("a route has at least one method").is_listing = true;
        self
    }

    /// Describes the request body of the most recently added method.
    pub(super) fn body(mut self, description: &'static str) -> Self {
        self.operations.last_mut().expect("a route has at least one method").body = Some(description);
        self
    }
}

/// A router together with the descriptions of its operations.
#[derive(Default)]
pub(super) struct Api {
    router: Router<Shared>,
    pub(super) operations: Vec<Operation>,
}

impl Api {
    pub(super) fn new() -> Self {
        Self::default()
    }

    pub(super) fn route(mut self, path: &str, methods: PathOperations) -> Self {
        self.router = self.router.route(path, methods.router);
        self.operations
            .extend(methods.operations.into_iter().map(|call| Operation { path: path.to_owned(), ..call }));
        self
    }

    pub(super) fn merge(mut self, other: Self) -> Self {
        self.router = self.router.merge(other.router);
        self.operations.extend(other.operations);
        self
    }

    /// Adds the routes of `other` under a path prefix.
    pub(super) fn nest(mut self, prefix: &str, other: Self) -> Self {
        self.router = self.router.nest(prefix, other.router);
        let prefixed = |call: Operation| Operation { path: format!("{prefix}{}", call.path), ..call };
        self.operations.extend(other.operations.into_iter().map(prefixed));
        self
    }

    /// Transforms the router, for example to add middleware.
    pub(super) fn map(mut self, layered: impl FnOnce(Router<Shared>) -> Router<Shared>) -> Self {
        self.router = layered(self.router);
        self
    }

    /// Returns the router with an added route for the OpenAPI document, which also describes itself.
    pub(super) fn with_openapi(mut self) -> Router<Shared> {
        let described = get(|| async {}, "Get this OpenAPI 3.1 document");
        self.operations.extend(Self::new().route(OPENAPI_PATH, described).operations);
        let page = Bytes::from(document(&self.operations).to_string());
        let page = move || async move { ([(header::CONTENT_TYPE, "application/json")], page) };
        self.router.route(OPENAPI_PATH, axum::routing::get(page))
    }
}

const OPENAPI_PATH: &str = "/openapi.json";

/// Builds the OpenAPI 3.1 document.
fn document(operations: &[Operation]) -> Value {
    let mut paths = Map::new();
    for call in operations {
        let Operation { method, path, summary, query, body, .. } = call;
        let parameter = |name: &str, location: &str| json!({ "name": name, "in": location, "required": location == "path", "schema": { "type": "string" } });
        let path_params = path.split('{').skip(1).filter_map(|part| part.split('}').next());
        let path_params = path_params.map(|name| parameter(name, "path"));
        let parameters: Vec<Value> =
            path_params.chain(query.iter().map(|name| parameter(name, "query"))).collect();
        let mut operation = json!({
            "summary": summary,
            "tags": [tag(path)],
            "parameters": parameters,
            "responses": {
                "2XX": { "description": "Success." },
                "default": { "description": "Error.", "content": { "application/json": {
                    "schema": { "$ref": "#/components/schemas/Refusal" },
                } } },
            },
        });
        if let Some(body) = body {
            operation["requestBody"] = json!({ "description": body, "content": { "*/*": {} } });
        }
        let path_item = paths.entry(path.clone()).or_insert_with(|| json!({}));
        path_item[*method] = operation;
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "weir",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "The supported subset of Pulsar's admin REST API, and weir's own API under /weir/v1.",
        },
        "paths": paths,
        "components": { "schemas": { "Refusal": {
            "type": "object",
            "properties": { "reason": { "type": "string" } },
            "required": ["reason"],
        } } },
    })
}

/// Returns the OpenAPI tag that groups a path, such as `persistent`, `tenants` or `extensions`.
fn tag(path: &str) -> &str {
    let mut parts = path.split('/').skip(1);
    match parts.next() {
        Some("admin" | "weir") => parts.nth(1).unwrap_or_default(),
        other => other.unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::{all_routes, query_validation};
    use super::*;

    /// A route created outside the builder would be missing from the OpenAPI document.
    #[test]
    fn all_routes_use_the_builder() {
        let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let files = std::fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
        let makes_routes = files.filter(|file| {
            file.is_file() && std::fs::read_to_string(file).unwrap().contains(concat!("axum::", "routing"))
        });
        let names: Vec<_> = makes_routes.map(|file| file.file_name().unwrap().to_owned()).collect();
        assert_eq!(names, ["route_builder.rs"]);
    }

    #[test]
    fn openapi_document_lists_operations_and_parameters() {
        let operations = all_routes().operations;
        let page = document(&operations);
        assert_eq!(
            page["paths"].as_object().unwrap().values().flat_map(|path| path.as_object().unwrap()).count(),
            operations.len()
        );
        let diagnosis = &page["paths"]["/weir/v1/message/why"]["get"];
        assert_eq!(
            (&diagnosis["tags"], &diagnosis["parameters"][0]["name"]),
            (&json!(["message"]), &json!("topic"))
        );
        let delete = &page["paths"]["/admin/v2/persistent/{tenant}/{namespace}/{topic}"]["delete"];
        let names: Vec<&Value> =
            delete["parameters"].as_array().unwrap().iter().map(|parameter| &parameter["name"]).collect();
        assert_eq!(names, ["tenant", "namespace", "topic", "force"]);
        let declared: BTreeSet<&str> = operations.iter().flat_map(|call| call.query).copied().collect();
        assert_eq!(
            declared,
            query_validation::KNOWN_PARAMS.iter().copied().collect(),
            "declared query parameters must match the accepted ones"
        );
    }
}
