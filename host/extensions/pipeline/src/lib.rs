//! The filter pipeline for Pulsar entries: decode, evaluate, and mask or rewrite.
//!
//! This crate knows no store, socket, cursor or consumer queue, so the entries may come from the embedded
//! broker's store or from another broker.
//!
//! To filter a batch of entries:
//!
//! 1. Create an [`EntryTask`] for each entry, with a tag that identifies it.
//! 2. On a filter worker, call [`Job::run`], and then [`Job::resume`] while
//!    [`BatchResult::has_partial_entry`].
//! 3. For each [`TaskResult`], send the [rendered](OutboundEntry::render) entry, and submit the waiting
//!    messages again later. Submit tasks without a result again too.
//!
//! [`Job::run_together`] gives the same results for a [`Run`] of unbatched entries, at about the cost of one batch.
//!
//! The modules, from the bottom up:
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `decoder`, `decoded` | The interface to an entry format, and decoded entries |
//! | `indexes` | Sets of messages within a batch |
//! | `schemas`, `context` | The schemas, subscription and consumer that filters can read |
//! | `outbound` | Masking and rewriting, and the release of an entry to a consumer |
//! | `resend` | The test of whether a consumer completes masked batches |
//! | `clearance` | Proof that an entry may be sent without an evaluation |
//! | `stats` | Counts of outcomes |
//! | `task` | Input and output for one entry |
//! | `run` | The tasks of many unbatched entries in one buffer |
//! | `selection`, `hooks` | The messages under evaluation, and the caller's access to them |
//! | `restriction` | The entry as required bindings leave it |
//! | `job` | Grouping, time slices, ordering, and the failure policy for unreadable entries |

mod clearance;
mod context;
mod decoded;
mod decoder;
mod hooks;
mod indexes;
mod job;
mod outbound;
pub mod resend;
mod restriction;
mod resume;
mod run;
mod schemas;
mod selection;
mod stats;
mod task;

pub use clearance::Clearance;
pub use context::{ConsumerIdentity, DeliveryTarget, SubscriptionContext};
pub use decoded::{EntryHandle, FollowingChunks, SharedBatch};
pub use decoder::{
    Chunk, DecodeError, DecodedMessages, DecodedRows, DeliveryMetadata, EntryDecoder, KeyHash, MessageHash,
    Sequence,
};
pub use hooks::Hooks;
pub use indexes::Indexes;
pub use job::{BatchResult, EvaluationPurpose, Job};
pub use outbound::{
    BatchExtent, BatchForms, ConsumerEntry, OutboundEntry, PartialBatches, Recipient, RenderedEntry,
};
pub use resume::{Fill, ResumePoint};
pub use run::Run;
pub use schemas::{MAX_SCHEMA_VERSIONS, SchemaSource, Schemas, SourceVersions};
pub use selection::Selection;
pub use stats::{FilterStats, SubscriptionFilterStats};
pub use task::{EntryTask, TaskAction, TaskResult, WaitReason, WithholdCause};

#[cfg(test)]
mod tests;
