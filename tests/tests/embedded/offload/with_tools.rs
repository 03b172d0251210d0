//! Offloading of older ledgers to an object store, transparently to readers.

mod azure;
mod faults;
mod s3;
