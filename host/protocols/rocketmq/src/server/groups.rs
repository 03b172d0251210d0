//! Consumer groups: their members and subscriptions, which clients report in a heartbeat every 30 seconds.
//!
//! Most clients send no heartbeat when they reconnect, and their pulls do not carry the subscription.
//! Subscriptions therefore outlive the connections of their group for a while, and the `saved` module
//! persists them across a restart.

mod saved;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use weir_types::ClassName;
use weir_wire::rocketmq::RequestCode;
use weir_wire::rocketmq::body::{ConsumeType, ConsumerData, SubscriptionData};
use weir_wire::rocketmq::header::Group as GroupHeader;

use super::errors::{ErrorKind, RequestError};
use super::message_selector::MessageSelector;
use super::peer::Peer;

/// Maximum number of groups. Each uses a few hundred bytes in addition to its members and subscriptions.
const MAX_GROUPS: usize = 100_000;

/// Maximum number of members per group.
const MAX_MEMBERS: usize = 10_000;

/// Maximum number of subscriptions per group.
const MAX_SUBSCRIPTIONS: usize = 1_000;

/// Maximum bytes of client IDs and subscriptions, across all groups.
const MAX_BYTES: usize = 128 << 20;

/// Approximate memory overhead of a member or subscription, excluding its strings.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// How long subscriptions outlive the last connection of their group. RocketMQ: `channelExpiredTimeout`.
const RETENTION: Duration = Duration::from_secs(120);

/// All groups that have members, or had some recently.
#[derive(Default)]
pub(super) struct Groups {
    /// Locked only briefly.
    state: Mutex<State>,
    /// Held during disk writes and locked before `state`, so that the newest subscriptions are saved last.
    saving: Mutex<()>,
}

#[derive(Default)]
struct State {
    groups: HashMap<String, Group>,
    /// The sum of [`Group::bytes`]. It is an overestimate between the departure of a member and the next
    /// [`Groups::expire`].
    bytes: usize,
    /// The groups whose saved subscriptions are out of date.
    unsaved: HashSet<String>,
}

#[derive(Default)]
struct Group {
    /// Members by client ID.
    members: BTreeMap<String, Arc<Peer>>,
    /// The consumer data of the latest heartbeat from any member.
    last_heartbeat: Option<ConsumerData>,
    /// Subscriptions by topic.
    subscriptions: HashMap<String, Subscription>,
    /// The time when the last member left.
    empty_since: Option<Instant>,
}

#[derive(Clone)]
pub(super) struct Subscription {
    /// When the group first reported the subscription.
    pub(super) since: Instant,
    /// The subscription as a member sent it, without the fields derived from the expression. The newest
    /// version is active.
    pub(super) data: Arc<SubscriptionData>,
    /// The compiled expression or filter class, or the reason why it is invalid.
    selector: Result<MessageSelector, RequestError>,
    /// A newer version that was rejected, with the error. The active version is unchanged.
    rejected: Option<(i64, RequestError)>,
}

impl Subscription {
    /// Returns the filter class that the consumers name, if this is a class filter subscription.
    pub(super) fn class(self) -> Option<ClassName> {
        match self.selector {
            Ok(MessageSelector::Class(class)) => class,
            Ok(MessageSelector::Expression(_)) | Err(_) => None,
        }
    }

    fn new(data: &SubscriptionData) -> Self {
        let data = SubscriptionData { tags_set: Vec::new(), code_set: Vec::new(), ..data.clone() };
        let selector = MessageSelector::new(&data);
        Self { since: Instant::now(), selector, data: Arc::new(data), rejected: None }
    }

    /// Applies `data` if its version is newer, and returns whether it is. An invalid version does not replace
    /// a valid one.
    fn update(&mut self, data: &SubscriptionData) -> bool {
        if data.sub_version <= self.newest() {
            return false;
        }
        let new = Self::new(data);
        match (&self.selector, new.selector) {
            (Ok(_), Err(error)) => self.rejected = Some((data.sub_version, error)),
            (_, selector) => *self = Self { selector, since: self.since, ..new },
        }
        true
    }

    /// Returns the newest known version, whether valid or not.
    fn newest(&self) -> i64 {
        self.rejected.as_ref().map_or(self.data.sub_version, |(version, _)| *version)
    }

    /// Returns the selector for a pull that carries this subscription version.
    pub(super) fn for_version(self, version: i64) -> Result<MessageSelector, RequestError> {
        let invalid = |error: RequestError| {
            let remark = format!("the group's expression is invalid: {}", error.remark);
            RequestError::new(ErrorKind::InvalidSubscription, remark)
        };
        if version <= self.data.sub_version {
            return self.selector.map_err(invalid);
        }
        match self.rejected {
            Some((newest, error)) if version <= newest => Err(invalid(error)),
            _ => {
                let remark = "the consumer's subscription not latest";
                Err(RequestError::new(ErrorKind::SubscriptionOutdated, remark))
            }
        }
    }
}

impl Groups {
    /// Records a member's heartbeat with its group's subscriptions. Notifies all members if the membership or
    /// the set of topics has changed.
    pub(super) fn join(
        &self,
        peer: &Arc<Peer>,
        client: &str,
        data: &ConsumerData,
    ) -> Result<(), RequestError> {
        let name = &data.group_name;
        let too_many = |what: &str, limit: usize| {
            RequestError::new(ErrorKind::Busy, format!("there are too many {what}; the limit is {limit}"))
        };
        let state = &mut *self.state.lock();
        let existing = state.groups.get(name);
        if existing.is_none() && state.groups.len() >= MAX_GROUPS {
            return Err(too_many("groups", MAX_GROUPS));
        }
        if data.subscription_data_set.len() > MAX_SUBSCRIPTIONS {
            return Err(too_many("subscriptions in the group", MAX_SUBSCRIPTIONS));
        }
        let is_member = existing.is_some_and(|group| group.members.contains_key(client));
        if !is_member && existing.is_some_and(|group| group.members.len() >= MAX_MEMBERS) {
            return Err(too_many("members in the group", MAX_MEMBERS));
        }
        let last_heartbeat = existing.and_then(|group| group.last_heartbeat.as_ref());
        let grows = !is_member
            || last_heartbeat.is_none_or(|last_heartbeat| bytes_of(data) > bytes_of(last_heartbeat));
        if grows && state.bytes >= MAX_BYTES {
            return Err(too_many("bytes of subscriptions", MAX_BYTES));
        }
        let group = state.groups.entry(name.clone()).or_default();
        state.bytes = state.bytes.saturating_sub(group.bytes());
        if group.empty_since.take().is_some() {
            // The first new member's subscriptions apply, whatever versions the previous members had.
            group.subscriptions.clear();
        }
        group.last_heartbeat = Some(data.clone());
        let before = group.members.insert(client.to_owned(), Arc::clone(peer));
        let joined = before.is_none_or(|before| before.id != peer.id);
        let topics_changed = group.set_topics(&data.subscription_data_set);
        if group.update(&data.subscription_data_set) || topics_changed {
            state.unsaved.insert(name.clone());
        }
        if topics_changed || joined {
            group.notify_members(name);
        }
        state.bytes += group.bytes();
        Ok(())
    }

    /// Applies the subscriptions that a member returned to a query. This adds and removes no topics, because
    /// a later heartbeat may be more recent than the response.
    pub(super) fn update(&self, name: &str, data: &[SubscriptionData]) {
        let state = &mut *self.state.lock();
        let Some(group) = state.groups.get_mut(name) else { return };
        let before = group.bytes();
        if group.update(data) {
            state.unsaved.insert(name.to_owned());
            state.bytes = (state.bytes + group.bytes()).saturating_sub(before);
        }
    }

    /// Returns whether `version` is newer than the subscription version that the group has reported.
    pub(super) fn is_outdated(&self, name: &str, topic: &str, version: i64) -> bool {
        let state = self.state.lock();
        let existing = state.groups.get(name).and_then(|group| group.subscriptions.get(topic));
        existing.is_some_and(|existing| existing.newest() < version)
    }

    /// Returns the client ID under which a connection is a member of a group.
    pub(super) fn client(&self, name: &str, connection: u64) -> Option<String> {
        let state = self.state.lock();
        let mut members = state.groups.get(name)?.members.iter();
        members.find(|(_, peer)| peer.id == connection).map(|(client, _)| client.clone())
    }

    /// Removes a member from one group. The subscriptions are dropped with the last member.
    pub(super) fn leave_group(&self, client: &str, name: &str) {
        let mut state = self.state.lock();
        if let Some(group) = state.groups.get_mut(name)
            && group.members.remove(client).is_some()
        {
            group.notify_members(name);
            state.remove_if_empty(name);
        }
    }

    /// Drops the subscriptions of a group, unless it has members.
    pub(super) fn delete(&self, name: &str) {
        self.state.lock().remove_if_empty(name);
    }

    /// Removes the clients of a closed connection from all their groups.
    pub(super) fn leave(&self, connection: u64) {
        for (name, group) in &mut self.state.lock().groups {
            let before = group.members.len();
            group.members.retain(|_, peer| peer.id != connection);
            if group.members.len() < before {
                group.notify_members(name);
                group.empty_since = group.members.is_empty().then(Instant::now);
            }
        }
    }

    /// Drops the groups that have had no members for [`RETENTION`].
    fn expire(&self, now: Instant) {
        let state = &mut *self.state.lock();
        let is_expired = |group: &Group| group.empty_since.is_some_and(|since| now >= since + RETENTION);
        let expired = state.groups.extract_if(|_, group| is_expired(group));
        state.unsaved.extend(expired.map(|(name, _)| name));
        state.bytes = state.groups.values().map(Group::bytes).sum();
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.state.lock().groups.keys().cloned().collect()
    }

    /// Returns the client IDs of a group's members; empty if the group does not exist.
    pub(super) fn members(&self, name: &str) -> Vec<String> {
        let state = self.state.lock();
        state.groups.get(name).map_or_else(Vec::new, |group| group.members.keys().cloned().collect())
    }

    /// Returns the consumer type of a group's latest heartbeat.
    pub(super) fn consume_type(&self, name: &str) -> Option<ConsumeType> {
        Some(self.state.lock().groups.get(name)?.last_heartbeat.as_ref()?.consume_type)
    }

    /// Returns the groups that have members and subscribe to a topic. Scans all groups.
    pub(super) fn subscribed_to(&self, topic: &str) -> Vec<String> {
        let state = self.state.lock();
        let online = state.groups.iter().filter(|(_, group)| !group.members.is_empty());
        let subscribed = online.filter(|(_, group)| group.subscriptions.contains_key(topic));
        subscribed.map(|(name, _)| name.clone()).collect()
    }

    /// Returns a group's members by client ID and its latest consumer data, or `None` if it has no members.
    pub(super) fn connections(&self, name: &str) -> Option<(BTreeMap<String, Arc<Peer>>, ConsumerData)> {
        let state = self.state.lock();
        let group = state.groups.get(name).filter(|group| !group.members.is_empty())?;
        Some((group.members.clone(), group.last_heartbeat.clone()?))
    }

    pub(super) fn subscription(&self, name: &str, topic: &str) -> Result<Subscription, RequestError> {
        let missing = |remark| RequestError::new(ErrorKind::SubscriptionNotFound, remark);
        let state = self.state.lock();
        let group = state.groups.get(name).ok_or_else(|| missing("the consumer's group info not exist"))?;
        group
            .subscriptions
            .get(topic)
            .cloned()
            .ok_or_else(|| missing("the consumer's subscription not exist"))
    }
}

impl State {
    fn remove_if_empty(&mut self, name: &str) {
        if let Some(group) = self.groups.get(name).filter(|group| group.members.is_empty()) {
            self.bytes = self.bytes.saturating_sub(group.bytes());
            self.groups.remove(name);
            self.unsaved.insert(name.to_owned());
        }
    }
}

fn bytes_of(data: &ConsumerData) -> usize {
    data.subscription_data_set.iter().map(subscription_bytes).sum()
}

fn subscription_bytes(data: &SubscriptionData) -> usize {
    let tags: usize = data.tags_set.iter().map(|tag| size_of::<String>() + tag.len()).sum();
    let text =
        data.topic.len() + data.sub_string.len() + data.expression_type.as_ref().map_or(0, String::len);
    ENTRY_OVERHEAD_BYTES + text + tags + size_of_val(&data.code_set[..])
}

impl Group {
    /// Adds and drops subscriptions to match the topics in `data`. Returns whether the set of topics changed.
    fn set_topics(&mut self, data: &[SubscriptionData]) -> bool {
        let before = self.subscriptions.len();
        self.subscriptions.retain(|topic, _| data.iter().any(|data| data.topic == *topic));
        let mut changed = self.subscriptions.len() < before;
        for data in data {
            if !self.subscriptions.contains_key(&data.topic) {
                self.subscriptions.insert(data.topic.clone(), Subscription::new(data));
                changed = true;
            }
        }
        changed
    }

    /// Applies newer versions of existing subscriptions. Returns whether there were any.
    fn update(&mut self, data: &[SubscriptionData]) -> bool {
        let mut changed = false;
        for data in data {
            changed |= self.subscriptions.get_mut(&data.topic).is_some_and(|existing| existing.update(data));
        }
        changed
    }

    /// Estimates the group's memory use.
    fn bytes(&self) -> usize {
        let members: usize = self.members.keys().map(|client| ENTRY_OVERHEAD_BYTES + client.len()).sum();
        let active: usize =
            self.subscriptions.values().map(|existing| subscription_bytes(&existing.data)).sum();
        members + active + self.last_heartbeat.as_ref().map_or(0, bytes_of)
    }

    fn notify_members(&self, name: &str) {
        let header = GroupHeader { consumer_group: name.to_owned() };
        for peer in self.members.values() {
            peer.notify(RequestCode::NotifyConsumerIdsChanged, &header, Bytes::new());
        }
    }
}
