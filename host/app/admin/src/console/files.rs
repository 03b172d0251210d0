//! The console's static files. They contain no data, so they need no credentials.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hasher as _};
use std::sync::LazyLock;

use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};

/// The URL path, media type and content of each file.
const FILES: &[(&str, &str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/console.rs"));

/// With no Trusted Types policy allowed, a script cannot turn a string into markup or code.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

static ETAGS: LazyLock<HashMap<&str, String>> =
    LazyLock::new(|| FILES.iter().map(|(path, _, content)| (*path, etag(content))).collect());

fn etag(content: &[u8]) -> String {
    let mut hasher = DefaultHasher::new();
    hasher.write(content);
    format!("\"{:016x}\"", hasher.finish())
}

/// Returns the response if a request is for one of the files.
pub(crate) fn serve(request: &Request) -> Option<Response> {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let (path, media_type, content) =
        FILES.iter().find(|(path, ..)| is_read && *path == request.uri().path())?;
    let etag = ETAGS[path].as_str();
    let headers = [
        (header::CONTENT_TYPE, *media_type),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-cache"),
        (header::ETAG, etag),
    ];
    // The header may list several tags, and a compressing proxy marks them as weak.
    let cached = request.headers().get(header::IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
    Some(match cached.is_some_and(|tags| tags.contains(etag)) {
        true => (StatusCode::NOT_MODIFIED, headers).into_response(),
        false => (headers, *content).into_response(),
    })
}
