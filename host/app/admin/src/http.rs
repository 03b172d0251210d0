//! The HTTP machinery that all routes share: the listener, middleware, permissions, extractors, errors and OpenAPI.

pub(crate) mod access;
pub(crate) mod announced;
pub(crate) mod auth;
pub(crate) mod browser_guard;
pub(crate) mod copies;
pub(crate) mod drain_body;
pub(crate) mod errors;
pub(crate) mod extractors;
pub(crate) mod listener;
pub(crate) mod ndjson;
pub(crate) mod openapi;
pub(crate) mod paths;
pub(crate) mod permissions;
pub(crate) mod progress;
pub(crate) mod properties;
pub(crate) mod query_validation;
pub(crate) mod responses;
pub(crate) mod route_builder;
pub(crate) mod signature;
pub(crate) mod startup_gate;
pub(crate) mod warned;
