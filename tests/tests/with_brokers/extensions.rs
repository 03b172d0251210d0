//! Extensions and bindings: loading, replacing, failing, and the SDKs.

mod binding_scope;
mod cel;
mod changes;
mod consumer_filters;
mod payloads;
mod required_bindings;
