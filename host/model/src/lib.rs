//! JSON types of weir's own admin API (`/weir/v1`), shared by the server and `weir-client`.
//!
//! `weir-client` re-exports everything here, so this crate is a released API and may only grow.
//!
//! Types that are displayed to operators keep unknown fields from a newer server in `other`. The remaining
//! types ignore them.

mod audit;
mod binding;
mod candidate;
mod diagnosis;
mod extension;
mod gateway;
mod quarantine;
mod rocketmq;

use std::time::SystemTime;

pub use audit::AuditRecord;
pub use binding::{Binding, Filter};
pub use candidate::{ComparedVersion, Cost, Diff, Difference, FailureKind, ReplayEvent, VerdictDifference};
pub use diagnosis::{Decision, FilterVerdict, MessageDiagnosis, Reevaluation, TraceLine, TraceRecord};
pub use extension::{Extension, LogLine, MissingClass, RefusedFile, Registered, RolledBack};
pub use gateway::{GatewayBroker, GatewayInstance, GatewayStatus, GatewaySubscription};
pub use quarantine::{MessageView, QuarantineChanged, QuarantinePage, Quarantined, QuarantinedMessage};
pub use rocketmq::{RocketmqGroup, RocketmqQueue, RocketmqTopic};

/// Converts a time to the API's format, milliseconds since the Unix epoch. An earlier time becomes zero.
pub fn timestamp(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
