//! The roles of a subscription's consumers, which Pulsar's statistics do not have.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use weir_filter::RoleRecord;
use weir_types::TopicName;

/// The roles that use a subscription. `None` is the role of a client without one.
#[derive(Clone, Debug, Default)]
pub struct SubscriptionRoles {
    /// What it has recorded about the role that it serves.
    pub recorded: Option<RoleRecord>,
    /// The name and role of each consumer that is connected to this instance.
    pub connected: BTreeSet<Member>,
}

type Member = (String, Option<String>);

/// A topic or partition, a subscription, and the serial number of a consumer.
type Key = (TopicName, String, u64);

/// The consumers of a gateway, including those without a filter. Clones share them.
#[derive(Clone, Default)]
pub struct Roster(Arc<Mutex<BTreeMap<Key, Member>>>);

/// Keeps a consumer in a [`Roster`].
pub struct RosterEntry(Roster, Key);

impl Roster {
    /// Lists a consumer until the result is dropped. `serial` must be unique.
    pub fn enter(
        &self,
        topic: &TopicName,
        subscription: &str,
        serial: u64,
        name: &str,
        role: Option<&str>,
    ) -> RosterEntry {
        let key = (topic.clone(), subscription.to_owned(), serial);
        self.0.lock().insert(key.clone(), (name.to_owned(), role.map(str::to_owned)));
        RosterEntry(self.clone(), key)
    }

    /// Returns the names and roles of a subscription's consumers.
    pub fn of(&self, topic: &TopicName, subscription: &str) -> BTreeSet<Member> {
        let key = |serial| (topic.clone(), subscription.to_owned(), serial);
        self.0.lock().range(key(0)..=key(u64::MAX)).map(|(_, member)| member.clone()).collect()
    }
}

impl Drop for RosterEntry {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}
