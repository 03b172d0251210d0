//! Bindings set over REST: changing, persisting and restoring them.

use weir_filter::{Binding, BindingError, Bindings, Target};
use weir_store::{Records, Store};
use weir_types::TopicName;

use super::{Broker, BrokerInner};
use crate::error::BrokerError;

const BINDINGS: &str = "bindings";

impl Broker {
    /// Returns the bindings set over REST, for callers that need them before the broker is open. Blocks on
    /// disk I/O.
    pub fn stored_bindings(store: &Store) -> Result<Vec<Binding>, BrokerError> {
        let stored = store.records().scan::<Binding>(BINDINGS, "")?;
        Ok(stored.into_iter().map(|(_, binding)| binding).collect())
    }

    /// Sets a binding. It is active and durable when this returns. Batches in flight finish with the previous
    /// binding.
    ///
    /// # Errors
    /// See [`BindingError`]. On error, nothing has changed.
    pub async fn put_binding(&self, binding: Binding) -> Result<(), BrokerError> {
        self.put_binding_among(binding, Vec::new()).await
    }

    /// Like [`put_binding`](Self::put_binding), but also checks for overlapping patterns on topics of another
    /// cluster.
    pub async fn put_binding_among(
        &self,
        binding: Binding,
        remote: Vec<TopicName>,
    ) -> Result<(), BrokerError> {
        self.change(move |inner| inner.put_binding(&binding, remote)).await
    }

    /// Removes a binding durably and returns whether it existed.
    ///
    /// # Errors
    /// Fails if the binding comes from the configuration file.
    pub async fn remove_binding(
        &self,
        target: &Target,
        subscription: Option<&str>,
    ) -> Result<bool, BrokerError> {
        let (target, subscription) = (target.clone(), subscription.map(str::to_owned));
        self.change(move |inner| inner.remove_binding(&target, subscription.as_deref())).await
    }
}

impl BrokerInner {
    fn put_binding(&self, binding: &Binding, remote: Vec<TopicName>) -> Result<(), BrokerError> {
        let bindings = &self.context.bindings;
        let key = binding_key(&binding.target, binding.subscription.as_deref());
        let before = bindings.list().into_iter().find(|existing| {
            existing.target == binding.target && existing.subscription == binding.subscription
        });
        bindings.put(binding.clone(), self.catalogue.names().into_iter().chain(remote))?;
        let Err(error) = self.context.records.put(BINDINGS, &key, binding) else { return Ok(()) };
        if bindings.is_shared() {
            // The shared state has the binding, and the local copy is only read when that state is first used.
            tracing::warn!(key, %error, "cannot store a local copy of a shared binding");
            return Ok(());
        }
        // A binding that could not be persisted must not stay active.
        let rollback = match before {
            Some(before) => bindings.restore([before]).into_iter().collect(),
            None => bindings.remove(&binding.target, binding.subscription.as_deref()).map(drop),
        };
        if let Err(error) = rollback {
            tracing::error!(key, %error, "binding is active but was not persisted; set it again");
        }
        Err(error.into())
    }

    fn remove_binding(&self, target: &Target, subscription: Option<&str>) -> Result<bool, BrokerError> {
        let removed = self.context.bindings.remove(target, subscription)?;
        if removed {
            self.context.records.delete(BINDINGS, &binding_key(target, subscription))?;
        }
        Ok(removed)
    }
}

pub(super) fn restore_bindings(records: &Records, bindings: &Bindings) -> Result<(), BrokerError> {
    let (keys, stored): (Vec<_>, Vec<_>) = records.scan::<Binding>(BINDINGS, "")?.into_iter().unzip();
    for (key, restored) in keys.into_iter().zip(bindings.restore(stored)) {
        match restored {
            Ok(()) => {}
            Err(BindingError::DefinedInFile { .. }) => {
                tracing::info!(key, "a stored binding is inactive while the configuration file overrides it");
            }
            Err(error) => tracing::error!(key, %error, "failed to restore binding"),
        }
    }
    Ok(())
}

fn binding_key(target: &Target, subscription: Option<&str>) -> String {
    let (kind, text) = match target {
        Target::Topic(topic) => ("topic", topic.as_str()),
        Target::Pattern(pattern) => ("pattern", pattern.as_str()),
        Target::Group(group) => ("group", group.as_str()),
    };
    serde_json::json!([kind, text, subscription]).to_string()
}
