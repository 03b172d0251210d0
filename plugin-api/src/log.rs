//! Logging for extensions. Lines go to the host's log under the extension's class name.
//!
//! They are discarded until the host has initialized the extension, for example in the extension's unit
//! tests.
//!
//! The output of the `log` crate goes there too, from the level info on. For `log::debug!`, call
//! `log::set_max_level(log::LevelFilter::Debug)` in `new`. The crate `tracing` needs its feature `log`.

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

/// Logs why a message has failed. The host shows the line as a warning, and keeps it with the message.
pub(crate) fn reason(text: &str) {
    write(131, text);
}

/// Creates an instance, and makes the host the logger of the `log` crate unless the extension has installed its own.
pub(crate) fn around_new<T>(new: impl FnOnce() -> T) -> T {
    let install = || {
        // Keep a level that `new` has chosen.
        if ::log::set_logger(&HostLogger).is_ok() && ::log::max_level() == ::log::LevelFilter::Off {
            ::log::set_max_level(::log::LevelFilter::Info);
        }
    };
    // Other loggers panic if one is installed already.
    if cfg!(feature = "log") {
        install();
    }
    let instance = new();
    install();
    instance
}

struct HostLogger;

impl ::log::Log for HostLogger {
    fn enabled(&self, metadata: &::log::Metadata<'_>) -> bool {
        metadata.level() <= ::log::max_level()
    }

    fn log(&self, record: &::log::Record<'_>) {
        // The crate counts from error, and the host from trace.
        write(5 - record.level() as u8, &record.args().to_string());
    }

    fn flush(&self) {}
}

#[cfg(target_family = "wasm")]
use crate::component::log as write;
#[cfg(not(target_family = "wasm"))]
use crate::native::log as write;
