//! Candidates: versions that evaluate messages in shadow mode, without affecting delivery.
//!
//! A candidate passes the same validation as a version to be activated, so that its promotion is predictable.
//! It is stored with the registration of its class. A class has at most one: a new candidate replaces it, and
//! removing the class removes it. `weir-filter` looks it up with [`candidate`](crate::Registry::candidate)
//! and compares its verdicts.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use serde_json::Value;
use weir_model::released::STOPPED_CANDIDATE;
use weir_text::Reason;
use weir_types::ClassName;

use crate::configured::ConfiguredExtension;
use crate::info::CandidateInfo;
use crate::records::StoredCandidate;
use crate::version::Version;

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// A candidate paired with one active version and one class configuration. When either changes, a new
/// `Candidate` replaces this one and the comparison restarts.
pub struct Candidate {
    id: u64,
    class: ClassName,
    pub(crate) stored: StoredCandidate,
    /// The loaded version, or the reason why it failed to load at startup.
    opened: Result<Arc<Version>, Reason>,
    /// The configuration used if a binding has none: the candidate's own, or else the class configuration.
    config: Option<Arc<Value>>,
    since: SystemTime,
    stopped: OnceLock<String>,
}

impl Candidate {
    pub(crate) fn new(
        class: ClassName,
        stored: StoredCandidate,
        opened: Result<Arc<Version>, Reason>,
        class_config: Option<&Arc<Value>>,
    ) -> Arc<Self> {
        let config = stored.config.clone().map(Arc::new).or_else(|| class_config.cloned());
        Arc::new(Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            class,
            stored,
            opened,
            config,
            since: SystemTime::now(),
            stopped: OnceLock::new(),
        })
    }

    /// Returns a new candidate for the same version, after the active version or class configuration changed.
    pub(crate) fn restarted(&self, class_config: Option<&Arc<Value>>) -> Arc<Self> {
        Self::new(self.class.clone(), self.stored.clone(), self.opened.clone(), class_config)
    }

    /// Returns an independent copy. Stopping the copy does not affect the registered candidate.
    pub fn detached(&self) -> Arc<Self> {
        self.restarted(self.config.as_ref())
    }

    /// Returns a unique id. It changes when the candidate is compared with another active version.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the class name.
    pub fn class(&self) -> &ClassName {
        &self.class
    }

    /// Returns the version that the artifact declares.
    pub fn version(&self) -> &str {
        &self.stored.record.version
    }

    /// Returns the SHA-256 of the artifact, in lower-case hex.
    pub fn sha256(&self) -> &str {
        &self.stored.record.checksums.sha256
    }

    /// Returns when the comparison with the currently active version started.
    pub fn since(&self) -> SystemTime {
        self.since
    }

    /// Returns the candidate with a binding's `config`, or with the configuration that it would have if
    /// promoted. The first call runs extension code, so do not call this on the delivery path.
    ///
    /// # Errors
    /// Returns a message if the candidate failed to load or rejects the configuration.
    pub fn configured(&self, config: Option<&Value>) -> Result<Arc<ConfiguredExtension>, String> {
        let version = self.opened.as_ref().map_err(Reason::to_string)?;
        let configured = version.configured_or_empty(config.or(self.config.as_deref()));
        configured.map_err(|rejection| format!("the candidate rejects its configuration: {rejection}"))
    }

    /// Stops the candidate so that it is not called again. Only the first reason is recorded.
    pub fn stop(&self, reason: String) {
        // An error means that it was already stopped.
        drop(self.stopped.set(reason));
    }

    /// Returns the reason why the candidate was stopped or failed to load.
    pub fn stopped(&self) -> Option<&str> {
        let not_loaded = self.opened.as_ref().err();
        self.stopped.get().map(String::as_str).or(not_loaded.map(Reason::as_str))
    }

    /// Returns `judging` if the candidate is running, or else its state and the reason.
    pub fn state(&self) -> String {
        match (&self.opened, self.stopped.get()) {
            (Err(reason), _) => format!("not loaded: {reason}"),
            (Ok(_), Some(reason)) => format!("{STOPPED_CANDIDATE}{reason}"),
            (Ok(_), None) => "judging".to_owned(),
        }
    }

    pub(crate) fn info(&self) -> CandidateInfo {
        let StoredCandidate { record, config } = &self.stored;
        CandidateInfo {
            version: record.version.clone(),
            crc32: format!("{:08x}", record.checksums.crc32),
            sha256: record.checksums.sha256.clone(),
            form: record.form,
            size: record.checksums.size,
            source: record.origin.to_string(),
            since: record.since,
            state: self.state(),
            config: config.clone(),
        }
    }

    /// Returns whether the candidate has this digest and configuration and is running.
    pub(crate) fn matches(&self, sha256: &str, config: Option<&Value>) -> bool {
        self.sha256() == sha256 && self.stored.config.as_ref() == config && self.stopped().is_none()
    }
}
