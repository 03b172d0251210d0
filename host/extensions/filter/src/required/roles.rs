//! The role that a subscription serves, and the consumers that have been refused for theirs.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weir_types::TopicName;

use super::{Policy, RequiredName};

/// Maximum number of successors that a subscription keeps. The oldest is dropped.
const MAX_SUCCESSORS: usize = 16;

/// Maximum number of refusals that an instance remembers, and for how long.
const MAX_REFUSALS: usize = 1000;
const REFUSAL_LIFETIME: Duration = Duration::from_secs(3600);

/// What a subscription has recorded about its roles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoleRecord {
    /// The role of its first consumer, or the one that was assigned. `None` stands for clients without a role.
    pub first: Option<String>,
    /// The other exempt roles that it has admitted, oldest first.
    pub successors: Vec<Successor>,
}

/// An exempt role that has shared a subscription. It keeps that if the earlier role loses its exemption, as after a
/// rename. The serde names are the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    role: String,
    /// The bindings from which both were exempt.
    exemptions: Vec<RequiredName>,
}

impl Policy {
    /// Returns the role that a subscription serves under these bindings. It depends on nothing else, so all instances
    /// agree on it.
    pub fn owner<'a>(&self, record: &'a RoleRecord) -> Option<&'a str> {
        let mut owner = record.first.as_deref();
        for Successor { role, exemptions } in &record.successors {
            let bindings = self.own.iter().map(|(binding, _)| binding);
            let mut shared =
                bindings.filter(|it| it.required.as_ref().is_some_and(|name| exemptions.contains(name)));
            if shared.clone().all(|it| it.exempts(Some(role))) && !shared.all(|it| it.exempts(owner)) {
                owner = Some(role);
            }
        }
        owner
    }

    /// Returns the successors to store when a consumer with this policy has been admitted, if they change.
    pub fn successors_with(&self, role: Option<&str>, record: &RoleRecord) -> Option<Vec<Successor>> {
        let role = role.filter(|_| role != record.first.as_deref())?.to_owned();
        let new = Successor { role, exemptions: self.exemptions().cloned().collect() };
        if new.exemptions.is_empty() || record.successors.contains(&new) {
            return None;
        }
        let mut successors = record.successors.clone();
        successors.drain(..(successors.len() + 1).saturating_sub(MAX_SUCCESSORS));
        successors.push(new);
        Some(successors)
    }
}

/// A consumer that could not subscribe because of its role.
#[derive(Clone, Debug)]
pub struct RoleRefusal {
    /// The base topic.
    pub topic: TopicName,
    /// The subscription.
    pub subscription: String,
    /// The reason, as the client got it.
    pub reason: String,
    /// The consumer's role.
    pub role: Option<String>,
    /// The time of the latest attempt.
    pub at: SystemTime,
}

/// The recent refusals of this instance. Some clients show only an error's code.
#[derive(Default)]
pub struct RoleRefusals(Mutex<BTreeMap<RefusalKey, RoleRefusal>>);

/// A base topic, a subscription and a role.
type RefusalKey = (TopicName, String, Option<String>);

impl RoleRefusals {
    /// Records the result of a consumer's [check](Policy::check_shares_with), and returns it.
    ///
    /// # Errors
    /// Fails if `result` does.
    pub fn record(
        &self,
        (topic, subscription): (&TopicName, &str),
        role: Option<&str>,
        result: Result<(), String>,
    ) -> Result<(), String> {
        let key = (topic.base(), subscription.to_owned(), role.map(str::to_owned));
        let mut all = self.0.lock();
        all.remove(&key);
        if let Err(reason) = &result {
            let oldest = all.iter().min_by_key(|(_, it)| it.at).map(|(key, _)| key.clone());
            oldest.filter(|_| all.len() >= MAX_REFUSALS).and_then(|oldest| all.remove(&oldest));
            let (topic, subscription, role) = key.clone();
            all.insert(
                key,
                RoleRefusal { topic, subscription, reason: reason.clone(), role, at: SystemTime::now() },
            );
        }
        result
    }

    /// Forgets those of a subscription that has been deleted, or assigned another role.
    pub fn forget(&self, topic: &TopicName, subscription: &str) {
        let base = topic.base();
        self.0.lock().retain(|_, it| it.topic != base || it.subscription != subscription);
    }

    /// Returns those of the last hour whose role has not been admitted since.
    pub fn recent(&self) -> Vec<RoleRefusal> {
        let mut all = self.0.lock();
        all.retain(|_, it| it.at.elapsed().unwrap_or_default() < REFUSAL_LIFETIME);
        all.values().cloned().collect()
    }
}
