//! Route builder for the admin API.
//!
//! Each operation is declared with its handler and a summary. The router and the OpenAPI document,
//! `/openapi.json`, are both generated from these declarations, so they cannot diverge.

use std::pin::Pin;
use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::body::Bytes;
use axum::extract::Request;
use axum::handler::Handler;
use axum::http::{StatusCode, header};
use axum::response::Response;
use axum::routing::MethodRouter;
use schemars::JsonSchema;
use serde_json::{Map, Value};

use super::openapi;
use super::signature::{Body, Content, HasSignature, Operation, Signature};
use crate::Shared;

type ResponseFuture = Pin<Box<dyn Future<Output = Response> + Send>>;

/// A handler without its type, so that axum's generic code is compiled once and not for each handler.
#[derive(Clone)]
struct BoxedHandler(Arc<dyn Fn(Request, Shared) -> ResponseFuture + Send + Sync>);

impl BoxedHandler {
    fn new<H: Handler<T, Shared>, T: 'static>(handler: H) -> Self {
        Self(Arc::new(move |request, state| Box::pin(handler.clone().call(request, state))))
    }
}

impl Handler<(), Shared> for BoxedHandler {
    type Future = ResponseFuture;

    fn call(self, request: Request, state: Shared) -> ResponseFuture {
        (self.0)(request, state)
    }
}

/// The operations of one path, one for each HTTP method.
pub(crate) struct PathOperations {
    router: MethodRouter<Shared>,
    operations: Vec<Operation>,
}

macro_rules! methods {
    ($($function:ident $method:literal),*) => {
        $(
            /// Creates a route with this HTTP method, its handler and its summary.
            pub(crate) fn $function<H: Handler<T, Shared> + HasSignature<A>, T: 'static, A>(
                handler: H,
                summary: &'static str,
            ) -> PathOperations {
                PathOperations { router: MethodRouter::new(), operations: Vec::new() }.$function(handler, summary)
            }
        )*

        impl PathOperations {
            $(
                /// Adds this HTTP method with its handler and summary.
                pub(crate) fn $function<H: Handler<T, Shared> + HasSignature<A>, T: 'static, A>(
                    mut self,
                    handler: H,
                    summary: &'static str,
                ) -> Self {
                    self.router = self.router.$function(BoxedHandler::new(handler));
                    let (path, signature) = (String::new(), H::signature());
                    let call = Operation { method: $method, path, summary, signature, is_listing: false };
                    self.operations.push(call);
                    self
                }
            )*
        }
    };
}

methods!(get "get", put "put", post "post", delete "delete");

impl PathOperations {
    fn change_last(mut self, change: impl FnOnce(&mut Operation)) -> Self {
        change(self.operations.last_mut().expect("a route has at least one method"));
        self
    }

    /// Removes query parameters that the last method ignores, if it shares their struct with other methods.
    pub(crate) fn without(self, names: &[&str]) -> Self {
        self.change_last(|last| last.signature.query.retain(|it| !names.contains(&it.name.as_str())))
    }

    /// Marks the last method as a topic listing, whose response `listing.memory` bounds.
    pub(crate) fn listing(self) -> Self {
        self.change_last(|last| last.is_listing = true)
    }

    /// Declares the JSON request body of the last method.
    pub(crate) fn body<T: JsonSchema>(self, description: &'static str) -> Self {
        self.accepts(description, Content::json::<T>(), true)
    }

    /// Like [`Self::body`], for a body that may be empty.
    pub(crate) fn optional_body<T: JsonSchema>(self, description: &'static str) -> Self {
        self.accepts(description, Content::json::<T>(), false)
    }

    /// Declares that the request body of the last method is a component.
    pub(crate) fn component(self, description: &'static str) -> Self {
        self.accepts(description, Content::Component, true)
    }

    /// Like [`Self::component`], for a body that may be empty.
    pub(crate) fn optional_component(self, description: &'static str) -> Self {
        self.accepts(description, Content::Component, false)
    }

    /// Declares that the request body of the last method is a file.
    pub(crate) fn file(self, description: &'static str) -> Self {
        self.accepts(description, Content::Bytes, true)
    }

    fn accepts(self, description: &'static str, content: Content, is_required: bool) -> Self {
        self.change_last(|last| last.signature.body = Body::Declared { description, content, is_required })
    }

    /// Declares a 200 response of the last method, whose handler returns a plain `Response`.
    pub(crate) fn returns(self, content: Content) -> Self {
        self.change_last(|last| last.signature.responses.push((StatusCode::OK, content)))
    }

    /// Replaces the status of the last method's response, which is otherwise 200, or 204 without a body.
    pub(crate) fn statuses(self, statuses: &[StatusCode]) -> Self {
        self.change_last(|last| {
            let (_, content) = last.signature.responses.pop().expect("the handler has a typed response");
            last.signature.responses.extend(statuses.iter().map(|status| (*status, content)));
        })
    }
}

/// A router together with the descriptions of its operations.
#[derive(Default)]
pub(crate) struct Api {
    router: Router<Shared>,
    pub(crate) operations: Vec<Operation>,
}

impl Api {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    pub(crate) fn route(mut self, path: &str, methods: PathOperations) -> Self {
        self.router = self.router.route(path, methods.router);
        self.operations
            .extend(methods.operations.into_iter().map(|call| Operation { path: path.to_owned(), ..call }));
        self
    }

    pub(crate) fn merge(mut self, other: Self) -> Self {
        self.router = self.router.merge(other.router);
        self.operations.extend(other.operations);
        self
    }

    /// Adds the routes of `other` under a path prefix.
    pub(crate) fn nest(mut self, prefix: &str, other: Self) -> Self {
        self.router = self.router.nest(prefix, other.router);
        let prefixed = |call: Operation| Operation { path: format!("{prefix}{}", call.path), ..call };
        self.operations.extend(other.operations.into_iter().map(prefixed));
        self
    }

    /// Transforms the router, for example to add middleware.
    pub(crate) fn map(mut self, layered: impl FnOnce(Router<Shared>) -> Router<Shared>) -> Self {
        self.router = layered(self.router);
        self
    }

    /// Returns the router with an added route for the OpenAPI document, which also describes itself.
    pub(crate) fn with_openapi(mut self) -> Router<Shared> {
        let responses = vec![(StatusCode::OK, Content::json::<Map<String, Value>>())];
        self.operations.push(Operation {
            method: "get",
            path: OPENAPI_PATH.to_owned(),
            summary: "Get this OpenAPI 3.1 document",
            signature: Signature { responses, ..Signature::default() },
            is_listing: false,
        });
        // Building it on first use keeps startup fast.
        let page =
            Arc::new(LazyLock::new(move || Bytes::from(openapi::document(&self.operations).to_string())));
        let page = move || async move { ([(header::CONTENT_TYPE, "application/json")], Bytes::clone(&page)) };
        self.router.route(OPENAPI_PATH, axum::routing::get(page))
    }
}

const OPENAPI_PATH: &str = "/openapi.json";

#[cfg(test)]
mod tests {

    /// A route created outside the builder would be missing from the OpenAPI document.
    #[test]
    fn all_routes_use_the_builder() {
        let mut paths = vec![std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src")];
        let mut names = Vec::new();
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                paths.extend(std::fs::read_dir(path).unwrap().map(|file| file.unwrap().path()));
            } else if std::fs::read_to_string(&path).unwrap().contains(concat!("axum::", "routing")) {
                names.push(path.file_name().unwrap().to_owned());
            }
        }
        assert_eq!(names, ["route_builder.rs"]);
    }
}
