//! The grants of tenants, namespaces and topics, cached in memory and persisted.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::watch;
use weir_store::Records;
use weir_types::access::{GrantScope, Grants};
use weir_types::{NamespaceName, TopicName};

use crate::error::BrokerError;

const GRANTS: &str = "grants";

/// Maximum size of the grants of one scope, as JSON.
const MAX_SCOPE_BYTES: usize = 1 << 20;

/// Mutating methods block on disk I/O and must be called one at a time.
pub(crate) struct GrantTable {
    records: Records,
    /// Held briefly, never across disk I/O.
    grants: RwLock<HashMap<GrantScope, Arc<Grants>>>,
    changes: watch::Sender<()>,
}

impl GrantTable {
    /// Loads the stored grants, and deletes those whose scope no longer exists.
    pub(crate) fn open(records: Records, exists: impl Fn(&GrantScope) -> bool) -> Result<Self, BrokerError> {
        let mut grants = HashMap::new();
        for (key, stored) in records.scan::<Grants>(GRANTS, "")? {
            let scope = scope_of(&key)?;
            match exists(&scope) {
                true => drop(grants.insert(scope, Arc::new(stored))),
                false => records.delete(GRANTS, &key)?,
            }
        }
        Ok(Self { records, grants: RwLock::new(grants), changes: watch::Sender::new(()) })
    }

    pub(crate) fn get(&self, scope: &GrantScope) -> Option<Arc<Grants>> {
        self.grants.read().get(scope).cloned()
    }

    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    pub(crate) fn put(&self, scope: GrantScope, grants: Grants) -> Result<(), BrokerError> {
        let bytes = serde_json::to_vec(&grants).map_or(0, |json| json.len());
        if bytes > MAX_SCOPE_BYTES {
            return Err(BrokerError::Invalid(format!(
                "the grants would have {bytes} bytes, but the limit is {MAX_SCOPE_BYTES}"
            )));
        }
        self.records.put(GRANTS, key(&scope), &grants)?;
        self.grants.write().insert(scope, Arc::new(grants));
        self.changes.send_replace(());
        Ok(())
    }

    /// Deletes the grants of a deleted scope. They stop applying even if the write fails.
    pub(crate) fn delete(&self, scope: &GrantScope) -> Result<(), BrokerError> {
        if self.grants.write().remove(scope).is_none() {
            return Ok(());
        }
        self.changes.send_replace(());
        Ok(self.records.delete(GRANTS, key(scope))?)
    }
}

fn key(scope: &GrantScope) -> &str {
    match scope {
        GrantScope::Tenant(tenant) => tenant,
        GrantScope::Namespace(namespace) => namespace.as_str(),
        GrantScope::Topic(topic) => topic.as_str(),
    }
}

fn scope_of(key: &str) -> Result<GrantScope, BrokerError> {
    Ok(match key.matches('/').count() {
        0 => GrantScope::Tenant(key.to_owned()),
        1 => GrantScope::Namespace(NamespaceName::new(key)?),
        _ => GrantScope::Topic(TopicName::new(key)?),
    })
}
