//! Properties of clients that do not say them where they count.
//!
//! Clients that send none with a listing (C++, Python, Go, Rust) are given those of a configured rule. A watch has
//! no properties on the wire at all: it takes those that its client has sent with the listing of the same
//! namespace and pattern, or the rule's. After a reconnect a client watches without listing first. If its version
//! cannot send properties, it has none. Otherwise they are unknown until it lists, and that is an error here.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weir_extension::{ListRequest, Mode, NamespaceName, TopicName};

use super::{ListError, Query, WatchRequest};

type Properties = BTreeMap<String, String>;

/// `[[listing.rules]]`: properties for clients that send none. The first rule that fits is taken.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Rule {
    /// The namespace that is asked for; any, if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<NamespaceName>,
    /// What the version that the client tells of itself begins with, as in "Pulsar-CPP"; any, if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_version: Option<String>,
    /// What the client has said of one of its subscriptions, at least; nothing need be, if there are none. It is known
    /// once the client has subscribed: what it sees before, the rules behind this one say.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub subscription_properties: Properties,
    /// What the client is taken to have sent.
    pub properties: Properties,
}

/// Who asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    /// Its connection. No two that are open have the same.
    pub connection: u64,
    /// Its machine. A client may list by one connection and watch by another.
    pub peer: String,
    /// What it calls itself.
    pub version: String,
}

impl Client {
    /// Whether this client library sends properties with listings: Java from 4.2.0 (PIP-452), and weir's own.
    pub fn can_send_properties(&self) -> bool {
        if let Some(version) = self.version.strip_prefix("weir-") {
            return version.starts_with(|first: char| first.is_ascii_digit());
        }
        let Some(version) = self.version.strip_prefix("Pulsar-Java-v") else { return false };
        let mut numbers = version.split('.').map(|number| number.parse::<u32>().unwrap_or(0));
        (numbers.next(), numbers.next()) >= (Some(4), Some(2))
    }
}

/// The most lists that are remembered of one connection, and the most bytes of their properties and patterns.
const MOST_LISTS: usize = 64;
const MOST_BYTES: usize = 64 << 10;

/// The most different properties of subscriptions that are remembered of one connection.
const MOST_SUBSCRIPTIONS: usize = 16;

/// What clients have sent, as long as they are there.
#[derive(Default)]
pub(super) struct Clients {
    connections: Mutex<HashMap<u64, Remembered>>,
}

struct Remembered {
    client: Client,
    lists: HashMap<(NamespaceName, String), Sent>,
    /// Digests of the topics that it last asked for by name. They are not in `lists`, because Java asks for every
    /// partitioned topic in this way.
    named: VecDeque<u64>,
    /// Properties of its subscriptions.
    subscriptions: BTreeSet<Properties>,
    /// Of lists and subscriptions.
    bytes: usize,
    /// There were more lists than are remembered.
    is_full: bool,
}

/// What was sent with the listings of one namespace and pattern.
enum Sent {
    /// There was none: the client has asked where the list is watched, and would list by this connection, too.
    Nothing,
    Always(Properties),
    Differently,
}

impl Rule {
    /// Whether it is taken wherever the other one would be: behind it that one has no effect.
    pub fn covers(&self, other: &Self) -> bool {
        let version = self.client_version.as_deref();
        self.namespace.as_ref().is_none_or(|own| other.namespace.as_ref() == Some(own))
            && version.is_none_or(|own| other.client_version.as_ref().is_some_and(|its| its.starts_with(own)))
            && self
                .subscription_properties
                .iter()
                .all(|(key, value)| other.subscription_properties.get(key) == Some(value))
    }

    fn fits(&self, client: &Client, namespace: &NamespaceName) -> bool {
        self.namespace.as_ref().is_none_or(|own| own == namespace)
            && self.client_version.as_deref().is_none_or(|own| client.version.starts_with(own))
    }
}

/// What is part of most patterns and of hardly a name; a dot is part of both.
const OF_PATTERNS: &[char] = &['*', '+', '?', '[', '(', '{', '|', '\\', '^', '$'];

/// What RE2 puts a backslash before, where it quotes.
const QUOTED: &[char] = &['\\', '.', '+', '*', '?', '(', ')', '|', '[', ']', '{', '}', '^', '$'];

/// The topic whose partitions a listing asks for: by it a Java client finds those of a topic that it was given. Its
/// pattern is the topic's name, quoted. It sends no properties, whatever the consumer has, and must not be narrowed.
///
/// Source: Pulsar `PulsarClientImpl.getPartitionsForTopic`. The wire of 4.2.4 has the name as RE2 quotes it, `^a\.b$`;
/// Java's own way is `^\Qa.b\E$`.
pub(super) fn named_topic(query: &Query) -> Option<String> {
    quoted_name(query.pattern.as_deref().filter(|_| query.request.properties.is_empty())?)
}

/// Returns the name that a pattern quotes, if the pattern is nothing but that name between `^` and `$`.
pub(super) fn quoted_name(pattern: &str) -> Option<String> {
    let quoted = pattern.strip_prefix('^')?.strip_suffix('$')?;
    if let Some(name) = quoted.strip_prefix(r"\Q").and_then(|rest| rest.strip_suffix(r"\E")) {
        return (!name.contains(r"\E")).then(|| name.to_owned());
    }
    let (mut name, mut rest) = (String::with_capacity(quoted.len()), quoted.chars());
    while let Some(next) = rest.next() {
        name.push(match next {
            '\\' => rest.next().filter(|quoted| QUOTED.contains(quoted))?,
            plain if QUOTED.contains(&plain) => return None,
            plain => plain,
        });
    }
    Some(name)
}

fn digest(name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

/// How many bytes properties have.
fn bytes(properties: &Properties) -> usize {
    properties.iter().map(|(key, value)| key.len() + value.len()).sum()
}

impl Remembered {
    fn new(client: &Client) -> Self {
        Self {
            client: client.clone(),
            lists: HashMap::new(),
            named: VecDeque::new(),
            subscriptions: BTreeSet::new(),
            bytes: 0,
            is_full: false,
        }
    }

    /// Whether there is room for so many bytes more, which are taken then.
    fn takes(&mut self, bytes: usize) -> bool {
        let takes = self.bytes + bytes <= MOST_BYTES;
        if takes {
            self.bytes += bytes;
        }
        takes
    }

    /// Remembers a list with so many bytes of properties, if there is room.
    fn put(&mut self, list: (NamespaceName, String), sent: Sent, bytes: usize) {
        let has_place = self.lists.len() < MOST_LISTS || self.lists.contains_key(&list);
        if has_place && self.takes(list.1.len() + bytes) {
            self.lists.insert(list, sent);
        } else {
            self.is_full = true;
        }
    }

    /// Whether this is another connection of the same client, as far as can be told.
    fn is_akin(&self, client: &Client) -> bool {
        self.client.peer == client.peer && self.client.version == client.version
    }
}

impl Clients {
    /// Gives a client properties, if it sends none and a rule does.
    fn given(
        &self,
        rules: &[Rule],
        client: &Client,
        namespace: &NamespaceName,
        sent: Properties,
    ) -> Properties {
        if !sent.is_empty() {
            return sent;
        }
        let said = |wanted: &Properties| wanted.is_empty() || self.has_said(client, wanted);
        let mut fitting = rules.iter().filter(|rule| rule.fits(client, namespace));
        let rule = fitting.find(|rule| said(&rule.subscription_properties));
        rule.map(|rule| rule.properties.clone()).unwrap_or_default()
    }

    /// Whether one of the client's subscriptions has all these properties.
    fn has_said(&self, client: &Client, wanted: &Properties) -> bool {
        let connections = self.connections.lock();
        let subscriptions = connections.values().filter(|known| known.is_akin(client));
        let mut subscriptions = subscriptions.flat_map(|known| &known.subscriptions);
        subscriptions.any(|said| wanted.iter().all(|(key, value)| said.get(key) == Some(value)))
    }

    /// Notes what a client says of a subscription, if a rule asks for such things.
    pub(super) fn subscribes(&self, rules: &[Rule], client: &Client, properties: Properties) {
        if properties.is_empty() || rules.iter().all(|rule| rule.subscription_properties.is_empty()) {
            return;
        }
        let mut connections = self.connections.lock();
        let known = connections.entry(client.connection).or_insert_with(|| Remembered::new(client));
        if known.subscriptions.len() < MOST_SUBSCRIPTIONS
            && !known.subscriptions.contains(&properties)
            && known.takes(bytes(&properties))
        {
            known.subscriptions.insert(properties);
        }
    }

    /// Notes what a client sends, and gives it what it does not.
    pub(super) fn asks(
        &self,
        rules: &[Rule],
        client: &Client,
        query: Query,
        longest_pattern: usize,
    ) -> Query {
        let Query { request, pattern, hash } = query;
        if let Some(pattern) = &pattern
            && pattern.len() <= longest_pattern.saturating_mul(4)
        {
            self.remember(client, &request, pattern);
        }
        let properties = self.given(rules, client, &request.namespace, request.properties);
        Query { request: ListRequest { properties, ..request }, pattern, hash }
    }

    /// Notes that a client lists one topic by its name, without properties. It may watch the same pattern next.
    pub(super) fn asks_by_name(&self, client: &Client, name: &str) {
        let mut connections = self.connections.lock();
        let remembered = connections.entry(client.connection).or_insert_with(|| Remembered::new(client));
        if remembered.named.len() == MOST_LISTS {
            remembered.named.pop_front();
        }
        remembered.named.push_back(digest(name));
    }

    /// Notes that a client asks where a topic is, if that may be a pattern: a Java client does so before it watches,
    /// by the connection that it lists by.
    ///
    /// Source: Pulsar `TopicsPattern.topicLookupNameForTopicListWatcherPlacement`.
    pub(super) fn looks_up(&self, client: &Client, topic: &TopicName, as_sent: &str) {
        if !as_sent.contains(OF_PATTERNS) {
            return;
        }
        let mut connections = self.connections.lock();
        let remembered = connections.entry(client.connection).or_insert_with(|| Remembered::new(client));
        let list = (topic.namespace(), as_sent.to_owned());
        if !remembered.lists.contains_key(&list) {
            remembered.put(list, Sent::Nothing, 0);
        }
    }

    fn remember(&self, client: &Client, request: &ListRequest, pattern: &str) {
        let mut connections = self.connections.lock();
        let remembered = connections.entry(client.connection).or_insert_with(|| Remembered::new(client));
        let list = (request.namespace.clone(), pattern.to_owned());
        match remembered.lists.get_mut(&list) {
            Some(Sent::Always(properties)) if *properties == request.properties => {}
            Some(sent @ (Sent::Always(_) | Sent::Differently)) => *sent = Sent::Differently,
            Some(Sent::Nothing) | None => {
                let properties = request.properties.clone();
                let bytes = bytes(&properties);
                remembered.put(list, Sent::Always(properties), bytes);
            }
        }
    }

    /// What a client's watch is to be asked with.
    ///
    /// # Errors
    /// When it cannot be told which properties the client has.
    pub(super) fn watches(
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
        // No rule applies to a listing by name either.
        let properties = if name.is_some() { sent } else { self.given(rules, client, &namespace, sent) };
        Ok(WatchRequest { request: ListRequest { namespace, mode: Mode::Persistent, properties }, pattern })
    }

    /// What the client sent with listings of this namespace and pattern: by this connection, or else by others
    /// of the same machine and version. `name` is the digest of the name that the pattern quotes, if it quotes one.
    ///
    /// # Errors
    /// When that is not one thing; or nothing, which a client that has only connected anew may have, too.
    fn sent(
        &self,
        client: &Client,
        list: &(NamespaceName, String),
        name: Option<u64>,
    ) -> Result<Properties, ListError> {
        let pattern = super::cut(&list.1);
        let without_properties = Sent::Always(Properties::new());
        let connections = self.connections.lock();
        let sent_by = |connection: &u64| {
            let known = connections.get(connection)?;
            match known.lists.get(list) {
                None | Some(Sent::Nothing) if name.is_some_and(|name| known.named.contains(&name)) => {
                    Some(&without_properties)
                }
                sent => sent,
            }
        };
        if let Some(Sent::Always(properties)) = sent_by(&client.connection) {
            return Ok(properties.clone());
        }
        let mut found: Option<&Properties> = None;
        for known in connections.values().filter(|known| known.is_akin(client)) {
            match sent_by(&known.client.connection) {
                Some(Sent::Always(properties)) if found.is_none_or(|known| known == properties) => {
                    found = Some(properties);
                }
                // It may be the one that this client would list by.
                Some(Sent::Nothing) => return Err(ListError::UnlistedWatch { pattern }),
                Some(Sent::Always(_) | Sent::Differently) => {
                    return Err(ListError::AmbiguousWatch { pattern });
                }
                None if known.is_full => return Err(ListError::AmbiguousWatch { pattern }),
                None => {}
            }
        }
        found.cloned().ok_or(ListError::UnlistedWatch { pattern })
    }

    /// Forgets a connection that has ended.
    pub(super) fn forget(&self, connection: u64) {
        self.connections.lock().remove(&connection);
    }
}

#[cfg(test)]
mod tests;
