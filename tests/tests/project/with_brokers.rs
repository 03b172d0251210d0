//! The features of this part whose tests all need real brokers.

mod client;
mod readme;
