//! Shared state (`gateway.state`): the extensions, configurations and bindings that any number of instances have in
//! common, in a directory or an object store.
//!
//! ```text
//! generations/<number>.json   the whole state; a change creates the next number, unless it exists
//! artifacts/<sha256>          an uploaded component, stored before a generation names it
//! tables/<id>                 the rows of a lookup table's version, likewise
//! instances/<name>.json       an instance's latest report
//! notices/<name>.json         what needs attention on an instance
//! subscriptions/<key>/<fact>  the record of a Pulsar subscription
//! topic-properties/           the properties that listings need
//! ```
//!
//! | Module | Contents |
//! | --- | --- |
//! | `contents`, `format` | The content of a generation, and what the previous release may not get of it |
//! | `generations` | Finding the newest generation, and writing the next |
//! | `artifacts`, `tables`, `instances`, `notices` | Those four folders |
//! | `setup`, `peers`, `status` | What instances compare, and what follows for readiness and warnings |
//! | `clock` | The store's time |
//! | `stores` | The choice between the store and the data directory, for all that follows |
//! | `facts`, `outbox`, `flags`, `records`, `seeks`, `forget` | The [`Records`] of subscriptions, and their deletion |
//! | `property_log` | The [`PropertyLog`] |
//! | `board` | Values that outlive the process which has written them, until they expire |
//! | `claims` | Values that the first writer decides, such as the ports of RocketMQ brokers |
//! | `disk` | What an instance keeps in its data directory |
//! | `adoption` | Copies what it has kept there without shared state |
//! | `replica` | Follows the generations |
//! | `assessment` | Which bindings work on this instance |
//! | `serving` | The lease under `gateway.state-max-outage`, and the report of the bindings |
//! | `rollout` | The check of a new instance's classes and bindings |
//! | `publish`, `confirmation` | Stores this instance's changes as generations, and waits until the others have them |
//! | `init`, `overview` | Creating the first generation, and checking a store, without joining it |
//! | `answered` | The URLs that have answered an instance |
//! | `reporter`, `handle` | The entry point, [`SharedState`], and its threads |

mod adoption;
mod answered;
mod artifacts;
mod assessment;
mod board;
mod claims;
mod clock;
mod confirmation;
mod contents;
mod disk;
mod error;
mod facts;
mod flags;
mod forget;
mod format;
mod generations;
mod handle;
mod init;
mod instances;
mod listings;
mod notices;
mod outbox;
mod overview;
mod peers;
mod property_log;
mod publish;
mod records;
mod replica;
mod reporter;
mod roles;
mod rollout;
mod seeks;
mod serving;
mod setup;
mod status;
mod stores;
mod tables;
#[cfg(test)]
mod tests;

pub use adoption::Directories;
pub use assessment::{Failure, describe_failures};
pub use confirmation::Needed;
pub use error::{forget_command, reports_loss};
pub use facts::{Mark, Record};
pub use handle::SharedState;
pub use init::init;
pub use notices::NoticesByInstance;
pub use overview::{Overview, check_writes};
pub use property_log::{LogSurvey, Needs, PropertyLog};
pub use records::Records;
pub use replica::Options;
pub use seeks::Seek;
pub use stores::Stores;
