//! What delivery knows of recoveries. `weir-plan` starts and drives them.
//!
//! | Module | Job |
//! | --- | --- |
//! | `running` | A recovery as it is stored, and the messages that it skips |
//! | `memory` | The acknowledgements that this instance remembers |
//! | `consumer` | The messages that one consumer has been shown, which decide what its acknowledgements mean |
//! | `entry_map` | A fast map for the entries that a consumer has not acknowledged |
//! | `message_set` | A compact set of scattered messages |

mod consumer;
mod entry_map;
mod memory;
mod message_set;
mod running;
#[cfg(test)]
mod tests;

pub use consumer::{ConsumerAcks, ShownEntry};
pub use memory::{AckMemory, MEMORY_LIFETIME, SavedAcks, Since};
pub use message_set::MessageSet;
pub use running::{PartitionRecovery, Phase, RecoveryRequest, RunningRecovery};
