//! Broker tests with the real store, filter workers and bindings, and built-in filters. Entries use a small
//! test-only format; see `harness`.

mod catalogue;
mod crash;
mod deduplication;
mod delivery;
mod expiry;
mod filters;
mod holding;
mod ledgers;
mod model;
mod offering;
mod parts;
mod passing;
mod pieces;
mod producers;
mod put_off;
mod quarantine;
mod restarts;
mod rig;
mod schemas;
mod set_aside;
mod several;
mod shares;
mod sharing;
mod siblings;
mod surface;
mod swapping;
mod unloading;
mod why;
