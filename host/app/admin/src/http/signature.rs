//! The parameters, request body and responses of an operation.
//!
//! They are read from the handler's argument and return types, which must fit the route's declaration.

use std::sync::Arc;

use axum::extract::MatchedPath;
use axum::http::{Extensions, HeaderMap, Method, StatusCode};
use axum::response::Response;
use axum::{Extension, Json};
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::Value;
use weir_broker::PolicyScope;
use weir_model::route::{Policy, Route};
use weir_table::TableName;
use weir_types::{ClassName, NamespaceName, TopicName};

use super::access::Access;
use super::declared::{Answers, DeclaredBody};
use super::errors::ApiResult;
use super::extractors::{NoBody, PathNames, PathParams, QueryParams, RequestBody};
use crate::Shared;
use crate::pulsar::embedded::Embedded;

/// An API operation as described in the OpenAPI document.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) method: Method,
    /// Path template, such as `/clusters/{cluster}`.
    pub(crate) path: String,
    pub(crate) policy: Policy,
    pub(crate) summary: &'static str,
    pub(crate) signature: Signature,
    /// Whether `listing.memory` bounds its response.
    pub(crate) is_listing: bool,
}

/// All operations of the router.
#[derive(Clone)]
pub(crate) struct Operations(pub(crate) Arc<[Operation]>);

impl Operations {
    /// Returns the operation that the router has chosen for a request.
    pub(crate) fn matched(&self, method: &Method, extensions: &Extensions) -> Option<&Operation> {
        let path = extensions.get::<MatchedPath>()?.as_str();
        let method = if method == Method::HEAD { &Method::GET } else { method };
        self.0.iter().find(|operation| operation.path == path && operation.method == method)
    }
}

impl Operation {
    pub(super) fn new(
        method: &str,
        path: &str,
        policy: Policy,
        summary: &'static str,
        signature: Signature,
    ) -> Self {
        let method = method.parse().expect("a route declares a valid method");
        let summary = summary.trim().trim_end_matches('.');
        Self { method, path: path.to_owned(), policy, summary, signature, is_listing: false }
    }

    pub(crate) fn query_names(&self) -> impl Iterator<Item = &str> {
        self.signature.query.iter().map(|parameter| parameter.name.as_str())
    }
}

/// What an operation accepts and returns.
#[derive(Clone, Debug, Default)]
pub(crate) struct Signature {
    /// Path parameters that are missing here are strings.
    pub(crate) path: Vec<Parameter>,
    pub(crate) query: Vec<Parameter>,
    pub(crate) body: Body,
    pub(crate) is_body_optional: bool,
    /// A status appears once for each of its media types. The errors that operations share are omitted.
    pub(crate) responses: Vec<(StatusCode, Content)>,
}

#[derive(Clone, Debug)]
pub(crate) struct Parameter {
    pub(crate) name: String,
    pub(crate) is_required: bool,
    pub(crate) schema: Value,
}

impl Parameter {
    /// Returns a parameter for each field of a struct.
    fn fields_of<T: JsonSchema>() -> Vec<Self> {
        let object = T::json_schema(&mut request_generator()).to_value();
        let field = |(name, schema): (&String, &Value)| Self {
            name: name.clone(),
            is_required: object["required"].as_array().is_some_and(|names| names.iter().any(|it| it == name)),
            schema: schema.clone(),
        };
        object["properties"].as_object().into_iter().flatten().map(field).collect()
    }
}

/// Request schemas are inlined, because a type can have fewer required fields in a request than in a response.
pub(crate) fn request_generator() -> SchemaGenerator {
    SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true).into_generator()
}

/// The request body of an operation.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Body {
    #[default]
    None,
    /// The handler reads a body that the route has not declared.
    Undeclared,
    Declared {
        description: &'static str,
        content: Content,
    },
}

/// The format of a request or response body.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Content {
    Empty,
    Json(fn(&mut SchemaGenerator) -> Schema),
    /// Newline-delimited JSON, with the schema of one line.
    Lines(fn(&mut SchemaGenerator) -> Schema),
    /// Text of this media type.
    Text(&'static str),
    Bytes,
    /// An uploaded component, with the headers that describe it.
    Component,
}

impl Content {
    pub(crate) const fn json<T: JsonSchema>() -> Self {
        Self::Json(SchemaGenerator::subschema_for::<T>)
    }

    pub(crate) const fn lines<T: JsonSchema>() -> Self {
        Self::Lines(SchemaGenerator::subschema_for::<T>)
    }
}

/// A handler whose argument and return types all implement [`Describe`].
pub(crate) trait HasSignature<Arguments> {
    fn signature() -> Signature;
}

/// A handler that takes the parameters of a route first, and returns its declared response.
pub(crate) trait Serves<Arguments> {
    type Route: Route;

    fn signature() -> Signature;
}

macro_rules! handlers {
    ($(($($argument:ident)*))*) => {$(
        impl<H, R, $($argument: Describe),*> HasSignature<($($argument,)*)> for H
        where
            H: FnOnce($($argument),*) -> R,
            R: Future<Output: Describe>,
        {
            fn signature() -> Signature {
                let mut signature = Signature::default();
                $($argument::describe(&mut signature);)*
                R::Output::describe(&mut signature);
                signature
            }
        }

        impl<H, R, P: Route<Body: DeclaredBody>, $($argument),*> Serves<(P, $($argument,)*)> for H
        where
            H: FnOnce(QueryParams<P>, $($argument),*) -> R + HasSignature<(QueryParams<P>, $($argument,)*)>,
            R: Future<Output: Answers<P::Response>>,
        {
            type Route = P;

            fn signature() -> Signature {
                let mut signature = Signature { body: P::Body::BODY, ..<H as HasSignature<_>>::signature() };
                signature.responses.extend(R::Output::CONTENT.map(|content| (StatusCode::OK, content)));
                signature
            }
        }
    )*};
}

handlers! { () (A) (A B) (A B C) (A B C D) (A B C D E) (A B C D E F) }

/// An argument or return type of a handler.
pub(crate) trait Describe {
    /// Adds what this type implies. By default, that is nothing.
    fn describe(_signature: &mut Signature) {}
}

impl Describe for Access {}
impl Describe for ClassName {}
impl<T> Describe for Extension<T> {}
impl Describe for HeaderMap {}
impl Describe for NamespaceName {}
impl Describe for NoBody {}
impl Describe for PathNames {}
impl Describe for PolicyScope {}
impl Describe for Response {}
impl Describe for Shared {}

impl Describe for Embedded {}
impl Describe for TableName {}
impl Describe for TopicName {}

impl<T: JsonSchema> Describe for PathParams<T> {
    fn describe(signature: &mut Signature) {
        signature.path.extend(Parameter::fields_of::<T>());
    }
}

impl<T: JsonSchema> Describe for QueryParams<T> {
    fn describe(signature: &mut Signature) {
        signature.query.extend(Parameter::fields_of::<T>());
    }
}

impl Describe for RequestBody {
    fn describe(signature: &mut Signature) {
        signature.body = Body::Undeclared;
    }
}

impl Describe for axum::body::Body {
    fn describe(signature: &mut Signature) {
        signature.body = Body::Undeclared;
    }
}

impl<T: Describe> Describe for ApiResult<T> {
    fn describe(signature: &mut Signature) {
        T::describe(signature);
    }
}

impl<T: Describe> Describe for (StatusCode, T) {
    fn describe(signature: &mut Signature) {
        T::describe(signature);
    }
}

impl Describe for StatusCode {
    fn describe(signature: &mut Signature) {
        signature.responses.push((Self::NO_CONTENT, Content::Empty));
    }
}

impl Describe for &'static str {
    fn describe(signature: &mut Signature) {
        signature.responses.push((StatusCode::OK, Content::Text("text/plain")));
    }
}

impl<T: JsonSchema> Describe for Json<T> {
    fn describe(signature: &mut Signature) {
        signature.responses.push((StatusCode::OK, Content::json::<T>()));
    }
}
