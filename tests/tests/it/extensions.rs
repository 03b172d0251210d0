//! Extensions and bindings: loading, replacing, failing, and the SDKs.

mod binding_scope;
mod cel;
mod cel_patterns;
mod changes;
mod configuration;
mod consumer_filters;
mod end_to_end;
mod expressions;
mod failing;
mod failure_policies;
mod hanging;
pub(crate) mod instances;
mod invalid_artifacts;
mod limits;
mod logs;
mod native;
mod native_vs_wasm;
mod payloads;
pub(crate) mod plugin_directory;
mod projects;
mod races;
mod reload;
mod required_bindings;
mod rollback;
mod sdk_conformance;
pub(crate) mod shadow;
mod shared_state;
#[cfg(target_arch = "x86_64")]
pub(crate) mod tables;
mod tier_up;
