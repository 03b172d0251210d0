//! The properties of Pulsar consumers and subscriptions that weir defines.

/// The consumer filter.
pub const FILTER: &str = "weir.filter";

/// Whether the consumer acknowledges the messages of a batch by their indexes.
pub const BATCH_INDEX_ACK: &str = "weir.batch-index-ack";

/// Marks a filter that a gateway has stored for a consumer.
pub const FILTER_STATED_BY: &str = "weir.filter-stated-by";

/// All of them.
pub const ALL: [&str; 3] = [FILTER, BATCH_INDEX_ACK, FILTER_STATED_BY];
