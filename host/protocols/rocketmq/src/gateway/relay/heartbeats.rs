//! The subscriptions that a client's heartbeats report. Consumers from 5.1.1 on upload no filter, and a POP does not say
//! that its expression is a class.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use weir_types::ClassName;
use weir_wire::rocketmq::body::{ConsumeType, Heartbeat, MessageModel};
use weir_wire::rocketmq::header::PullMessage;
use weir_wire::rocketmq::json::from_body;
use weir_wire::rocketmq::{Frame, ResponseCode};

use crate::inquiry::{HEARTBEAT_TIMEOUT, MAX_NAME_BYTES};

/// Maximum number of subscriptions tracked per connection. Further ones are ignored.
const MAX_SUBSCRIPTIONS_PER_CONNECTION: usize = 10_000;

/// Maximum length of an expression that is kept.
const MAX_EXPRESSION_BYTES: usize = 1024;

/// Tags or SQL92, which the broker applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Expression {
    pub(super) text: String,
    /// `None` stands for `TAG`.
    pub(super) kind: Option<String>,
}

#[derive(Clone, Default)]
struct Subscription {
    /// The tags with their version, unless they are too long.
    expression: Option<(Arc<Expression>, i64)>,
    /// The class, and the time when it first appeared.
    class: Option<(ClassName, Instant)>,
    /// `None` if only an upload has reported the subscription.
    kind: Option<(ConsumeType, MessageModel)>,
}

pub(super) struct Heartbeats {
    connected_at: Instant,
    /// Empty until the first heartbeat.
    client_id: Mutex<String>,
    /// By topic and group. `None` until the first heartbeat. Locked only briefly.
    subscriptions: Mutex<Option<HashMap<(String, String), Subscription>>>,
}

impl Default for Heartbeats {
    fn default() -> Self {
        Self { connected_at: Instant::now(), client_id: Mutex::default(), subscriptions: Mutex::default() }
    }
}

impl Heartbeats {
    /// Returns false if the heartbeat omits subscriptions that the client has not sent on this connection.
    pub(super) fn record(&self, request: &Frame) -> bool {
        // The broker reports malformed heartbeats.
        let Ok(heartbeat) = from_body::<Heartbeat>(&request.body) else { return true };
        *self.client_id.lock() = heartbeat.client_id.chars().take(MAX_NAME_BYTES).collect();
        let mut known = self.subscriptions.lock();
        if heartbeat.without_sub {
            return heartbeat.consumer_data_set.is_empty() || !known.get_or_insert_default().is_empty();
        }
        let (previous, mut all) = (known.take().unwrap_or_default(), HashMap::new());
        for group in heartbeat.consumer_data_set {
            for subscription in group.subscription_data_set {
                if all.len() < MAX_SUBSCRIPTIONS_PER_CONNECTION
                    && subscription.topic.len().max(group.group_name.len()) <= MAX_NAME_BYTES
                {
                    let key = (subscription.topic, group.group_name.clone());
                    let since = previous
                        .get(&key)
                        .and_then(|it| it.class.as_ref())
                        .map_or_else(Instant::now, |it| it.1);
                    let class = ClassName::new(&subscription.sub_string)
                        .ok()
                        .filter(|_| subscription.class_filter_mode);
                    let (text, kind) = (subscription.sub_string, subscription.expression_type);
                    // The broker applies the expression of the group's newest member, which may use another instance. With
                    // tags that makes no difference, because the client drops the others itself.
                    let is_kept = !subscription.class_filter_mode
                        && kind.as_deref().is_none_or(|kind| kind == "TAG")
                        && (1..=MAX_EXPRESSION_BYTES).contains(&text.len());
                    all.insert(
                        key,
                        Subscription {
                            expression: is_kept
                                .then(|| (Arc::new(Expression { text, kind }), subscription.sub_version)),
                            class: class.map(|class| (class, since)),
                            kind: Some((group.consume_type, group.message_model)),
                        },
                    );
                }
            }
        }
        *known = Some(all);
        true
    }

    /// Records the class of an upload, because a filter server gets no heartbeats.
    pub(super) fn record_upload(&self, topic: &str, group: &str, class: &str) {
        let Ok(class) = ClassName::new(class) else { return };
        let mut known = self.subscriptions.lock();
        let all = known.get_or_insert_default();
        if all.len() < MAX_SUBSCRIPTIONS_PER_CONNECTION && topic.len().max(group.len()) <= MAX_NAME_BYTES {
            let subscription = all.entry((topic.to_owned(), group.to_owned())).or_default();
            subscription.class =
                Some((class, subscription.class.as_ref().map_or_else(Instant::now, |it| it.1)));
        }
    }

    pub(super) fn client_id(&self) -> String {
        self.client_id.lock().clone()
    }

    fn get(&self, topic: &str, group: &str) -> Option<Subscription> {
        let known = self.subscriptions.lock();
        known.as_ref()?.get(&(topic.to_owned(), group.to_owned())).cloned()
    }

    /// Returns whether a heartbeat that reports this subscription may still come. RocketMQ's proxy sends none.
    pub(super) fn is_awaited(&self, topic: &str, group: &str) -> bool {
        self.get(topic, group).is_none() && (self.is_new() || !self.are_absent())
    }

    /// Returns whether the connection has had no heartbeat or upload.
    pub(super) fn are_absent(&self) -> bool {
        self.subscriptions.lock().is_none()
    }

    /// Returns whether the connection is too new to have had a heartbeat.
    pub(super) fn is_new(&self) -> bool {
        self.connected_at.elapsed() < HEARTBEAT_TIMEOUT
    }

    /// Returns the class that a group's consumer names, and the time when it first appeared.
    pub(super) fn class(&self, topic: &str, group: &str) -> Option<(ClassName, Instant)> {
        self.get(topic, group)?.class
    }

    /// Returns the expression of a pull, if it is known. Most push consumers send it only in their heartbeats.
    pub(super) fn expression(&self, pull: &PullMessage) -> Option<Arc<Expression>> {
        if pull.has(PullMessage::SUBSCRIPTION) {
            return Some(Arc::new(Expression {
                text: pull.subscription.clone()?,
                kind: pull.expression_type.clone(),
            }));
        }
        let (expression, version) = self.get(&pull.topic, &pull.consumer_group)?.expression?;
        (version >= pull.sub_version).then_some(expression)
    }

    pub(super) fn kind(&self, topic: &str, group: &str) -> Option<(ConsumeType, MessageModel)> {
        self.get(topic, group)?.kind
    }
}

/// Returns the response after which a client's next heartbeat has its subscriptions.
///
/// Source: RocketMQ `MQClientInstance.sendHeartbeatToBrokerV2`.
pub(super) fn ask_for_subscriptions(request: &Frame) -> Frame {
    let mut response = request.response(ResponseCode::Success, None);
    for name in ["IS_SUPPORT_HEART_BEAT_V2", "IS_SUB_CHANGE"] {
        response.fields.push(name, "true");
    }
    response
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use weir_wire::rocketmq::{Fields, RequestCode};

    use super::*;

    fn heartbeat(group: &str, without_sub: bool) -> Frame {
        let subscription = json!({ "topic": "T", "subString": "Large", "classFilterMode": true });
        let subscriptions = Vec::from_iter((!without_sub).then_some(subscription));
        let consumer = json!({ "groupName": group, "subscriptionDataSet": subscriptions });
        let body = json!({ "clientID": "c", "consumerDataSet": [consumer], "withoutSub": without_sub });
        Frame { body: body.to_string().into(), ..Frame::request(RequestCode::HeartBeat, 1, Fields::new()) }
    }

    #[test]
    fn only_a_full_heartbeat_of_its_group_settles_a_subscription() {
        let heartbeats = Heartbeats::default();
        assert!(!heartbeats.record(&heartbeat("G", true)));
        assert!(heartbeats.record(&heartbeat("other", false)) && heartbeats.is_awaited("T", "G"));
        for without_sub in [false, true] {
            assert!(heartbeats.record(&heartbeat("G", without_sub)) && !heartbeats.is_awaited("T", "G"));
            assert_eq!(heartbeats.class("T", "G").unwrap().0.as_str(), "Large");
        }
    }
}
