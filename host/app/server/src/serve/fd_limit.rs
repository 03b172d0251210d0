//! File descriptor limit of the process.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::warn;

/// Raises the soft limit on open files to the hard limit. Many systems default to 1024 but allow a hundred
/// times more. Each connection needs one descriptor, and the store needs hundreds.
pub(super) fn raise_to_maximum() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current == limit.maximum {
        return;
    }
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        warn!(%error, limit = ?limit.current, "cannot raise the open file limit");
    }
}
