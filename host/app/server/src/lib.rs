//! The server's configuration, and the wiring of its components.
//!
//! | Module | Contents |
//! | --- | --- |
//! | [`config`] | Every key, where it may be set, and its validation |
//! | [`serve`] | Opens the store and the extensions, binds the listeners, serves and drains |

pub mod config;
pub mod serve;
