//! Groups of consumers: their members, and what they subscribe to. Clients say it all again every thirty seconds.
//!
//! Most clients send no heartbeat when they reconnect, and their pulls do not carry the subscription. So subscriptions outlive
//! the connections of a group for a while, and `saved` carries them across a restart.

mod saved;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_extension::ClassName;
use weir_wire::rocketmq::RequestCode;
use weir_wire::rocketmq::body::{ConsumerData, SubscriptionData};
use weir_wire::rocketmq::header::Group as GroupHeader;

use super::connection::Peer;
use super::errors::{Fault, Refused};
use super::selection::Wanted;

/// The most groups. Each costs some hundred bytes, and its members and subscriptions.
const MAX_GROUPS: usize = 100_000;

/// The most members of one group.
const MAX_MEMBERS: usize = 10_000;

/// The most subscriptions of one group.
const MAX_SUBSCRIPTIONS: usize = 1_000;

/// The most bytes of client ids and subscriptions, of all groups together.
const MAX_BYTES: usize = 128 << 20;

/// What a member or a subscription takes besides its strings, roughly.
const OVERHEAD: usize = 256;

/// How long subscriptions outlive the last connection of their group. RocketMQ: `channelExpiredTimeout`.
const RETENTION: Duration = Duration::from_secs(120);

/// All groups that have members, or had some recently.
#[derive(Default)]
pub(super) struct Groups {
    /// Held for moments.
    state: Mutex<State>,
    /// Held across the disk, before `state`, so that the newest subscriptions are saved last.
    saving: Mutex<()>,
}

#[derive(Default)]
struct State {
    groups: HashMap<String, Group>,
    /// The sum of [`Group::bytes`]. Too high between the departure of a member and the next [`Groups::expire`].
    bytes: usize,
    /// The groups whose saved subscriptions are out of date.
    unsaved: HashSet<String>,
}

#[derive(Default)]
struct Group {
    /// By client id.
    members: BTreeMap<String, Arc<Peer>>,
    /// What one of them said last.
    said: Option<ConsumerData>,
    /// By topic.
    subscriptions: HashMap<String, Subscription>,
    /// Since when it has had no members.
    deserted: Option<Instant>,
}

/// What a group wants of a topic.
#[derive(Clone)]
pub(super) struct Subscription {
    /// When its group was first heard to have it.
    pub(super) since: Instant,
    /// As a member sent it, without what is derived from the expression. The newest version is active.
    pub(super) data: Arc<SubscriptionData>,
    /// Its expression, compiled, or why it cannot be used.
    selection: Result<Wanted, Refused>,
    /// A newer version that cannot be used, and why: what is in force stays.
    refused: Option<(i64, Refused)>,
}

impl Subscription {
    /// The class that its consumers name, if a class is to judge.
    pub(super) fn class(self) -> Option<ClassName> {
        match self.selection {
            Ok(Wanted::Class(class)) => class,
            Ok(Wanted::Expression(_)) | Err(_) => None,
        }
    }

    fn new(data: &SubscriptionData) -> Self {
        let data = SubscriptionData { tags_set: Vec::new(), code_set: Vec::new(), ..data.clone() };
        Self { since: Instant::now(), selection: Wanted::new(&data), data: Arc::new(data), refused: None }
    }

    /// Takes up a version that is newer, and returns whether it is. One that cannot be used does not displace one that can.
    fn update(&mut self, data: &SubscriptionData) -> bool {
        if data.sub_version <= self.newest() {
            return false;
        }
        let new = Self::new(data);
        match (&self.selection, new.selection) {
            (Ok(_), Err(refused)) => self.refused = Some((data.sub_version, refused)),
            (_, selection) => *self = Self { selection, since: self.since, ..new },
        }
        true
    }

    /// The newest version that is known, whether or not it can be used.
    fn newest(&self) -> i64 {
        self.refused.as_ref().map_or(self.data.sub_version, |(version, _)| *version)
    }

    /// What a pull that knows this version gets.
    pub(super) fn for_version(self, version: i64) -> Result<Wanted, Refused> {
        let unusable = |refused: Refused| {
            let remark = format!("the group's expression cannot be used: {}", refused.remark);
            Refused::new(Fault::Unusable, remark)
        };
        if version <= self.data.sub_version {
            return self.selection.map_err(unusable);
        }
        match self.refused {
            Some((newest, refused)) if version <= newest => Err(unusable(refused)),
            _ => {
                let remark = "the consumer's subscription not latest";
                Err(Refused::new(Fault::Outdated, remark))
            }
        }
    }
}

impl Groups {
    /// A member says that it is there, and what its group subscribes to. The others are told if that is news.
    pub(super) fn join(&self, peer: &Arc<Peer>, client: &str, data: &ConsumerData) -> Result<(), Refused> {
        let name = &data.group_name;
        let too_many = |what: &str, most: usize| {
            Refused::new(Fault::TooMany, format!("there are too many {what}; the limit is {most}"))
        };
        let state = &mut *self.state.lock();
        let known = state.groups.get(name);
        if known.is_none() && state.groups.len() >= MAX_GROUPS {
            return Err(too_many("groups", MAX_GROUPS));
        }
        if data.subscription_data_set.len() > MAX_SUBSCRIPTIONS {
            return Err(too_many("subscriptions of the group", MAX_SUBSCRIPTIONS));
        }
        let is_member = known.is_some_and(|group| group.members.contains_key(client));
        if !is_member && known.is_some_and(|group| group.members.len() >= MAX_MEMBERS) {
            return Err(too_many("members of the group", MAX_MEMBERS));
        }
        let said = known.and_then(|group| group.said.as_ref());
        let grows = !is_member || said.is_none_or(|said| bytes_of(data) > bytes_of(said));
        if grows && state.bytes >= MAX_BYTES {
            return Err(too_many("bytes of subscriptions", MAX_BYTES));
        }
        let group = state.groups.entry(name.clone()).or_default();
        state.bytes = state.bytes.saturating_sub(group.bytes());
        if group.deserted.take().is_some() {
            // The first member decides, whatever versions its predecessors had.
            group.subscriptions.clear();
        }
        group.said = Some(data.clone());
        let before = group.members.insert(client.to_owned(), Arc::clone(peer));
        let joined = before.is_none_or(|before| before.id != peer.id);
        let has_other_topics = group.set_topics(&data.subscription_data_set);
        if group.update(&data.subscription_data_set) || has_other_topics {
            state.unsaved.insert(name.clone());
        }
        if has_other_topics || joined {
            group.tell(name);
        }
        state.bytes += group.bytes();
        Ok(())
    }

    /// A member of a group has said, when it was asked, what it subscribes to. What it has said since of itself may be
    /// newer: so no topic comes or goes by it.
    pub(super) fn update(&self, name: &str, data: &[SubscriptionData]) {
        let state = &mut *self.state.lock();
        let Some(group) = state.groups.get_mut(name) else { return };
        let before = group.bytes();
        if group.update(data) {
            state.unsaved.insert(name.to_owned());
            state.bytes = (state.bytes + group.bytes()).saturating_sub(before);
        }
    }

    /// Whether a member knows a newer version of a subscription than its group has told.
    pub(super) fn is_behind(&self, name: &str, topic: &str, version: i64) -> bool {
        let state = self.state.lock();
        let known = state.groups.get(name).and_then(|group| group.subscriptions.get(topic));
        known.is_some_and(|known| known.newest() < version)
    }

    /// The client of a connection that is a member of a group.
    pub(super) fn client(&self, name: &str, connection: u64) -> Option<String> {
        let state = self.state.lock();
        let mut members = state.groups.get(name)?.members.iter();
        members.find(|(_, peer)| peer.id == connection).map(|(client, _)| client.clone())
    }

    /// A member leaves one group. The subscriptions go with the last member.
    pub(super) fn leave_group(&self, client: &str, name: &str) {
        let mut state = self.state.lock();
        if let Some(group) = state.groups.get_mut(name)
            && group.members.remove(client).is_some()
        {
            group.tell(name);
            state.remove_if_empty(name);
        }
    }

    /// Drops the subscriptions of a group, unless it has members.
    pub(super) fn delete(&self, name: &str) {
        self.state.lock().remove_if_empty(name);
    }

    /// A connection is closed: its clients leave all their groups.
    pub(super) fn leave(&self, connection: u64) {
        for (name, group) in &mut self.state.lock().groups {
            let before = group.members.len();
            group.members.retain(|_, peer| peer.id != connection);
            if group.members.len() < before {
                group.tell(name);
                group.deserted = group.members.is_empty().then(Instant::now);
            }
        }
    }

    /// Drops the groups that have had no members for [`RETENTION`].
    fn expire(&self, now: Instant) {
        let state = &mut *self.state.lock();
        let is_expired = |group: &Group| group.deserted.is_some_and(|since| now >= since + RETENTION);
        let expired = state.groups.extract_if(|_, group| is_expired(group));
        state.unsaved.extend(expired.map(|(name, _)| name));
        state.bytes = state.groups.values().map(Group::bytes).sum();
    }

    /// The names of all groups.
    pub(super) fn names(&self) -> Vec<String> {
        self.state.lock().groups.keys().cloned().collect()
    }

    /// The clients of a group; empty if there is no such group.
    pub(super) fn members(&self, name: &str) -> Vec<String> {
        let state = self.state.lock();
        state.groups.get(name).map_or_else(Vec::new, |group| group.members.keys().cloned().collect())
    }

    /// The groups with members that subscribe to a topic. Looks at all of them.
    pub(super) fn subscribed_to(&self, topic: &str) -> Vec<String> {
        let state = self.state.lock();
        let online = state.groups.iter().filter(|(_, group)| !group.members.is_empty());
        let subscribed = online.filter(|(_, group)| group.subscriptions.contains_key(topic));
        subscribed.map(|(name, _)| name.clone()).collect()
    }

    /// The members of a group, by client id, and what one of them said last; `None` if there is none.
    pub(super) fn connections(&self, name: &str) -> Option<(BTreeMap<String, Arc<Peer>>, ConsumerData)> {
        let state = self.state.lock();
        let group = state.groups.get(name).filter(|group| !group.members.is_empty())?;
        Some((group.members.clone(), group.said.clone()?))
    }

    /// What a group wants of a topic.
    pub(super) fn subscription(&self, name: &str, topic: &str) -> Result<Subscription, Refused> {
        let refuse = |remark: &str| Err(Refused::new(Fault::Unsubscribed, remark));
        let state = self.state.lock();
        let Some(group) = state.groups.get(name) else {
            return refuse("the consumer's group info not exist");
        };
        match group.subscriptions.get(topic) {
            Some(subscription) => Ok(subscription.clone()),
            None => refuse("the consumer's subscription not exist"),
        }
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
    let kind = data.expression_type.as_ref().map_or(0, String::len);
    OVERHEAD + data.topic.len() + data.sub_string.len() + kind + tags + size_of_val(&data.code_set[..])
}

impl Group {
    /// Adds and drops subscriptions to match the topics of `data`. Whether topics came or went.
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

    /// Takes up newer versions of known subscriptions. Whether there were any.
    fn update(&mut self, data: &[SubscriptionData]) -> bool {
        let mut changed = false;
        for data in data {
            changed |= self.subscriptions.get_mut(&data.topic).is_some_and(|known| known.update(data));
        }
        changed
    }

    /// An estimate of its memory.
    fn bytes(&self) -> usize {
        let members: usize = self.members.keys().map(|client| OVERHEAD + client.len()).sum();
        let active: usize = self.subscriptions.values().map(|known| subscription_bytes(&known.data)).sum();
        members + active + self.said.as_ref().map_or(0, bytes_of)
    }

    fn tell(&self, name: &str) {
        let header = GroupHeader { consumer_group: name.to_owned() };
        for peer in self.members.values() {
            peer.tell(RequestCode::NotifyConsumerIdsChanged, &header);
        }
    }
}
