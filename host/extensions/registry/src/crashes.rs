//! Record of native libraries that crashed the child process that first loaded them.
//!
//! Loading runs a library's code with weir's permissions. After a crash, the same bytes are not loaded again
//! under any file name until weir restarts or the class configuration changes.

use std::collections::VecDeque;
use std::sync::Arc;

use serde_json::Value;
use weir_types::ClassName;

use crate::errors::{RegisterError, RegisterFailure};
use crate::schema::ClassConfigs;

/// Maximum number of recorded crashes. The oldest is evicted first.
const MAX_CRASHES: usize = 1024;

#[derive(Default)]
pub(crate) struct Crashes(VecDeque<Crash>);

struct Crash {
    sha256: String,
    /// The class, if known, and its configuration at the time of the crash.
    class: Option<ClassName>,
    config: Option<Arc<Value>>,
    reason: String,
}

impl Crashes {
    /// Records the failure if it was a crash.
    pub(crate) fn record(&mut self, failure: &mut RegisterFailure, configs: &ClassConfigs) {
        let RegisterFailure { class, sha256: Some(sha256), error: RegisterError::Crashed(reason) } = failure
        else {
            return;
        };

        reason.push_str("; this artifact will not be loaded again until weir restarts");
        let config = class.as_ref().and_then(|class| configs.get(class)).cloned();
        self.0.retain(|crash| crash.sha256 != *sha256);
        if self.0.len() == MAX_CRASHES {
            self.0.pop_front();
        }
        let (sha256, class, reason) = (sha256.clone(), class.clone(), reason.clone());
        self.0.push_back(Crash { sha256, class, config, reason });
    }

    /// Returns the earlier failure if this artifact crashed with the current configuration.
    pub(crate) fn earlier(&self, sha256: &str, configs: &ClassConfigs) -> Option<RegisterFailure> {
        let Crash { class, config, reason, .. } = self.0.iter().find(|crash| crash.sha256 == sha256)?;
        (class.as_ref().and_then(|class| configs.get(class)) == config.as_ref()).then(|| RegisterFailure {
            class: class.clone(),
            sha256: Some(sha256.to_owned()),
            error: RegisterError::Crashed(reason.clone()),
        })
    }
}
