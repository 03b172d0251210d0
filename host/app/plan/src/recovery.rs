//! Recovery of the messages that a wrong filter has rejected.
//!
//! A recovery moves a subscription's cursors back, and skips only what a consumer has acknowledged since the mistake, and
//! what was done before it. Everything else goes through the current filters again.
//!
//! The first modules find out which subscriptions a mistake concerns, and where it began. A change stores a checkpoint:
//! where the backlogs of its subscriptions began just before it. A rollback finds the checkpoint by the version that it restores.
//!
//! | Module | Job |
//! | --- | --- |
//! | `subject` | The bindings, classes and tables that change, and what depends on them |
//! | `survey` | Finds those subscriptions and their backlogs |
//! | `checkpoint` | Stores a survey with a commit, and finds it again. Also records rewinds |
//! | `observed` | What consumers have done, on any instance |
//! | `previous_config` | The configurations that a rollback can restore |
//! | `stored` | What a partition still stores |
//! | `doubts` | Lists whatever keeps weir from knowing that the messages return |
//!
//! Three requests start recoveries:
//!
//! | Module | Request |
//! | --- | --- |
//! | `rollback` | A rollback with `recover` |
//! | `by_hand` | The missed messages since a time |
//! | `release` | The release of a gateway's quarantined messages |
//!
//! The others run them:
//!
//! | Module | Job |
//! | --- | --- |
//! | `controls` | Changes of the stored recoveries |
//! | `start` | Stores a request, which holds delivery |
//! | `full_rewind` | Takes its place where the instances cannot run a recovery together |
//! | `driver` | Takes recoveries through their phases |
//! | `reports` | What each instance remembers, and how the driver gets it |
//! | `search`, `pass` | Read the entries once, and decide which messages are skipped |
//! | `moves`, `hazards` | Move the cursors, and check what that would do to the topic |
//! | `supervisor` | The work of every instance: reporting, and taking over from a lost driver |
//! | `progress` | Follows the cursors, and ends recoveries |
//! | `outcomes` | Records which subscriptions have been moved or recovered |
//! | `letters` | Drops the dead letters of messages that have arrived |

mod by_hand;
mod checkpoint;
mod controls;
mod doubts;
mod driver;
mod full_rewind;
mod hazards;
mod letters;
mod moves;
mod observed;
mod outcomes;
mod pass;
mod previous_config;
mod progress;
mod release;
mod reports;
mod rollback;
mod search;
mod start;
mod stored;
mod subject;
mod supervisor;
mod survey;

pub use by_hand::{MissedSince, recover_by_hand};
pub(crate) use checkpoint::Checkpoint;
pub use checkpoint::RewindRecord;
pub use doubts::RewindCheck;
pub use hazards::check_full_rewind;
pub use observed::store_observations;
pub use outcomes::{last_move, record_move};
pub use previous_config::{ConfigHistory, PreviousConfig};
pub use progress::{LocalRecoveries, Progress};
pub use release::release;
pub use reports::save_acknowledgements;
pub use rollback::{Undone, after_rollback};
pub use stored::{describe_missing, publish_time};
pub use subject::Subject;
pub use supervisor::supervise;
