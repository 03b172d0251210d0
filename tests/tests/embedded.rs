//! The embedded broker, through Pulsar's protocol.

pub(crate) mod acknowledgements;
mod bounds;
mod ledgers;
pub(crate) mod listing;
mod memory;
pub(crate) mod offload;
pub(crate) mod patterns;
mod protocol;
pub(crate) mod readers;
mod reference;
pub(crate) mod restart;
mod scale;
mod stalled_clients;
pub(crate) mod storage;
mod stored_filters;
pub(crate) mod with_clients;
