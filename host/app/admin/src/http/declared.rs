//! Which handlers fit the declaration of a route in `weir-model`, and what its types mean in the OpenAPI document.

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use schemars::JsonSchema;
use serde_json::{Map, Value};
use weir_model::route::{self, File, NoContent, Stream, Wasm};

use super::errors::ApiResult;
use super::signature::{Body, Content};
use super::warned::Warned;

/// The body of a declaration.
pub(crate) trait DeclaredBody {
    const BODY: Body;
}

impl DeclaredBody for () {
    const BODY: Body = Body::None;
}

impl<T: JsonSchema> DeclaredBody for route::Json<T> {
    const BODY: Body = Body::Declared { description: "JSON", content: Content::json::<T>() };
}

impl DeclaredBody for Wasm {
    const BODY: Body = Body::Declared { description: "a component", content: Content::Component };
}

impl DeclaredBody for File {
    const BODY: Body = Body::Declared { description: "a file", content: Content::Bytes };
}

/// What a handler may return for a declared response. A type with further fields implements this beside its definition.
pub(crate) trait Answers<Declared> {
    /// The format of the body, if the type itself does not show it.
    const CONTENT: Option<Content> = None;
}

impl<T> Answers<T> for Json<T> {}
impl Answers<NoContent> for StatusCode {}

impl Answers<File> for Response {
    const CONTENT: Option<Content> = Some(Content::Bytes);
}

impl Answers<Map<String, Value>> for Response {
    const CONTENT: Option<Content> = Some(Content::json::<Map<String, Value>>());
}

impl<T: JsonSchema> Answers<Stream<T>> for Response {
    const CONTENT: Option<Content> = Some(Content::lines::<T>());
}

impl<D, T: Answers<D>> Answers<D> for ApiResult<T> {
    const CONTENT: Option<Content> = T::CONTENT;
}

impl<D, T: Answers<D>> Answers<D> for Warned<T> {
    const CONTENT: Option<Content> = T::CONTENT;
}

impl<D, T: Answers<D>> Answers<D> for (StatusCode, T) {}
