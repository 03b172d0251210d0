//! The cluster's tenant admins and grants, for weir's admin API. They are cached for a few seconds.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::OnceCell;
use tracing::warn;
use weir_inspect::ToolError;
use weir_types::NamespaceName;
use weir_types::access::{Action, GrantScope, Grants};

use crate::Gateway;

/// Time for which an answer or a failure is used, counted from the request.
const MAX_AGE: Duration = Duration::from_secs(5);

/// Maximum number of cached tenants and namespaces.
const MAX_ENTRIES: usize = 256;

/// The actions of each role. Those that weir does not know are skipped later.
type Actions = BTreeMap<String, Vec<Value>>;

/// The relevant fields of Pulsar's `TenantInfo` and of its `Policies` for a namespace.
///
/// The policies include the grants on topics. Unlike a topic's own route, they have them for topics that do not
/// exist yet.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Document {
    #[serde(rename = "adminRoles")]
    admin_roles: Option<BTreeSet<String>>,
    auth_policies: AuthPolicies,
    subscription_auth_mode: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AuthPolicies {
    namespace_auth: Actions,
    destination_auth: HashMap<String, Actions>,
    subscription_auth_roles: BTreeMap<String, BTreeSet<String>>,
}

/// The grants of a tenant or a namespace, and those of its topics by their full names.
struct Fetched {
    own: Arc<Grants>,
    topics: HashMap<String, Arc<Grants>>,
}

/// The result of one request, which concurrent callers share. `None` is a failure.
type Answer = Arc<OnceCell<Option<Fetched>>>;

/// Recent answers by their paths in the admin API, with the times of their requests.
#[derive(Default)]
pub(crate) struct GrantCache(Mutex<HashMap<String, (Instant, Answer)>>);

impl Gateway {
    /// Returns the cluster's grants for a scope. A scope that does not exist has none.
    ///
    /// # Errors
    /// Fails if the cluster does not supply them. The cause is only logged, because the caller is not authorized
    /// yet.
    pub async fn grants(&self, scope: &GrantScope) -> Result<Arc<Grants>, ToolError> {
        let Some(path) = path(scope) else { return Ok(Arc::default()) };
        let fetch = || async {
            let document = self.rest.get_path::<Document>(&path, None).await;
            let document = document.inspect_err(|error| warn!(reason = error.text, "cannot read grants"));
            document.ok().map(|found| Fetched::from(found.unwrap_or_default()))
        };
        let answer = self.grants.answer(&path, Instant::now());
        let fetched = answer.get_or_init(fetch).await.as_ref().ok_or_else(|| {
            let text = "cannot read the grants from the cluster, which requires gateway.pulsar-admin-url and a \
                        superuser role for the gateway; weir's log has the cause";
            ToolError::Cluster(text.to_owned())
        })?;
        Ok(match scope {
            GrantScope::Topic(topic) => fetched.topics.get(topic.as_str()).cloned().unwrap_or_default(),
            GrantScope::Tenant(_) | GrantScope::Namespace(_) => Arc::clone(&fetched.own),
        })
    }
}

impl GrantCache {
    /// Returns the current answer for a path, or an empty one for the caller to fill.
    fn answer(&self, path: &str, now: Instant) -> Answer {
        let mut entries = self.0.lock();
        if let Some((_, answer)) = entries.get(path).filter(|(requested, _)| now - *requested < MAX_AGE) {
            return Arc::clone(answer);
        }
        entries.retain(|_, (requested, _)| now - *requested < MAX_AGE);
        let answer = Answer::default();
        if entries.len() < MAX_ENTRIES {
            entries.insert(path.to_owned(), (now, Arc::clone(&answer)));
        }
        answer
    }
}

/// Returns the path of the document that has a scope's grants, or `None` if no URL can name the scope.
fn path(scope: &GrantScope) -> Option<String> {
    let path = match scope {
        GrantScope::Tenant(tenant) => {
            format!("tenants/{}", NamespaceName::new(&format!("{tenant}/any")).ok()?.tenant())
        }
        GrantScope::Namespace(namespace) => format!("namespaces/{namespace}"),
        GrantScope::Topic(topic) => format!("namespaces/{}", topic.namespace()),
    };
    path.split('/').all(|segment| segment != "." && segment != "..").then_some(path)
}

impl From<Document> for Fetched {
    fn from(Document { admin_roles, auth_policies: policies, subscription_auth_mode }: Document) -> Self {
        let on_topic = |(topic, actions)| (topic, Arc::new(with_actions(actions)));
        let own = Grants {
            admins: admin_roles.unwrap_or_default(),
            subscriptions: policies.subscription_auth_roles,
            subscription_prefix: subscription_auth_mode.is_some_and(|mode| mode != "None"),
            ..with_actions(policies.namespace_auth)
        };
        Self { own: Arc::new(own), topics: policies.destination_auth.into_iter().map(on_topic).collect() }
    }
}

fn with_actions(actions: Actions) -> Grants {
    let known =
        |names: Vec<Value>| names.into_iter().filter_map(|name| Action::deserialize(name).ok()).collect();
    Grants {
        actions: actions.into_iter().map(|(role, names)| (role, known(names))).collect(),
        ..Grants::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cache_is_bounded_in_time_and_size() {
        let (cache, start) = (GrantCache::default(), Instant::now());
        let first = cache.answer("first", start);
        for n in 0..2 * MAX_ENTRIES {
            cache.answer(&n.to_string(), start);
        }
        assert_eq!(cache.0.lock().len(), MAX_ENTRIES);
        assert!(Arc::ptr_eq(&first, &cache.answer("first", start + MAX_AGE / 2)));
        assert!(!Arc::ptr_eq(&first, &cache.answer("first", start + MAX_AGE)));
        assert_eq!(cache.0.lock().len(), 1);
    }

    #[test]
    fn reads_the_policies_of_a_namespace() {
        let policies = json!({
            "auth_policies": {
                "namespace_auth": { "a": ["consume", "future"] },
                "destination_auth": { "persistent://t/n/x": { "b": ["produce"] } },
                "subscription_auth_roles": { "s": ["a"] },
            },
            "subscription_auth_mode": "Prefix",
            "deleted": false,
        });
        let Fetched { own, topics } = Document::deserialize(policies).unwrap().into();
        let grants = |json| Arc::new(Grants::deserialize::<Value>(json).unwrap());
        let expected = json!({ "actions": { "a": ["consume"] }, "subscriptions": { "s": ["a"] }, "subscription-prefix": true });
        assert_eq!(own, grants(expected));
        assert_eq!(topics["persistent://t/n/x"], grants(json!({ "actions": { "b": ["produce"] } })));
    }

    #[test]
    fn tenant_names_cannot_select_another_path() {
        let path = |tenant: &str| path(&GrantScope::Tenant(tenant.to_owned()));
        assert_eq!(path("a.b").as_deref(), Some("tenants/a.b"));
        for tenant in ["", ".", "..", "a/b", "a?b", "%2e"] {
            assert_eq!(path(tenant), None, "{tenant:?}");
        }
    }
}
