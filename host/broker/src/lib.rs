//! The embedded broker: tenants, namespaces, topics, subscriptions, dispatch.
//!
//! Knows no socket, frame, protobuf or JSON over HTTP: a protocol's listener hands it names and bytes,
//! gives it one [`EntryDecoder`], and takes [`Delivery`]s from a [`Deliveries`].
//!
//! A message's way: [`Producer::publish`] → the store → the subscription's dispatch task reads a batch →
//! one hop to a judging thread, if a binding covers the subscription → a consumer with permits →
//! [`Consumer::acknowledge`] → the cursor, written.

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
