//! Listing properties for clients that cannot send them with a request.
//!
//! Clients that send no properties with a listing (C++, Python, Go, Rust) get those of a configured rule. The
//! watch command has no properties at all, so a watch uses those from the client's listing of the same
//! namespace and pattern, or those of a rule. After a reconnect, a client watches without listing first. If
//! its version cannot send properties, it has none. Otherwise they are unknown until it lists, and the watch
//! is rejected.
//!
//! A rule that names a role also overrides what the client sends. Nothing that is recorded for one role is
//! used for another.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use weir_types::{ListRequest, Mode, NamespaceName, TopicName};

use super::Query;
use super::error::{ListError, truncate};
use super::watching::WatchRequest;
use crate::client::Client;
use crate::config::Rule;
use crate::pattern::quoted_name;

type Properties = BTreeMap<String, String>;

/// Maximum number of lists recorded per connection, and maximum total bytes of their properties and patterns.
const MAX_LISTS: usize = 64;
const MAX_BYTES: usize = 64 << 10;

/// Maximum number of distinct subscription property sets recorded per connection.
const MAX_SUBSCRIPTIONS: usize = 16;

/// The recorded requests of open connections.
#[derive(Default)]
pub(super) struct ClientRegistry {
    connections: Mutex<HashMap<u64, ConnectionState>>,
}

#[derive(Default)]
struct ConnectionState {
    client: Client,
    lists: HashMap<(NamespaceName, String), ListedProperties>,
    /// Digests of the topics most recently requested by name. They are not in `lists`, because the Java
    /// client requests every partitioned topic this way.
    named: VecDeque<u64>,
    /// The properties of the connection's subscriptions.
    subscriptions: BTreeSet<Properties>,
    /// Total size of `lists` and `subscriptions`.
    bytes: usize,
    /// Set if a list was not recorded because of the limits.
    is_full: bool,
}

/// The properties sent with the listings of one namespace and pattern.
enum ListedProperties {
    /// The client has looked up the pattern on this connection, and would also list on it, but has not yet
    /// done so.
    LookupOnly,
    Consistent(Properties),
    Conflicting,
}

/// Characters that occur in most patterns and rarely in names. The dot is omitted because it occurs in both.
const PATTERN_CHARS: &[char] = &['*', '+', '?', '[', '(', '{', '|', '\\', '^', '$'];

/// Returns the topic name if the query requests the partitions of one topic. The Java client does this for a
/// topic that a listing returned. The pattern is the quoted name and the request has no properties, even if
/// the consumer has some, so the result must not be narrowed.
///
/// Source: Pulsar `PulsarClientImpl.getPartitionsForTopic`. Version 4.2.4 sends the name quoted by RE2,
/// `^a\.b$`. Java's own quoting is `^\Qa.b\E$`.
pub(super) fn named_topic(query: &Query) -> Option<String> {
    quoted_name(query.pattern.as_deref().filter(|_| query.request.properties.is_empty())?)
}

fn digest(name: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(name)
}

/// Returns the total length of the keys and values.
fn bytes(properties: &Properties) -> usize {
    properties.iter().map(|(key, value)| key.len() + value.len()).sum()
}

impl ConnectionState {
    /// Reserves `bytes` if they fit within the limit, and returns whether they did.
    fn reserve(&mut self, bytes: usize) -> bool {
        let fits = self.bytes + bytes <= MAX_BYTES;
        if fits {
            self.bytes += bytes;
        }
        fits
    }

    /// Records a list whose properties have `bytes` bytes, if the limits allow it.
    fn put(&mut self, list: (NamespaceName, String), sent: ListedProperties, bytes: usize) {
        let has_slot = self.lists.len() < MAX_LISTS || self.lists.contains_key(&list);
        if has_slot && self.reserve(list.1.len() + bytes) {
            self.lists.insert(list, sent);
        } else {
            self.is_full = true;
        }
    }

    fn record_properties(&mut self, ListRequest { namespace, properties, .. }: &ListRequest, pattern: &str) {
        let list = (namespace.clone(), pattern.to_owned());
        match self.lists.get_mut(&list) {
            Some(ListedProperties::Consistent(sent)) if sent == properties => {}
            Some(ListedProperties::LookupOnly) | None => {
                self.put(list, ListedProperties::Consistent(properties.clone()), bytes(properties));
            }
            Some(sent) => *sent = ListedProperties::Conflicting,
        }
    }

    /// Returns whether this connection appears to belong to the same client.
    fn is_same_client(&self, client: &Client) -> bool {
        self.client.peer == client.peer
            && self.client.version == client.version
            && self.client.role == client.role
    }
}

impl ClientRegistry {
    /// Locks the state of the client's connection, which is created on first use.
    fn state(&self, client: &Client) -> MappedMutexGuard<'_, ConnectionState> {
        let new = || ConnectionState { client: client.clone(), ..ConnectionState::default() };
        MutexGuard::map(self.connections.lock(), |all| all.entry(client.connection).or_insert_with(new))
    }

    /// Returns the properties for the lister. The first matching rule for the client's role overrides those
    /// that it sent. Without such a rule, a client that sent none gets those of the first matching rule.
    fn effective_properties(
        &self,
        rules: &[Rule],
        client: &Client,
        namespace: &NamespaceName,
        mut sent: Properties,
    ) -> Properties {
        sent.extend(self.role_properties(rules, client, namespace));
        if sent.is_empty() { self.first_rule_properties(rules.iter(), client, namespace) } else { sent }
    }

    /// Returns the properties of the first matching rule that names the client's role, if any.
    pub(super) fn role_properties(
        &self,
        rules: &[Rule],
        client: &Client,
        namespace: &NamespaceName,
    ) -> Properties {
        self.first_rule_properties(rules.iter().filter(|rule| rule.role.is_some()), client, namespace)
    }

    fn first_rule_properties<'r>(
        &self,
        rules: impl Iterator<Item = &'r Rule>,
        client: &Client,
        namespace: &NamespaceName,
    ) -> Properties {
        let is_subscribed =
            |wanted: &Properties| wanted.is_empty() || self.has_subscription_with(client, wanted);
        let mut matching = rules.filter(|rule| rule.matches(client, namespace));
        let rule = matching.find(|rule| is_subscribed(&rule.subscription_properties));
        rule.map(|rule| rule.properties.clone()).unwrap_or_default()
    }

    /// Returns whether one of the client's subscriptions has all of these properties.
    fn has_subscription_with(&self, client: &Client, wanted: &Properties) -> bool {
        let connections = self.connections.lock();
        let subscriptions = connections.values().filter(|state| state.is_same_client(client));
        let mut subscriptions = subscriptions.flat_map(|state| &state.subscriptions);
        subscriptions
            .any(|subscription| wanted.iter().all(|(key, value)| subscription.get(key) == Some(value)))
    }

    /// Records a subscription's properties, if any rule matches on subscription properties.
    pub(super) fn record_subscription(&self, rules: &[Rule], client: &Client, properties: Properties) {
        if properties.is_empty() || rules.iter().all(|rule| rule.subscription_properties.is_empty()) {
            return;
        }
        let mut state = self.state(client);
        if state.subscriptions.len() < MAX_SUBSCRIPTIONS
            && !state.subscriptions.contains(&properties)
            && state.reserve(bytes(&properties))
        {
            state.subscriptions.insert(properties);
        }
    }

    /// Records a listing request, and applies the rules to it.
    pub(super) fn record_listing(
        &self,
        rules: &[Rule],
        client: &Client,
        query: Query,
        max_pattern_length: usize,
    ) -> Query {
        let Query { request, pattern, hash } = query;
        if let Some(pattern) = &pattern
            && pattern.len() <= max_pattern_length.saturating_mul(4)
        {
            self.state(client).record_properties(&request, pattern);
        }
        let properties = self.effective_properties(rules, client, &request.namespace, request.properties);
        Query { request: ListRequest { properties, role: client.role.clone(), ..request }, pattern, hash }
    }

    /// Records that a client listed one topic by name, without properties. It may watch the same pattern
    /// next.
    pub(super) fn record_listing_by_name(&self, client: &Client, name: &str) {
        let mut state = self.state(client);
        if state.named.len() == MAX_LISTS {
            state.named.pop_front();
        }
        state.named.push_back(digest(name));
    }

    /// Records a lookup whose name may be a pattern. The Java client does such a lookup before it watches, on
    /// the connection that it lists on.
    ///
    /// Source: Pulsar `TopicsPattern.topicLookupNameForTopicListWatcherPlacement`.
    pub(super) fn record_lookup(&self, client: &Client, topic: &TopicName, as_sent: &str) {
        if !as_sent.contains(PATTERN_CHARS) {
            return;
        }
        let mut state = self.state(client);
        let list = (topic.namespace(), as_sent.to_owned());
        if !state.lists.contains_key(&list) {
            state.put(list, ListedProperties::LookupOnly, 0);
        }
    }

    /// Builds the request for a client's watch.
    ///
    /// # Errors
    /// If the client's properties cannot be determined.
    pub(super) fn watch_request(
        &self,
        rules: &[Rule],
        client: &Client,
        namespace: NamespaceName,
        pattern: String,
    ) -> Result<WatchRequest, ListError> {
        let list = (namespace, pattern);
        let name = quoted_name(&list.1);
        let sent = match self.sent(client, &list, name.as_deref().map(digest)) {
            Err(ListError::UnlistedWatch { .. }) if !client.can_send_properties() => Properties::new(),
            sent => sent?,
        };
        let (namespace, pattern) = list;
        // As with a listing by name, rules do not apply.
        let properties = if name.is_some() && sent.is_empty() {
            sent
        } else {
            self.effective_properties(rules, client, &namespace, sent)
        };
        Ok(WatchRequest {
            request: ListRequest { namespace, mode: Mode::Persistent, properties, role: client.role.clone() },
            pattern,
        })
    }

    /// Returns the properties that the client sent when listing this namespace and pattern, on this
    /// connection or else on others with the same host, version and role. `name` is the digest of the name
    /// that the pattern quotes, if any.
    ///
    /// # Errors
    /// If the listings had different properties, or if there was none, as after a reconnect.
    fn sent(
        &self,
        client: &Client,
        list: &(NamespaceName, String),
        name: Option<u64>,
    ) -> Result<Properties, ListError> {
        let pattern = truncate(&list.1);
        let without_properties = ListedProperties::Consistent(Properties::new());
        let connections = self.connections.lock();
        let sent_by = |connection: &u64| {
            let state = connections.get(connection)?;
            match state.lists.get(list) {
                None | Some(ListedProperties::LookupOnly)
                    if name.is_some_and(|name| state.named.contains(&name)) =>
                {
                    Some(&without_properties)
                }
                sent => sent,
            }
        };
        if let Some(ListedProperties::Consistent(properties)) = sent_by(&client.connection) {
            return Ok(properties.clone());
        }
        let mut found: Option<&Properties> = None;
        for state in connections.values().filter(|state| state.is_same_client(client)) {
            match sent_by(&state.client.connection) {
                Some(ListedProperties::Consistent(properties))
                    if found.is_none_or(|found| found == properties) =>
                {
                    found = Some(properties);
                }
                // This may be the connection on which the client would list.
                Some(ListedProperties::LookupOnly) => return Err(ListError::UnlistedWatch { pattern }),
                Some(ListedProperties::Consistent(_) | ListedProperties::Conflicting) => {
                    return Err(ListError::AmbiguousWatch { pattern });
                }
                None if state.is_full => return Err(ListError::AmbiguousWatch { pattern }),
                None => {}
            }
        }
        found.cloned().ok_or(ListError::UnlistedWatch { pattern })
    }

    pub(super) fn remove_connection(&self, connection: u64) {
        self.connections.lock().remove(&connection);
    }
}

#[cfg(test)]
mod tests;
