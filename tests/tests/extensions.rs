//! Extensions and bindings: loading, replacing, failing, and the SDKs.

pub(crate) mod cel;
pub(crate) mod changes;
mod configuration;
pub(crate) mod consumer_filters;
pub(crate) mod expressions;
pub(crate) mod failing;
mod failure_policies;
mod hanging;
pub(crate) mod instances;
mod invalid_artifacts;
mod limits;
mod lister_changes;
mod logs;
mod native_vs_wasm;
pub(crate) mod payloads;
mod plugin_directory;
pub(crate) mod projects;
pub(crate) mod races;
mod recovery;
pub(crate) mod reload;
pub(crate) mod required_bindings;
mod same_outcomes;
pub(crate) mod shadow;
pub(crate) mod shared_state;
mod slips;
pub(crate) mod tables;
#[cfg(target_arch = "x86_64")]
mod tier_up;
pub(crate) mod with_brokers;
pub(crate) mod with_clients;
pub(crate) mod with_tools;
