//! Pulsar's permission model: what an operation needs, and the grants that satisfy it.
//!
//! Source: Pulsar `PulsarAuthorizationProvider`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{NamespaceName, TopicName};

/// An action that can be granted. weir stores all of Pulsar's, and checks the first two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "Pulsar's `AuthAction`")]
pub enum Action {
    Produce,
    Consume,
    Functions,
    Sources,
    Sinks,
    Packages,
}

/// What grants are attached to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum GrantScope {
    /// A tenant, which has admins.
    Tenant(String),
    /// A namespace, which has actions and rules for subscriptions.
    Namespace(NamespaceName),
    /// A topic and all its partitions, which have actions.
    Topic(TopicName),
}

/// The grants of one [`GrantScope`]. This is a stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Grants {
    /// The roles that may do everything in the tenant.
    pub admins: BTreeSet<String>,
    /// The actions of each role.
    pub actions: BTreeMap<String, BTreeSet<Action>>,
    /// The only roles that may use a subscription of this name. An empty set restricts nothing.
    pub subscriptions: BTreeMap<String, BTreeSet<String>>,
    /// Whether the name of a subscription must start with the consumer's role.
    pub subscription_prefix: bool,
}

/// What an operation needs. A superuser has every permission, and a tenant's admins have all within it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Being a superuser.
    Superuser,
    /// Being an admin of the tenant.
    TenantAdmin(String),
    /// `produce` or `consume` on the namespace.
    List(NamespaceName),
    /// `produce` or `consume` on the topic or its namespace.
    Lookup(TopicName),
    /// `produce` on the topic or its namespace.
    Produce(TopicName),
    /// `consume` on the topic or its namespace, and the rules for the subscription, if one is named.
    Consume(TopicName, Option<String>),
}

impl Permission {
    /// Returns the scopes whose grants can satisfy it.
    pub fn scopes(&self) -> Vec<GrantScope> {
        let above = |namespace: NamespaceName| {
            vec![GrantScope::Tenant(namespace.tenant().to_owned()), GrantScope::Namespace(namespace)]
        };
        match self {
            Self::Superuser => Vec::new(),
            Self::TenantAdmin(tenant) => vec![GrantScope::Tenant(tenant.clone())],
            Self::List(namespace) => above(namespace.clone()),
            Self::Lookup(topic) | Self::Produce(topic) | Self::Consume(topic, _) => {
                let mut scopes = above(topic.namespace());
                scopes.push(GrantScope::Topic(topic.base()));
                scopes
            }
        }
    }

    /// Returns whether a role that is not a superuser has it. `grants` are those of its [`scopes`](Self::scopes).
    pub fn is_granted(&self, role: &str, grants: &[Arc<Grants>]) -> bool {
        let has =
            |action| grants.iter().any(|it| it.actions.get(role).is_some_and(|all| all.contains(&action)));
        let may_use = |subscription: &String| {
            grants.iter().all(|it| {
                let roles = it.subscriptions.get(subscription);
                roles.is_none_or(|roles| roles.is_empty() || roles.contains(role))
                    && (!it.subscription_prefix || subscription.starts_with(role))
            })
        };
        let is_admin = grants.iter().any(|it| it.admins.contains(role));
        match self {
            Self::Superuser => false,
            Self::TenantAdmin(_) => is_admin,
            Self::List(_) | Self::Lookup(_) => is_admin || has(Action::Produce) || has(Action::Consume),
            Self::Produce(_) => is_admin || has(Action::Produce),
            Self::Consume(_, subscription) => {
                is_admin || has(Action::Consume) && subscription.iter().all(may_use)
            }
        }
    }

    /// Explains a refusal to the client. It names no topic, and is the same whether or not the topic exists.
    pub fn refusal(&self, role: &str) -> String {
        let needed = match self {
            Self::Superuser => "this requires a superuser",
            Self::TenantAdmin(_) => "this requires an admin of the tenant",
            Self::List(_) => "this requires produce or consume on the namespace",
            Self::Lookup(_) => "this requires produce or consume on the topic",
            Self::Produce(_) => "this requires produce on the topic",
            Self::Consume(_, None) => "this requires consume on the topic",
            Self::Consume(_, Some(_)) => "this requires consume on the topic, and access to the subscription",
        };
        format!("role {role:?} is not authorized: {needed}")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn grants(json: serde_json::Value) -> Arc<Grants> {
        Arc::new(serde_json::from_value(json).unwrap())
    }

    #[test]
    fn subscription_rules_narrow_consume_except_for_admins() {
        let topic = TopicName::new("a/b/t").unwrap();
        let consume = |name: &str| Permission::Consume(topic.clone(), Some(name.to_owned()));
        let tenant = grants(json!({ "admins": ["owner"] }));
        let on_topic = grants(json!({ "actions": { "x": ["consume"], "y": ["consume"] } }));
        let listed = grants(json!({ "subscriptions": { "s": ["x", "z"], "open": [] } }));
        let prefixed = grants(json!({ "subscription-prefix": true }));
        for (namespace, subscription, allowed) in [
            (&listed, "s", vec!["owner", "x"]),
            (&listed, "open", vec!["owner", "x", "y"]),
            (&prefixed, "y-1", vec!["owner", "y"]),
        ] {
            let all = [&tenant, namespace, &on_topic].map(Arc::clone);
            let mut roles = vec!["owner", "x", "y", "z"];
            roles.retain(|role| consume(subscription).is_granted(role, &all));
            assert_eq!(roles, allowed, "{subscription}");
        }
    }

    #[test]
    fn partition_has_the_grants_of_its_topic() {
        let scopes = Permission::Produce(TopicName::new("a/b/t-partition-3").unwrap()).scopes();
        assert_eq!(scopes[2], GrantScope::Topic(TopicName::new("a/b/t").unwrap()));
    }
}
