//! The table of what the admin address serves: each call with its handler and a sentence. The routes are made from it, and
//! so is the OpenAPI page, `/openapi.json`: what is served is described, and the other way round.

use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::handler::Handler;
use axum::http::header;
use axum::routing::MethodRouter;
use serde_json::{Map, Value, json};

use super::Admin;

/// A call as the page describes it.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) method: &'static str,
    /// With names in braces, as in `/clusters/{cluster}`.
    pub(super) path: String,
    summary: &'static str,
    /// The parameters behind its `?`.
    pub(super) query: &'static [&'static str],
    /// What is in its body.
    body: Option<&'static str>,
    /// Whether `listing.memory` bounds its response.
    pub(super) is_listing: bool,
}

/// What is served at one address, a method each.
pub(super) struct Calls {
    router: MethodRouter<Arc<Admin>>,
    calls: Vec<Call>,
}

macro_rules! methods {
    ($($function:ident $method:literal),*) => {
        $(
            /// An address whose first method this is, with what it does.
            pub(super) fn $function<H: Handler<T, Arc<Admin>>, T: 'static>(handler: H, summary: &'static str) -> Calls {
                Calls { router: MethodRouter::new(), calls: Vec::new() }.$function(handler, summary)
            }
        )*

        impl Calls {
            $(
                /// Adds a method, with what it does.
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
    /// The parameters that the last method takes.
    pub(super) fn query(mut self, names: &'static [&'static str]) -> Self {
        self.calls.last_mut().expect("there is a method").query = names;
        self
    }

    /// Marks the last method as a topic listing, whose response `listing.memory` bounds.
    pub(super) fn listing(mut self) -> Self {
        self.calls.last_mut().expect("there is a method").is_listing = true;
        self
    }

    /// What the last method has in its body.
    pub(super) fn body(mut self, what: &'static str) -> Self {
        self.calls.last_mut().expect("there is a method").body = Some(what);
        self
    }
}

/// Addresses, and what is served there.
#[derive(Default)]
pub(super) struct Api {
    router: Router<Arc<Admin>>,
    calls: Vec<Call>,
}

impl Api {
    pub(super) fn new() -> Self {
        Self::default()
    }

    /// Adds an address.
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

    /// Adds what is served below an address.
    pub(super) fn nest(mut self, prefix: &str, other: Self) -> Self {
        self.router = self.router.nest(prefix, other.router);
        let below = |call: Call| Call { path: format!("{prefix}{}", call.path), ..call };
        self.calls.extend(other.calls.into_iter().map(below));
        self
    }

    /// Puts layers around the routes.
    pub(super) fn map(mut self, layered: impl FnOnce(Router<Arc<Admin>>) -> Router<Arc<Admin>>) -> Self {
        self.router = layered(self.router);
        self
    }

    /// The table.
    pub(super) fn calls(&self) -> &[Call] {
        &self.calls
    }

    /// The routes, and one for the page about all of them, itself among them.
    pub(super) fn with_page(mut self) -> Router<Arc<Admin>> {
        let itself = get(|| async {}, "This page, in OpenAPI 3.1");
        self.calls.extend(itself.calls.into_iter().map(|call| Call { path: PAGE.to_owned(), ..call }));
        let page = Bytes::from(document(&self.calls).to_string());
        let page = move || async move { ([(header::CONTENT_TYPE, "application/json")], page) };
        self.router.route(PAGE, axum::routing::get(page))
    }
}

/// Where the page is.
const PAGE: &str = "/openapi.json";

/// The page, in OpenAPI 3.1.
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
                "2XX": { "description": "Done." },
                "default": { "description": "Refused.", "content": { "application/json": {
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
            "description": "Pulsar's admin REST as far as weir serves it, and weir's own under /weir/v1.",
        },
        "paths": paths,
        "components": { "schemas": { "Refusal": {
            "type": "object",
            "properties": { "reason": { "type": "string" } },
            "required": ["reason"],
        } } },
    })
}

/// What calls are grouped by: `persistent`, `tenants`, `extensions`.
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

    /// A route that is made elsewhere would have no page.
    #[test]
    fn routes_are_made_from_the_table_alone() {
        let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src/admin");
        let files = std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
        let makes_routes = files.filter(|file| {
            file.is_file() && std::fs::read_to_string(file).unwrap().contains(concat!("axum::", "routing"))
        });
        let names: Vec<_> = makes_routes.map(|file| file.file_name().unwrap().to_owned()).collect();
        assert_eq!(names, ["api.rs"]);
    }

    #[test]
    fn the_page_says_what_each_call_takes() {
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
            "the same as those that are let through"
        );
    }
}
