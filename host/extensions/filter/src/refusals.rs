//! The consumers that this instance has recently refused. Some clients show only an error's code.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use weir_types::TopicName;

use crate::binding::Target;

/// Maximum number of refusals that an instance remembers, and for how long.
const MAX_REFUSALS: usize = 1000;
const REFUSAL_LIFETIME: Duration = Duration::from_secs(3600);

/// Length at which a name or reason is cut, because clients choose them.
const MAX_TEXT_CHARS: usize = 1024;

/// The consumers with one role on a subscription or RocketMQ group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Applicant {
    /// A base topic, or a group.
    pub target: Target,
    /// Empty for a group.
    pub subscription: String,
    /// Their role.
    pub role: Option<String>,
}

impl Applicant {
    /// Names the consumers of a Pulsar subscription, on any partition.
    pub fn new(topic: &TopicName, subscription: &str, role: Option<&str>) -> Self {
        Self {
            target: Target::Topic(topic.base()),
            subscription: shorten(subscription),
            role: role.map(shorten),
        }
    }

    /// Names the consumers of a RocketMQ `topic@group`.
    pub fn of_group(name: &str) -> Self {
        Self { target: Target::Group(shorten(name)), subscription: String::new(), role: None }
    }
}

/// The latest refusal of a consumer.
#[derive(Clone, Debug)]
pub struct ConsumerRefusal {
    /// The reason, as the client got it.
    pub reason: String,
    /// Whether the subscription serves a role that required bindings treat differently.
    pub is_for_role: bool,
    /// The time of the attempt.
    pub at: SystemTime,
}

/// The refusals of this instance.
#[derive(Default)]
pub struct Refusals(Mutex<BTreeMap<Applicant, ConsumerRefusal>>);

impl Refusals {
    /// Records the result of a consumer's [check](crate::Policy::check_shares_with), and returns it.
    ///
    /// # Errors
    /// Fails if `result` does.
    pub fn record_role_check(&self, applicant: Applicant, result: Result<(), String>) -> Result<(), String> {
        if let Err(reason) = &result {
            self.insert(applicant, shorten(reason), true);
        }
        result
    }

    /// Records the error that a consumer gets. It may be that of a role check, which is recorded already.
    pub fn refused(&self, applicant: Applicant, reason: &str) {
        let is_known = self
            .0
            .lock()
            .get(&applicant)
            .is_some_and(|known| known.is_for_role && reason.contains(&known.reason));
        if !is_known {
            self.insert(applicant, shorten(reason), false);
        }
    }

    fn insert(&self, applicant: Applicant, reason: String, is_for_role: bool) {
        let mut all = self.0.lock();
        all.insert(applicant, ConsumerRefusal { reason, is_for_role, at: SystemTime::now() });
        if all.len() > MAX_REFUSALS
            && let Some(oldest) = all.iter().min_by_key(|(_, refusal)| refusal.at).map(|(key, _)| key.clone())
        {
            all.remove(&oldest);
        }
    }

    /// Forgets the refusal of a consumer that has been admitted since.
    pub fn admitted(&self, applicant: &Applicant) {
        self.0.lock().remove(applicant);
    }

    /// Forgets those of a subscription that has been deleted, or assigned another role.
    pub fn forget(&self, topic: &TopicName, subscription: &str) {
        let Applicant { target, subscription, .. } = Applicant::new(topic, subscription, None);
        self.0.lock().retain(|known, _| known.target != target || known.subscription != subscription);
    }

    /// Returns those of the last hour.
    pub fn recent(&self) -> BTreeMap<Applicant, ConsumerRefusal> {
        let mut all = self.0.lock();
        all.retain(|_, refusal| refusal.at.elapsed().unwrap_or_default() < REFUSAL_LIFETIME);
        all.clone()
    }
}

fn shorten(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).collect()
}
