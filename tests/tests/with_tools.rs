//! The tier that needs SDK compilers, object stores, a browser or other tools, which `make test-tools` runs.

mod admin;
mod cli;
mod embedded;
mod extensions;
mod project;
mod pulsar_gateway;
mod rocketmq;
mod security;
