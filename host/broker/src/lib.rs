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
mod budget;
mod catalogue;
pub mod decisions;
pub mod decoder;
pub mod entry_filters;
pub mod error;
mod figures;
pub mod inspection;
pub mod internal;
pub mod offload;
mod opened;
mod pace;
mod passing;
pub mod policies;
pub mod producer;
pub mod quarantine;
pub mod queues;
mod removal;
pub mod retention;
mod scans;
pub mod schemas;
pub mod stats;
pub mod stored;
pub mod subscription;
pub mod topic;
mod trouble;
mod unused;
mod viewing;

pub use broker::{Broker, BrokerOptions};
pub use budget::{Held, Share};
pub use catalogue::TopicInfo;
pub use decisions::{Decision, OutcomeKind, Trace, Traced, Wanted};
pub use decoder::{DecodeError, EntryDecoder, Head, MessageHash, OpenedEntry, Piece, Sequence};
pub use entry_filters::of_namespace;
pub use error::BrokerError;
pub use figures::{Figures, Filtered};
pub use inspection::Again;
pub use internal::{InternalCursor, InternalLedger, InternalStats};
pub use offload::OffloadOptions;
pub use offload::policy::{OffloadPolicy, OffloadRule};
pub use policies::{PolicyOf, TopicPolicy, TopicRule};
pub use producer::{Producer, Published};
pub use quarantine::MAX_QUARANTINE_PAGE;
pub use retention::{Retention, RetentionPolicy};
pub use schemas::{MAX_DEFINITION, TopicSchema};
pub use stats::{
    ClientOrigin, ConsumerStats, FilterStats, PausedStats, PublisherStats, SubscriptionStats, TopicStats,
    average_size, earliest_time,
};
pub use stored::Placed;
pub use subscription::{
    Ack, AckKind, BacklogAnalysis, Consumer, ConsumerOptions, Deliveries, Delivery, Ends, KeyHash, KeyRanges,
    Last, PartialBatches, Quarantined, SeekTo, Start, State, SubscriptionType, WhichQuarantined, Why,
    is_alias,
};
pub use topic::{AccessMode, Admitted, OffloadStatus, ProducerOptions, Queued, Topic};
pub use viewing::{Replay, Replayed};
pub use weir_filter::{
    Binding, BindingError, Bindings, Domain, Messages, NameError, NamespaceName, Row, Target, TopicName,
    Workers,
};
pub use weir_listing::{Index, Listing};
pub use weir_schema::{Compatibility, Kind as SchemaKind, Schema, SchemaError, key_value};
pub use weir_store::{
    MessagePlace, Paused, Position, ReadFirst, Row as QuarantineRow, Search, Store, StoreError, StoredEntry,
};
pub use weir_threshold::{Automatic, Status};

#[cfg(test)]
mod tests;
