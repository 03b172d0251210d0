//! A response with a warning for the operator.

use axum::http::HeaderValue;
use axum::response::{IntoResponse, Response};
use weir_model::WARNING_HEADER;

use super::signature::{Describe, Signature};

/// A response, and the text of its `Weir-Warning` header.
pub(crate) struct Warned<T>(pub(crate) T, pub(crate) Option<String>);

impl<T: IntoResponse> IntoResponse for Warned<T> {
    fn into_response(self) -> Response {
        let mut response = self.0.into_response();
        if let Some(warning) = self.1 {
            let escape = |it: char| {
                if matches!(it, ' '..='~') { it.to_string() } else { it.escape_default().to_string() }
            };
            let value = HeaderValue::try_from(String::from_iter(warning.chars().map(escape)));
            response.headers_mut().insert(WARNING_HEADER, value.expect("the text has been escaped"));
        }
        response
    }
}

impl<T: Describe> Describe for Warned<T> {
    fn describe(signature: &mut Signature) {
        T::describe(signature);
    }
}
