//! The features of this part whose tests all need stock clients.

pub(crate) mod demo;
mod message_diagnosis;
