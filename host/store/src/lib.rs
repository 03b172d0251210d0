//! Local storage for ledgers, cursors and metadata. It knows nothing about protocols or extensions.
//!
//! Entries are accessed through [`EntryLog`], so that their engine can be replaced if benchmarks justify it.
//! Metadata and cursors are records addressed by table and key. Everything is stored in one engine (fjall, an
//! LSM tree) with one directory and one journal, except that bulk data for a ledger goes into a separate
//! file.
//!
//! | Module | Contents |
//! | --- | --- |
//! | [`entries`] | Entry types and the [`EntryLog`] trait |
//! | [`ledgers`] | Ledger rollover, listing and trimming |
//! | [`records`] | JSON metadata and cursors |
//! | [`quarantine`] | Quarantined messages of each subscription |
//! | [`store`] | Opening, data format and errors |
//! | [`object`] | Format of an offloaded ledger |
//! | [`offload`] | Offloading ledgers to an object store and reading them back |
//! | `log` | The [`EntryLog`] implementation: a queue, one writer and concurrent reads |
//! | `write_budget` | Memory budget for pending appends, which applies backpressure to publishers |
//! | `io_throttle` | Throttling of background work in favour of appends |
//! | `recent_topics` | Tracking of recently active topics |
//! | `background_pool` | Low-priority threads for background work |
//! | `writer` | The writer thread: position assignment and group commit, with one fsync per group |
//! | `engine` | Commits, failure handling and reopening of the engine |
//! | `ledger_files` | Writing, reading and recovery of ledger files |
//! | `health` | Whether writes are currently accepted |
//! | `journal` | Torn-tail repair before the engine opens its journal |
//! | `layout` | On-disk encoding of keys and values |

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
