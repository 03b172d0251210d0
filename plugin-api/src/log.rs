//! Logging for extensions. Lines go to the host's log under the extension's class name.
//!
//! They are discarded until the host has initialized the extension, for example in the extension's unit
//! tests.

/// Logs at debug level, for details that help a developer.
pub fn debug(text: &str) {
    write(1, text);
}

/// Logs at info level, for a change of state.
pub fn info(text: &str) {
    write(2, text);
}

/// Logs at warn level, for a problem that the extension has handled.
pub fn warn(text: &str) {
    write(3, text);
}

/// Logs at error level, for a problem that requires an operator's action.
pub fn error(text: &str) {
    write(4, text);
}

#[cfg(target_family = "wasm")]
use crate::component::log as write;
#[cfg(not(target_family = "wasm"))]
use crate::native::log as write;
