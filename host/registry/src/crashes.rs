//! Record of native libraries that crashed the child process that first loaded them.
//!
//! Loading runs a library's code with weir's permissions. After a crash, the same bytes are not loaded again
//! under any file name until weir restarts or the class configuration changes.

use std::collections::VecDeque;
use std::sync::Arc;

use serde_json::Value;
use weir_runtime::is_crash;
use weir_types::ClassName;

use super::WriterState;
use super::errors::RegisterError;
use super::register::RegisterFailure;

/// Maximum number of recorded crashes. The oldest is evicted first.
const MAX_CRASHES: usize = 1024;

#[derive(Default)]
pub(super) struct Crashes(VecDeque<Crash>);

struct Crash {
    sha256: String,
    /// The class, if known, and its configuration at the time of the crash.
    class: Option<ClassName>,
    config: Option<Arc<Value>>,
    reason: String,
}

impl WriterState {
    /// Records the failure if it was a crash.
    pub(super) fn record_crash(&mut self, failure: &mut RegisterFailure) {
        let RegisterFailure { class, sha256: Some(sha256), error: RegisterError::Rejected(reason) } = failure
        else {
            return;
        };
        if !is_crash(reason) {
            return;
        }
        reason.push_str("; this artifact will not be loaded again until weir restarts");
        let config = class.as_ref().and_then(|class| self.configs.get(class)).cloned();
        let Crashes(crashes) = &mut self.crashes;
        crashes.retain(|crash| crash.sha256 != *sha256);
        if crashes.len() == MAX_CRASHES {
            crashes.pop_front();
        }
        crashes.push_back(Crash {
            sha256: sha256.clone(),
            class: class.clone(),
            config,
            reason: reason.clone(),
        });
    }

    /// Returns the earlier failure if this artifact crashed with the current configuration.
    pub(super) fn earlier_crash(&self, sha256: &str) -> Option<RegisterFailure> {
        let Crash { class, config, reason, .. } =
            self.crashes.0.iter().find(|crash| crash.sha256 == sha256)?;
        (class.as_ref().and_then(|class| self.configs.get(class)) == config.as_ref()).then(|| {
            RegisterFailure {
                class: class.clone(),
                sha256: Some(sha256.to_owned()),
                error: RegisterError::Rejected(reason.clone()),
            }
        })
    }
}
