//! Extensions and bindings: loading, replacing, failing, and the SDKs.

pub(crate) mod cel;
pub(crate) mod changes;
pub(crate) mod consumer_filters;
mod end_to_end;
mod expressions;
mod failing;
mod lookups;
pub(crate) mod payloads;
mod reload;
pub(crate) mod required_bindings;
mod rollback;
pub(crate) mod shadow;
mod tables;
