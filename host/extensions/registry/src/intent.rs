//! Intents: the caller of a registry operation learns what is about to be stored, so that it can record that first.
//!
//! An operation runs on its caller's thread down to the write, through every layer and any number of attempts. The
//! listener therefore belongs to the thread.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;

use serde_json::{Value, json};
use weir_types::Key;

use crate::checksums::digest_of;
use crate::records::Registration;
use crate::registry::Registry;
use crate::state::State;

/// A requested change of one class that is about to be stored.
pub struct Intent {
    /// The class, and its group if it has one.
    pub key: Key,
    /// The digest of the version that is active now.
    pub before: Option<String>,
    /// The digest of the version that will be active.
    pub after: Option<String>,
    /// The digest of the candidate afterwards.
    pub candidate: Option<String>,
    /// What [`Registry::fingerprints`] will have for the key.
    pub fingerprint: Option<String>,
    /// The number and id of the shared generation that will hold the change, unless only this instance stores it.
    pub generation: Option<(u64, u64)>,
}

type Announce = Box<dyn Fn(&Intent) -> io::Result<()>>;

struct Listener {
    announce: Announce,
    /// The change that is being published.
    intent: Option<Intent>,
}

thread_local! {
    static LISTENER: RefCell<Option<Listener>> = const { RefCell::new(None) };
}

/// Runs a registry operation, and calls `announce` before each attempt to store its change. If that fails, so does the
/// operation. `announce` runs under the registry's lock, and must not use the registry.
pub fn announcing<T>(
    announce: impl Fn(&Intent) -> io::Result<()> + 'static,
    operation: impl FnOnce() -> T,
) -> T {
    struct Restore(Option<Listener>);
    impl Drop for Restore {
        fn drop(&mut self) {
            LISTENER.set(self.0.take());
        }
    }
    let _restore = Restore(LISTENER.replace(Some(Listener { announce: Box::new(announce), intent: None })));
    operation()
}

/// Tells the caller of [`announcing`], if this thread has one, which generation is about to be written.
///
/// # Errors
/// Fails if that generation must not be written.
pub fn announce_generation(number: u64, id: u64) -> io::Result<()> {
    LISTENER.with_borrow_mut(|listener| {
        let Some(Listener { announce, intent: Some(intent) }) = listener else { return Ok(()) };
        intent.generation = Some((number, id));
        announce(intent)
    })
}

impl Intent {
    pub(crate) fn new(
        state: &State,
        key: &Key,
        after: Option<&Registration>,
        config: Option<&Value>,
    ) -> Self {
        Self {
            key: key.clone(),
            before: state.table.get(key).map(|entry| entry.sha256().to_owned()),
            after: after.map(|it| it.active.checksums.sha256.clone()),
            candidate: after.and_then(|it| Some(it.candidate.as_ref()?.record.checksums.sha256.clone())),
            fingerprint: after.map(|it| fingerprint(it, config)),
            generation: None,
        }
    }

    /// Runs `share`. If that writes no generation, announces the change as one that only this instance stores.
    pub(crate) fn announce(self, share: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        LISTENER.with_borrow_mut(|listener| {
            if let Some(listener) = listener {
                listener.intent = Some(self);
            }
        });
        let shared = share();
        LISTENER.with_borrow_mut(|listener| {
            match listener.as_mut().map(|it| (it.intent.take(), &it.announce)) {
                Some((Some(intent), announce)) if shared.is_ok() && intent.generation.is_none() => {
                    announce(&intent)
                }
                _ => shared,
            }
        })
    }
}

pub(crate) fn fingerprint(registration: &Registration, config: Option<&Value>) -> String {
    let candidate = registration.candidate.as_ref().map(|it| (&it.record.checksums.sha256, &it.config));
    digest_of(json!([registration.active.checksums.sha256, config, candidate]).to_string().as_bytes())
}

impl Registry {
    /// Returns a digest of the version, configuration and candidate of each class, by the text of its key.
    pub fn fingerprints(&self) -> HashMap<String, String> {
        let table = self.state.table.load();
        let entries = table.entries();
        entries
            .map(|it| (it.registration.key.to_string(), fingerprint(&it.registration, it.config.as_deref())))
            .collect()
    }
}
