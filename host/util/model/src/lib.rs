//! The [routes] and JSON types of weir's own admin API (`/weir/v1`), shared by the server and `weir-client`.
//!
//! `weir-client` re-exports everything here, so this crate is public. Servers and command lines of the previous release
//! read and write the same JSON, and some of it is stored.
//!
//! Types that are displayed to operators keep unknown fields from a newer server in `other`. The remaining
//! types ignore them.

mod audit;
mod binding;
mod candidate;
mod diagnosis;
mod error;
mod extension;
mod gateway;
mod history;
#[doc(hidden)]
pub mod json;
mod listing;
mod manifest;
mod message;
mod preview;
mod progress;
mod quarantine;
#[doc(hidden)]
pub mod recording;
mod recovery;
#[doc(hidden)]
pub mod released;
mod rocketmq;
pub mod route;
pub mod routes;
mod subscription;
mod table;

use std::time::SystemTime;

pub use audit::AuditRecord;
pub use binding::{Binding, BindingEdits, BindingId, Filter};
pub use candidate::{ComparedVersion, Cost, Diff, Difference, FailureKind, ReplayEvent, VerdictDifference};
pub use diagnosis::{
    Decision, Explanation, FilterVerdict, MessageDiagnosis, PathValues, Reevaluation, TraceLine, TraceRecord,
};
pub use error::{ERROR_CODE_HEADER, ErrorCode, Problem, Refusal};
pub use extension::{
    Extension, ExtensionStatus, LogLine, MissingClass, RefusedFile, Registered, RestoredConfig, RolledBack,
    build_label,
};
pub use gateway::{
    GatewayBroker, GatewayInit, GatewayInstance, GatewayStatus, GatewaySubscription, IndexedNamespace,
    WARNING_HEADER,
};
pub use history::{BindingChange, BindingRevision};
pub use listing::{ActiveLister, ListingChange, ListingPreview};
pub use manifest::{
    MANIFEST_BYTES_HEADER, Manifest, ManifestExtension, ManifestLister, Plan, PlannedChange, VerdictChange,
};
pub use message::{MessageSchema, PayloadSettings, StoredMessage, StoredMessages};
pub use preview::{
    BindingPreview, ChangePreview, FilterPreview, MessageSample, Overrides, PreviewFailure,
    SubscriptionChange, VerdictCounts,
};
pub use progress::{PROGRESS_HEADER, RequestProgress};
pub use quarantine::{
    MessageView, QuarantineChanged, QuarantinePage, QuarantineSummary, Quarantined, QuarantinedMessage,
};
pub use recovery::{OffsetReset, Recovery, RestoredBinding, RestoredTable, Rewind, Rollback};
pub use rocketmq::{RocketmqGroup, RocketmqQueue, RocketmqTopic};
pub use subscription::{Notice, SubscriptionSummary};
pub use table::{LookupCounts, ManifestTable, TableChange, TableDetails, TableList, TableRead, TableVersion};

/// Converts a time to the API's format, milliseconds since the Unix epoch. An earlier time becomes zero.
pub fn timestamp(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
