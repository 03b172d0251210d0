//! Route builder for the admin API.
//!
//! weir's own routes are declared in [`weir_model::routes`], and those of Pulsar's API beside their handlers. The router, the
//! permissions and the OpenAPI document, `/openapi.json`, are all generated from these declarations.

use std::pin::Pin;
use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::body::Bytes;
use axum::extract::Request;
use axum::handler::Handler;
use axum::http::{StatusCode, header};
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use schemars::JsonSchema;
use serde_json::{Map, Value};
use weir_model::policy;
use weir_model::route::{Policy, Route};

use super::openapi;
use super::signature::{Body, Content, HasSignature, Operation, Operations, Serves, Signature};
use crate::Shared;

const OPENAPI_PATH: &str = "/openapi.json";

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

/// Returns an [`Api`] with routes that `weir-model` does not declare. Methods of `Api` can follow a handler:
///
/// ```text
/// /// Summary.
/// METHOD "/path" [policy] handler, body::<Type>("description");
/// ```
macro_rules! routes {
    ($(
        #[doc = $summary:literal]
        $method:ident $path:literal [$($policy:tt)+] $handler:expr $(, $detail:ident $(::<$type:ty>)? ($($argument:expr)?))*;
    )*) => {
        $crate::http::route_builder::Api::default()$(
            .add(stringify!($method), $path, weir_model::policy!($($policy)+), $summary, $handler)
            $(.$detail $(::<$type>)? ($($argument)?))*
        )*
    };
}

/// Returns an [`Api`] with handlers of the routes of `weir-model`, listed by module. A method of `Api` can follow each.
macro_rules! serve {
    ($($module:ident: $($handler:ident $(.$detail:ident($($argument:expr)?))?),+;)*) => {
        $crate::http::route_builder::Api::default()$($(.serve($module::$handler)$(.$detail($($argument)?))?)+)*
    };
}

pub(crate) use {routes, serve};

/// A router together with the descriptions of its operations.
#[derive(Default)]
pub(crate) struct Api {
    router: Router<Shared>,
    pub(crate) operations: Vec<Operation>,
}

impl Api {
    /// Adds the handler of a route of `weir-model`. The type of its first argument names the route.
    pub(crate) fn serve<H: Handler<T, Shared> + Serves<A>, T: 'static, A>(self, handler: H) -> Self {
        let operation = Operation::new(
            H::Route::METHOD,
            H::Route::PATH,
            H::Route::POLICY,
            H::Route::SUMMARY,
            H::signature(),
        );
        self.add_boxed(operation, BoxedHandler::new(handler))
    }

    /// Adds a route for [`routes!`].
    pub(crate) fn add<H: Handler<T, Shared> + HasSignature<A>, T: 'static, A>(
        self,
        method: &str,
        path: &str,
        policy: Policy,
        summary: &'static str,
        handler: H,
    ) -> Self {
        self.add_boxed(
            Operation::new(method, path, policy, summary, H::signature()),
            BoxedHandler::new(handler),
        )
    }

    fn add_boxed(mut self, operation: Operation, handler: BoxedHandler) -> Self {
        let method = MethodFilter::try_from(operation.method.clone()).expect("a route has a standard method");
        self.router = self.router.route(&operation.path, on(method, handler));
        self.operations.push(operation);
        self
    }

    fn change_last(mut self, change: impl FnOnce(&mut Operation)) -> Self {
        change(self.operations.last_mut().expect("a route has been added"));
        self
    }

    /// Removes a query parameter that the last route ignores, if it shares their struct with another.
    pub(crate) fn without(self, name: &str) -> Self {
        self.change_last(|last| last.signature.query.retain(|parameter| parameter.name != name))
    }

    /// Marks the last route as a topic listing, whose response `listing.memory` bounds.
    pub(crate) fn listing(self) -> Self {
        self.change_last(|last| last.is_listing = true)
    }

    /// Declares the JSON request body of the last route.
    pub(crate) fn body<T: JsonSchema>(self, description: &'static str) -> Self {
        let body = Body::Declared { description, content: Content::json::<T>() };
        self.change_last(|last| last.signature.body = body)
    }

    /// Declares that the request body of the last route may be empty.
    pub(crate) fn optional(self) -> Self {
        self.change_last(|last| last.signature.is_body_optional = true)
    }

    /// Declares a 200 response of the last route, whose handler returns a plain `Response`.
    pub(crate) fn returns(self, content: Content) -> Self {
        self.change_last(|last| last.signature.responses.push((StatusCode::OK, content)))
    }

    /// Replaces the status of the last route's response, which is otherwise 200, or 204 without a body.
    pub(crate) fn statuses(self, statuses: &[StatusCode]) -> Self {
        self.change_last(|last| {
            let (_, content) = last.signature.responses.pop().expect("the handler has a typed response");
            last.signature.responses.extend(statuses.iter().map(|status| (*status, content)));
        })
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

    /// Adds a route for the OpenAPI document, which also describes itself.
    pub(crate) fn finish(mut self) -> (Router<Shared>, Operations) {
        let responses = vec![(StatusCode::OK, Content::json::<Map<String, Value>>())];
        let signature = Signature { responses, ..Signature::default() };
        let summary = "Get this OpenAPI 3.1 document";
        self.operations.push(Operation::new("GET", OPENAPI_PATH, policy!(Role), summary, signature));
        let operations = Operations(self.operations.into());
        let described = operations.clone();
        // Building it on first use keeps startup fast.
        let page = Arc::new(LazyLock::new(move || Bytes::from(openapi::document(&described.0).to_string())));
        let page = move || async move { ([(header::CONTENT_TYPE, "application/json")], Bytes::clone(&page)) };
        (self.router.route(OPENAPI_PATH, on(MethodFilter::GET, page)), operations)
    }
}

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
