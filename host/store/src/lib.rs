//! Ledgers, cursors and metadata on local disk. Knows no protocol and no extension.
//!
//! Entries lie behind [`EntryLog`], so that measuring may choose another engine for them; metadata and
//! cursors are records by table and key. All of it is one engine (fjall, a log-structured tree) in one
//! folder, written through one journal; but what one ledger gets in bulk lies in a file of its own:
//!
//! | file | holds |
//! | --- | --- |
//! | [`entries`] | the seam: what an entry is, what a log of entries does |
//! | [`ledgers`] | ledgers: when one is closed, what is known of it, deleting |
//! | [`records`] | metadata as JSON, and cursors |
//! | [`quarantine`] | messages that were set aside for a subscription |
//! | [`store`] | opening, format, errors |
//! | [`object`] | a ledger as one object, for an object store |
//! | [`offload`] | ledgers to the object store, and reading from there |
//! | `log` | the seam's implementation: a queue in front of one writer, reads beside it |
//! | `room` | room for what waits to be written, for whom publishers wait |
//! | `traffic` | appends come first on a machine that others have much to do on |
//! | `neighbours` | which topics have come lately |
//! | `aside` | threads for work that nobody waits for |
//! | `writer` | the writing thread: positions, group commit, one fsync a group |
//! | `disk` | the engine: commit, failure and reopening |
//! | `files` | files of ledgers: writing, reading, recovery |
//! | `health` | whether writes are taken, for whoever asks |
//! | `journal` | cutting a torn tail before the engine reads it |
//! | `layout` | bytes of keys and values |

mod aside;
mod disk;
pub mod entries;
mod files;
mod health;
mod journal;
mod layout;
pub mod ledgers;
mod log;
mod neighbours;
pub mod object;
pub mod offload;
pub mod quarantine;
pub mod records;
mod room;
pub mod store;
mod traffic;
mod writer;

pub use entries::{
    Appended, Counts, EntryLog, Found, Position, Search, Series, StoredEntry, TopicId, detach,
};
pub use health::Paused;
pub use ledgers::{LedgerInfo, Roll, Rolling};
pub use neighbours::Neighbours;
pub use offload::{Address, Local, Offload, OffloadOptions, Offloaded, ReadFirst};
pub use quarantine::{MessagePlace, Row, RowChanges, row_key_bytes};
pub use records::{AliasedPart, CursorState, Filtered, Records};
pub use room::{Room, Taken};
pub use store::{FORMAT, Options, Recovered, Store, StoreError};
