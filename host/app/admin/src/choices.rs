//! The bindings and the lister that operators choose at run time, and their records in the data directory.
//!
//! With shared state, that state decides. The records are then read only when the instance first joins it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tracing::{error, warn};
use weir_filter::{Binding, BindingError, BindingId, Bindings, Change, Target};
use weir_listing::Listing;
use weir_state::ChosenLister;
use weir_store::{Records, StoreError};
use weir_types::TopicName;

use crate::http::errors::{ApiError, ApiResult};

const BINDINGS: &str = "bindings";
const LISTING: &str = "listing";
const LISTER: &str = "lister";

/// A binding in the store. An older release cannot read a required one, and so does not start without enforcing it.
#[derive(Serialize, Deserialize)]
#[serde(untagged, rename_all_fields = "kebab-case")]
enum Stored<B> {
    Required { required_binding: B },
    Ordinary(B),
}

impl<'a> From<&'a Binding> for Stored<&'a Binding> {
    fn from(binding: &'a Binding) -> Self {
        if binding.required.is_some() {
            Self::Required { required_binding: binding }
        } else {
            Self::Ordinary(binding)
        }
    }
}

/// The owner of the stored bindings and the stored lister, in every mode.
#[derive(Clone)]
pub struct Choices {
    records: Records,
    bindings: Arc<Bindings>,
    /// One permit, which keeps the stored choices and the active ones equal.
    change: Arc<Semaphore>,
}

impl Choices {
    /// Creates the owner. Nothing is read yet.
    pub fn new(records: Records, bindings: Arc<Bindings>) -> Self {
        Self { records, bindings, change: Arc::new(Semaphore::new(1)) }
    }

    /// Returns the stored bindings. Blocks.
    pub fn stored_bindings(&self) -> Result<Vec<Binding>, StoreError> {
        let binding = |(_, stored)| match stored {
            Stored::Required { required_binding: binding } | Stored::Ordinary(binding) => binding,
        };
        Ok(self.records.scan(BINDINGS, "")?.into_iter().map(binding).collect())
    }

    /// Returns the stored lister. Blocks.
    pub fn stored_lister(&self) -> Result<Option<ChosenLister>, StoreError> {
        self.records.get(LISTING, LISTER)
    }

    /// Activates the stored bindings. Those of the configuration file must have been added first.
    pub fn restore(&self, stored: Vec<Binding>) {
        let keys = Vec::from_iter(stored.iter().map(|it| key(&it.id())));
        for (key, restored) in keys.into_iter().zip(self.bindings.restore(stored)) {
            match restored {
                Ok(()) => {}
                Err(BindingError::DefinedInFile { .. }) => {
                    warn!(key, "a stored binding is inactive while the configuration file overrides it");
                }
                Err(error) => error!(key, %error, "failed to restore binding"),
            }
        }
    }

    /// Makes all changes or none, and returns the bindings before them. No pattern may overlap with another on one of
    /// `topics`. The changes are active and durable when this returns. Batches in flight finish with the previous binding.
    ///
    /// `record` gets the same result before the next change starts.
    pub(super) async fn change_bindings(
        &self,
        changes: Vec<Change>,
        topics: Vec<TopicName>,
        record: impl FnOnce(&[Change], &[Option<Binding>]) + Send + 'static,
    ) -> ApiResult<Vec<Option<Binding>>> {
        self.change(move |Self { records, bindings, .. }| {
            let stored = changes.iter().map(|it| (key(&it.id), it.binding.as_ref().map(Stored::from)));
            let (store, mut failure) = (|| records.change_all(BINDINGS, stored.clone()), None);
            let persist = || store().map_err(|error| BindingError::Store(failure.insert(error).to_string()));
            let changed = bindings.change(&changes, &topics, persist);
            let before = changed.map_err(|(_, error)| failure.map_or(error.into(), ApiError::from))?;
            if bindings.is_shared()
                && let Err(error) = store()
            {
                warn!(%error, "cannot store a local copy of the shared bindings");
            }
            record(&changes, &before);
            Ok(before)
        })
        .await
    }

    /// Stores and activates the lister of an instance without shared state. `None` is the configured one.
    pub(super) async fn set_lister(
        &self,
        listing: Arc<Listing>,
        chosen: Option<ChosenLister>,
    ) -> ApiResult<()> {
        self.change(move |Self { records, .. }| {
            match &chosen {
                Some(chosen) => records.put(LISTING, LISTER, chosen)?,
                None => records.delete(LISTING, LISTER)?,
            }
            listing.choose(chosen.map(|it| (it.class, it.config)));
            Ok(())
        })
        .await
    }

    /// Runs one change at a time. Those that wait occupy no blocking thread.
    async fn change<T: Send + 'static>(
        &self,
        change: impl FnOnce(Self) -> ApiResult<T> + Send + 'static,
    ) -> ApiResult<T> {
        let (permit, this) = (Arc::clone(&self.change).acquire_owned().await, self.clone());
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            change(this)
        });
        done.await.map_err(|error| ApiError::internal(format!("the change was aborted: {error}")))?
    }
}

/// Returns the key under which a binding and its history are stored.
pub(super) fn key(id: &BindingId) -> String {
    let (target, subscription) = match id {
        BindingId::Ordinary(target, subscription) => (target, subscription),
        BindingId::Required(name) => return serde_json::json!(["required", name]).to_string(),
    };
    let (kind, text) = match target {
        Target::Topic(topic) => ("topic", topic.as_str()),
        Target::Pattern(pattern) => ("pattern", pattern.as_str()),
        Target::Group(group) => ("group", group.as_str()),
    };
    serde_json::json!([kind, text, subscription]).to_string()
}

#[cfg(test)]
pub(crate) mod tests {
    use weir_filter::{FilterRef, OnFailure, Origin};
    use weir_registry::Registry;
    use weir_store::{Options, Store};
    use weir_types::ClassName;

    use super::*;

    pub(crate) fn bindings() -> Arc<Bindings> {
        Arc::new(Bindings::new(Registry::with_builtins(weir_filter::builtins())))
    }

    pub(crate) fn binding(topic: &str) -> Binding {
        let config = Some(serde_json::json!({ "expression": "a" }));
        Binding {
            target: Target::Topic(TopicName::new(topic).unwrap()),
            subscription: Some("s".to_owned()),
            filters: vec![FilterRef { class: ClassName::new("weir.Tag").unwrap(), config }],
            on_failure: OnFailure::Discard,
            all_consumers: false,
            required: None,
            except_roles: Vec::new(),
            origin: Origin::Rest,
        }
    }

    #[tokio::test]
    async fn bindings_survive_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(dir.path(), Options::default()).unwrap();
        let choices = Choices::new(store.records(), bindings());
        let change = |changes| choices.change_bindings(changes, Vec::new(), |_, _| ());
        change(vec![Change::set(binding("t")), Change::set(binding("u"))]).await.unwrap();
        for before in [Some(binding("u")), None] {
            assert_eq!(change(vec![Change::remove(binding("u").id())]).await, Ok(vec![before]));
        }
        let stale = Change { expected: Some("none".to_owned()), ..Change::set(binding("t")) };
        assert_eq!(change(vec![Change::set(binding("v")), stale]).await.unwrap_err().status, 412);
        assert_eq!(choices.bindings.list(), [binding("t")]);
        let restarted = Choices::new(store.records(), bindings());
        restarted.restore(restarted.stored_bindings().unwrap());
        assert_eq!(restarted.bindings.list(), [binding("t")]);
    }
}
