//! Pulsar's own admin API, as the embedded broker serves it.

pub(crate) mod brokers;
pub(crate) mod embedded;
pub(crate) mod entry_filters;
pub(crate) mod grants;
pub(crate) mod lookup;
pub(crate) mod messages;
pub(crate) mod namespace_operations;
pub(crate) mod namespace_policies;
pub(crate) mod namespaces;
pub(crate) mod offload;
pub(crate) mod policies;
pub(crate) mod retention;
pub(crate) mod schemas;
pub(crate) mod subscriptions;
pub(crate) mod topic_stats;
pub(crate) mod topics;
pub(crate) mod unsupported;
