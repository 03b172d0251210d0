//! The embedded broker, through Pulsar's protocol.

mod acknowledgements;
mod batches;
mod bounds;
mod clients;
mod consumer_options;
mod delivery;
mod ledgers;
mod listing;
mod memory;
pub(crate) mod offload;
mod pattern_watch;
pub(crate) mod patterns;
mod producers;
mod protocol;
mod quarantine;
mod readers;
mod reference;
mod restart;
mod scale;
mod schemas;
mod sharing;
mod sizes;
mod stalled_clients;
mod storage;
