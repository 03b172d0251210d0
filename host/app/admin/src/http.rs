//! The HTTP machinery that all routes share: the listener, middleware, permissions, extractors, errors and OpenAPI.

pub(crate) mod access;
pub(crate) mod announced;
pub(crate) mod auth;
pub(crate) mod browser_guard;
pub(crate) mod copies;
pub(crate) mod declared;
pub(crate) mod drain_body;
pub(crate) mod errors;
pub(crate) mod expect;
pub(crate) mod extractors;
pub(crate) mod listener;
pub(crate) mod ndjson;
pub(crate) mod openapi;
pub(crate) mod paths;
#[cfg(test)]
mod permission_tests;
pub(crate) mod progress;
pub(crate) mod properties;
pub(crate) mod query_validation;
mod receipts;
pub(crate) mod responses;
pub(crate) mod route_builder;
pub(crate) mod signature;
pub(crate) mod startup_gate;
pub(crate) mod warned;
