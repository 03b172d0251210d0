//! Reading, changing and checking grants.

use std::sync::Arc;

use tokio::sync::watch;
use weir_types::access::{GrantScope, Grants, Permission};

use super::Broker;
use crate::catalogue::Catalogue;
use crate::error::BrokerError;

impl Broker {
    /// Returns the grants of a scope, which are empty if it has none or does not exist.
    pub fn grants(&self, scope: &GrantScope) -> Arc<Grants> {
        self.inner.grants.get(scope).unwrap_or_default()
    }

    /// Returns whether a role that is not a superuser has a permission.
    pub fn is_granted(&self, role: &str, permission: &Permission) -> bool {
        let grants: Vec<_> =
            permission.scopes().iter().filter_map(|scope| self.inner.grants.get(scope)).collect();
        permission.is_granted(role, &grants)
    }

    /// Returns a receiver that is notified after every change to any grant.
    pub fn grant_changes(&self) -> watch::Receiver<()> {
        self.inner.grants.changes()
    }

    /// Changes the grants of a scope, and returns whether they differ from before. The change is active and durable
    /// when this returns.
    ///
    /// # Errors
    /// Fails if the scope does not exist, or its grants would be too large.
    pub async fn change_grants(
        &self,
        scope: GrantScope,
        change: impl FnOnce(&mut Grants) + Send + 'static,
    ) -> Result<bool, BrokerError> {
        self.change(move |inner| {
            check_exists(&inner.catalogue, &scope)?;
            let before = inner.grants.get(&scope).unwrap_or_default();
            let mut grants = Grants::clone(&before);
            change(&mut grants);
            if grants == *before {
                return Ok(false);
            }
            inner.grants.put(scope, grants).map(|()| true)
        })
        .await
    }
}

pub(super) fn check_exists(catalogue: &Catalogue, scope: &GrantScope) -> Result<(), BrokerError> {
    match scope {
        GrantScope::Tenant(tenant) => catalogue.namespaces(tenant).map(drop),
        GrantScope::Namespace(namespace) => catalogue.check_namespace(namespace),
        GrantScope::Topic(topic) => {
            catalogue.info(topic).map(drop).ok_or_else(|| BrokerError::TopicNotFound(topic.to_string()))
        }
    }
}
