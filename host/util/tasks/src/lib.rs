//! Ownership of background work, so that no part of weir dies unnoticed.
//!
//! | Work | Start it with | After a panic |
//! | --- | --- | --- |
//! | Lasts as long as the server | [`spawn_essential`] or [`essential`] | [`failure`] resolves, and the server exits |
//! | Handles one connection, topic, subscription, extension or message | [`contain`] or [`contain_async`] | The caller gets an error, and ends or retries only that |
//!
//! Essential work must contain whatever depends on a client or on stored data. Otherwise that data would stop the server
//! after every restart. Essential work may return once its owner has been dropped or stopped.
//!
//! Work that runs but cannot do its job raises a [`Problem`], which the status shows.
//!
//! Nothing here exits the process. In a program that embeds the host, a failure is only logged.

mod contain;
mod essential;
#[cfg(feature = "fault-points")]
mod fault_point;
mod problem;

pub use contain::{Panic, contain, contain_async, panic_text};
pub use essential::{Failure, essential, failure, report_failure, spawn_essential};
pub use problem::{Problem, problems};
