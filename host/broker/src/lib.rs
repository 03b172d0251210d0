//! The embedded broker: tenants, namespaces, topics, subscriptions and dispatch.
//!
//! This crate has no sockets, frames, protobuf or HTTP. A protocol listener passes it names and bytes,
//! supplies an [`EntryDecoder`], and receives each [`Delivery`] from a [`Deliveries`] stream.
//!
//! The path of a message:
//!
//! 1. [`Producer::publish`] appends it to the store.
//! 2. The subscription's dispatcher reads a batch of entries.
//! 3. If a binding covers the subscription, a filter worker evaluates the batch.
//! 4. The dispatcher passes the entry to a consumer that has permits.
//! 5. [`Consumer::acknowledge`] updates the cursor, which is then persisted.

pub mod broker;
mod catalogue;
pub mod decisions;
mod decoded_cache;
mod delivery_budget;
pub mod dry_run;
pub mod entry_filters;
pub mod error;
mod failure_log;
mod filter_scheduler;
mod inactive_topics;
pub mod internal_stats;
mod metrics;
mod non_persistent;
pub mod offload;
pub mod peek;
pub mod policies;
pub mod producer;
pub mod quarantine;
pub mod queues;
mod rate_meter;
mod removal;
mod replay_source;
pub mod retention;
pub mod schemas;
pub mod stats;
pub mod subscription;
pub mod topic;

pub use broker::{Broker, BrokerOptions};
pub use catalogue::TopicInfo;
pub use decisions::{Decision, OutcomeKind, Trace, TraceQuery, TraceRecord};

pub use delivery_budget::{ConnectionBudget, Reservation};
pub use dry_run::Reevaluation;
pub use entry_filters::namespace_target;
pub use error::BrokerError;
pub use internal_stats::{InternalCursor, InternalLedger, InternalStats};
pub use metrics::{BrokerMetrics, SubscriptionFilterStats};
pub use offload::{OffloadOptions, OffloadPolicy, OffloadRule};
pub use peek::PositionedEntry;
pub use policies::{PolicyScope, TopicPolicy, TopicRule};
pub use producer::{Producer, Published};
pub use quarantine::MAX_QUARANTINE_PAGE;
pub use replay_source::{Replay, ReplayBatch};
pub use retention::{Retention, RetentionPolicy};
pub use schemas::{MAX_DEFINITION_BYTES, TopicSchema};
pub use stats::{
    ClientOrigin, ConsumerStats, PausedStats, PublisherStats, SubscriptionStats, TopicStats, average_size,
    earliest_time,
};
pub use subscription::{
    Ack, AckKind, BacklogAnalysis, Consumer, ConsumerOptions, Deliveries, Delivery, DeliveryDiagnosis,
    DeliveryState, KeyRanges, LastEntry, QuarantineItem, QuarantineSelection, SeekTo, SubscriptionStart,
    SubscriptionType, TopicBounds, is_alias,
};
pub use topic::{AccessMode, Admission, OffloadStatus, ProducerOptions, QueuedProducer, Topic};
pub use weir_filter::{
    Binding, BindingError, Bindings, Domain, Messages, NameError, NamespaceName, Row, Target, TopicName,
    Workers,
};
pub use weir_listing::{Index, Listing};
pub use weir_pipeline::{
    Chunk, DecodeError, DecodedMessages, DeliveryMetadata, EntryDecoder, FilterStats, KeyHash, MessageHash,
    PartialBatches, Sequence,
};
pub use weir_schema::{Compatibility, Schema, SchemaError, SchemaKind, key_value};
pub use weir_store::{
    MessagePosition, Paused, Position, QuarantineRow, ReadPriority, Search, Store, StoreError, StoredEntry,
};
pub use weir_threshold::{OffloadThresholds, Status};

#[cfg(test)]
mod tests;
