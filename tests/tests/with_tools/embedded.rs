//! The embedded broker, through Pulsar's protocol.

mod offload;
