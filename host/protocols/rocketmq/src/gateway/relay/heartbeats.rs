//! The filter classes that a client's heartbeats name. Consumers from 5.1.1 on upload no filter, and a POP does not say
//! that its expression is a class, so there is no other source.

use std::collections::HashMap;
use std::time::Instant;

use parking_lot::Mutex;
use weir_types::ClassName;
use weir_wire::rocketmq::Frame;
use weir_wire::rocketmq::body::Heartbeat;
use weir_wire::rocketmq::json::from_body;

/// Maximum number of class filter subscriptions tracked per connection. Further ones are ignored.
const MAX_CLASS_SUBSCRIPTIONS: usize = 10_000;

/// Maximum length in bytes of a topic or group name that brokers accept.
const MAX_NAME_BYTES: usize = 255;

/// A class and the time when it first appeared, by topic and group.
type Classes = HashMap<(String, String), (ClassName, Instant)>;

/// `None` until the first heartbeat. Locked only briefly.
#[derive(Default)]
pub(super) struct Heartbeats(Mutex<Option<Classes>>);

impl Heartbeats {
    pub(super) fn record(&self, request: &Frame) {
        // The broker reports malformed heartbeats.
        let Ok(heartbeat) = from_body::<Heartbeat>(&request.body) else { return };
        let mut known = self.0.lock();
        let (previous, mut classes) = (known.take().unwrap_or_default(), HashMap::new());
        for group in heartbeat.consumer_data_set {
            for subscription in group.subscription_data_set {
                if subscription.class_filter_mode
                    && classes.len() < MAX_CLASS_SUBSCRIPTIONS
                    && subscription.topic.len().max(group.group_name.len()) <= MAX_NAME_BYTES
                    && let Ok(class) = ClassName::new(&subscription.sub_string)
                {
                    let key = (subscription.topic, group.group_name.clone());
                    let since = previous.get(&key).map_or_else(Instant::now, |(_, since)| *since);
                    classes.insert(key, (class, since));
                }
            }
        }
        *known = Some(classes);
    }

    pub(super) fn has_arrived(&self) -> bool {
        self.0.lock().is_some()
    }

    /// Returns the class that a group's consumer names, and the time when it first appeared.
    pub(super) fn class(&self, topic: &str, group: &str) -> Option<(ClassName, Instant)> {
        let known = self.0.lock();
        known
            .as_ref()
            .filter(|classes| !classes.is_empty())?
            .get(&(topic.to_owned(), group.to_owned()))
            .cloned()
    }
}
