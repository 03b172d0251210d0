//! The weir server and its command-line interface.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`cli`] | command-line interface |
//! | [`config`] | configuration keys, sources and validation |
//! | [`serve`] | startup, wiring and graceful shutdown |
//! | [`pulsar`] | Pulsar listener: connections, commands and responses |
//! | [`rocketmq`] | RocketMQ listeners: name server and broker |
//! | [`admin`] | admin server: Pulsar's REST API, weir's own API and metrics |
//! | [`token`] | admin token required for registrations |
//! | [`metrics`] | listener metrics |
//! | [`buffers`] | memory budget shared by a listener's connections |
//! | [`kept`] | bytes that hold a guard until they are written |
//!
//! This crate contains no domain logic. The library crates decide which topics a client sees, which messages
//! a subscription receives, and what an acknowledgement does.

mod admin;
mod buffers;
mod cli;
mod config;
mod guarded_bytes;
mod metrics;
mod pulsar;
mod rocketmq;
mod serve;
mod token;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    cli::main()
}
