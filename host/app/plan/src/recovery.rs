//! Recovery of the messages that a wrong change has rejected.
//!
//! A change stores a checkpoint: where the backlogs of its subscriptions began just before it. Cursors only advance,
//! so no message that it rejects is before those positions. A rollback finds the checkpoint by the version that it restores.
//! It also reads those of later rewinds and changes of bindings, because the two end states do not show what was between.
//!
//! | Module | Job |
//! | --- | --- |
//! | `subject` | The bindings, classes and tables that change, and what depends on them |
//! | `survey` | Finds those subscriptions and their backlogs |
//! | `checkpoint` | Stores a survey with a commit, and finds it again |
//! | `rewinds` | Compares it with a survey after the rollback |
//! | `doubts` | Lists whatever keeps weir from knowing that the messages return |
//! | `former` | The chains that may have evaluated a subscription's messages since the mistake |
//! | `observed` | What consumers have done, on any instance |
//! | `previous_config` | The configuration that a rollback restores |
//! | `stored` | What a partition still stores |

mod checkpoint;
mod doubts;
mod former;
mod observed;
mod previous_config;
mod rewinds;
mod stored;
mod subject;
mod survey;

pub(crate) use checkpoint::Checkpoint;
pub use checkpoint::record_rewind;
pub use doubts::RewindCheck;
pub use former::{Former, Period};
pub use observed::store_observations;
pub use previous_config::PreviousConfig;
pub use rewinds::{Periods, Undone, plan};
pub use stored::{describe_missing, publish_time};
pub use subject::Subject;
