//! Broker tests with the real store, filter workers and bindings, and built-in filters. Entries use a small
//! test-only format; see `harness`.

mod backlog_analysis;
mod catalogue;
mod chunks;
mod consumer_verdicts;
mod crash;
mod decoded_cache;
mod deduplication;
mod delivery;
mod delivery_budget;
mod diagnosis;
mod expiry;
mod filters;
mod harness;
mod hung_filter;
mod late_messages;
mod ledgers;
mod masking;
mod model;
mod non_persistent;
mod ordering;
mod parts;
mod producers;
mod quarantine;
mod quarantine_model;
mod recoveries;
mod reschedule;
mod restarts;
mod schemas;
mod seeks;
mod shared_model;
mod sharing;
mod supervision;
mod swapping;
mod unloading;
