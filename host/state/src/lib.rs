//! Shared state (`gateway.state`): the extensions, configurations and bindings that any number of instances have in
//! common, in a directory or an object store.
//!
//! ```text
//! generations/<number>.json   the whole state; a change creates the next number, unless it exists
//! artifacts/<sha256>          an uploaded component, stored before a generation names it
//! instances/<name>.json       an instance's latest report
//! ```
//!
//! | Module | Contents |
//! | --- | --- |
//! | `manifest` | The content of a generation |
//! | `generations` | Finding the newest generation, and writing the next |
//! | `artifacts`, `instances` | The other two folders |
//! | `disk` | What an instance keeps in its data directory |
//! | `replica` | Applies generations to the registry and the binding table, and publishes their changes |
//! | `handle` | The entry point, [`SharedState`], and its two threads |

mod artifacts;
mod disk;
mod error;
mod generations;
mod handle;
mod instances;
mod manifest;
mod replica;
#[cfg(test)]
mod tests;

pub use handle::SharedState;
pub use manifest::ChosenLister;
pub use replica::Options;
