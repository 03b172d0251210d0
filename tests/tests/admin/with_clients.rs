//! The features of this part whose tests all need stock clients.

mod metrics_reference;
mod pulsar_admin;
mod replay;
mod rewinds;
mod stock_admin;
