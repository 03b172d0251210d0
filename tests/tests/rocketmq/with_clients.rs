//! RocketMQ's protocol, with stock clients.

mod pause;
