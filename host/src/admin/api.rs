//! Route builder for the admin API.
//!
//! Each operation is declared with its handler and a summary. The router and the OpenAPI document,
//! `/openapi.json`, are both generated from these declarations, so they cannot diverge.

use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::handler::Handler;
use axum::http::header;
use axum::routing::MethodRouter;
use serde_json::{Map, Value, json};

use super::Admin;

/// An API operation as described in the OpenAPI document.
#[derive(Clone, Debug)]
pub(super) struct Call {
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
pub(super) struct Calls {
    router: MethodRouter<Arc<Admin>>,
    calls: Vec<Call>,
}

macro_rules! methods {
    ($($function:ident $method:literal),*) => {
        $(
            /// Creates a route with this HTTP method, its handler and its summary.
            pub(super) fn $function<H: Handler<T, Arc<Admin>>, T: 'static>(handler: H, summary: &'static str) -> Calls {
                Calls { router: MethodRouter::new(), calls: Vec::new() }.$function(handler, summary)
            }
        )*

        impl Calls {
            $(
                /// Adds this HTTP method with its handler and summary.
                pub(super) fn $function<H: Handler<T, Arc<Admin>>, T: 'static>(
                    mut self,
                    handler: H,
                    summary: &'static str,
                ) -> Self {
                    self.router = self.router.$function(handler);
                    let (path, query) = (String::new(), &[]);
                    let call = Call { method: $method, path, summary, query, body: None, is_listing: false };
                    self.calls.push(call);
                    self
                }
            )*
        }
    };
}

methods!(get "get", put "put", post "post", delete "delete");

impl Calls {
    /// Declares the query parameters of the most recently added method.
    pub(super) fn query(mut self, names: &'static [&'static str]) -> Self {
        self.calls.last_mut().expect("a route has at least one method").query = names;
        self
    }

    /// Marks the last method as a topic listing, whose response `listing.memory` bounds.
    pub(super) fn listing(mut self) -> Self {
        self.calls.last_mut().expect("a route has at least one method").is_listing = true;
        self
    }

    /// Describes the request body of the most recently added method.
    pub(super) fn body(mut self, what: &'static str) -> Self {
        self.calls.last_mut().expect("a route has at least one method").body = Some(what);
        self
    }
}

/// A router together with the descriptions of its operations.
#[derive(Default)]
pub(super) struct Api {
    router: Router<Arc<Admin>>,
    calls: Vec<Call>,
}

impl Api {
    pub(super) fn new() -> Self {
        Self::default()
    }

    /// Adds a route.
    pub(super) fn route(mut self, path: &str, of: Calls) -> Self {
        self.router = self.router.route(path, of.router);
        self.calls.extend(of.calls.into_iter().map(|call| Call { path: path.to_owned(), ..call }));
        self
    }

    pub(super) fn merge(mut self, other: Self) -> Self {
        self.router = self.router.merge(other.router);
        self.calls.extend(other.calls);
        self
    }

    /// Adds the routes of `other` under a path prefix.
    pub(super) fn nest(mut self, prefix: &str, other: Self) -> Self {
        self.router = self.router.nest(prefix, other.router);
        let below = |call: Call| Call { path: format!("{prefix}{}", call.path), ..call };
        self.calls.extend(other.calls.into_iter().map(below));
        self
    }

    /// Transforms the router, for example to add middleware.
    pub(super) fn map(mut self, layered: impl FnOnce(Router<Arc<Admin>>) -> Router<Arc<Admin>>) -> Self {
        self.router = layered(self.router);
        self
    }

    /// Returns all declared operations.
    pub(super) fn calls(&self) -> &[Call] {
        &self.calls
    }

    /// Returns the router with an added route for the OpenAPI document, which also describes itself.
    pub(super) fn with_page(mut self) -> Router<Arc<Admin>> {
        let itself = get(|| async {}, "Get this OpenAPI 3.1 document");
        self.calls.extend(itself.calls.into_iter().map(|call| Call { path: PAGE.to_owned(), ..call }));
        let page = Bytes::from(document(&self.calls).to_string());
        let page = move || async move { ([(header::CONTENT_TYPE, "application/json")], page) };
        self.router.route(PAGE, axum::routing::get(page))
    }
}

const PAGE: &str = "/openapi.json";

/// Builds the OpenAPI 3.1 document.
pub(super) fn document(calls: &[Call]) -> Value {
    let mut paths = Map::new();
    for call in calls {
        let Call { method, path, summary, query, body, .. } = call;
        let parameter = |name: &str, place: &str| json!({ "name": name, "in": place, "required": place == "path", "schema": { "type": "string" } });
        let named = path.split('{').skip(1).filter_map(|part| part.split('}').next());
        let named = named.map(|name| parameter(name, "path"));
        let parameters: Vec<Value> = named.chain(query.iter().map(|name| parameter(name, "query"))).collect();
        let mut told = json!({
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
            told["requestBody"] = json!({ "description": body, "content": { "*/*": {} } });
        }
        let at = paths.entry(path.clone()).or_insert_with(|| json!({}));
        at[*method] = told;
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

    use super::super::{extending, parameters, served};
    use super::*;

    /// A route created outside the builder would be missing from the OpenAPI document.
    #[test]
    fn all_routes_use_the_builder() {
        let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src/admin");
        let files = std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
        let makes_routes = files.filter(|file| {
            file.is_file() && std::fs::read_to_string(file).unwrap().contains(concat!("axum::", "routing"))
        });
        let names: Vec<_> = makes_routes.map(|file| file.file_name().unwrap().to_owned()).collect();
        assert_eq!(names, ["api.rs"]);
    }

    #[test]
    fn openapi_document_lists_operations_and_parameters() {
        let calls = served(extending()).calls;
        let page = document(&calls);
        assert_eq!(
            page["paths"].as_object().unwrap().values().flat_map(|path| path.as_object().unwrap()).count(),
            calls.len()
        );
        let why = &page["paths"]["/weir/v1/message/why"]["get"];
        assert_eq!((&why["tags"], &why["parameters"][0]["name"]), (&json!(["message"]), &json!("topic")));
        let delete = &page["paths"]["/admin/v2/persistent/{tenant}/{namespace}/{topic}"]["delete"];
        let names: Vec<&Value> =
            delete["parameters"].as_array().unwrap().iter().map(|parameter| &parameter["name"]).collect();
        assert_eq!(names, ["tenant", "namespace", "topic", "force"]);
        let taken: BTreeSet<&str> = calls.iter().flat_map(|call| call.query).copied().collect();
        assert_eq!(
            taken,
            parameters::TAKEN.iter().copied().collect(),
            "declared query parameters must match the accepted ones"
        );
    }
}
