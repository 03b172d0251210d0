//! `weir gateway check`, and the readiness of new instances, against real brokers.

mod pulsar;
