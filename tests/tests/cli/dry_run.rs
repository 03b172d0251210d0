//! `weir filter bind --dry-run` and the warnings of a plain bind.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;
