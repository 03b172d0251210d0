//! The features of this part whose tests all need stock clients.

mod batches;
mod clients;
mod consumer_options;
pub(crate) mod consumer_properties;
mod delivery;
mod pattern_watch;
mod producers;
mod quarantine;
mod schemas;
mod sharing;
mod sizes;
