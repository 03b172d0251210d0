//! The broker over the real store, real judging threads and bindings, and filters that are built in. The
//! entries are of a small protocol of their own: see `rig`.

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
