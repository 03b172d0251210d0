//! Inquiries: weir asks a client about one of its consumers (request 307).
//!
//! A pull names no class, and does not say whether its consumer is orderly or broadcasts. Heartbeats and locks say
//! most of that, but they can come 30 seconds after a reconnect, and a filter server never sees them.
//!
//! weir asks only if it must: a 5.4 client that has just started makes requests of its own to answer, and can block on them.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::Value;
use tokio::sync::Mutex;
use weir_types::ClassName;
use weir_wire::rocketmq::Frame;
use weir_wire::rocketmq::body::SubscriptionData;
use weir_wire::rocketmq::header::{Header, QueryConsumerOffset};
use weir_wire::rocketmq::json::from_body;

use crate::group_filters::NoGroupFilter;
use crate::retry_properties::RETRY_PREFIX;

/// Time within which a consumer sends a heartbeat on a new connection.
pub(crate) const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(35);

/// Maximum length in bytes of a topic or group name that brokers accept.
pub(crate) const MAX_NAME_BYTES: usize = 255;

/// Time within which an orderly consumer renews its locks.
pub(crate) const LOCK_RENEWAL_TIMEOUT: Duration = Duration::from_secs(25);

/// Time after which a client is asked again.
const INQUIRY_INTERVAL: Duration = Duration::from_secs(10);

/// Interval at which a pull checks whether its class is known.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum number of consumers that are remembered for one connection.
const MAX_INQUIRIES: usize = 10_000;

/// How a client describes its consumer of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Description {
    /// `None` unless it subscribes by class, and `Some(None)` if no class can have the name.
    class: Option<Option<ClassName>>,
    pub(crate) is_orderly: bool,
    /// Whether it reads its group's retry topic.
    pub(crate) has_retries: bool,
}

impl Description {
    /// Source: RocketMQ `DefaultMQPushConsumerImpl.consumerRunningInfo`.
    fn parse(body: &[u8], topic: &str, group: &str) -> Option<Self> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct RunningInfo {
            subscription_set: Vec<SubscriptionData>,
            properties: HashMap<String, Value>,
        }
        let info: RunningInfo = from_body(body).ok()?;
        let subscription = |topic: &str| info.subscription_set.iter().find(|it| it.topic == topic);
        let class = subscription(topic).filter(|it| it.class_filter_mode);
        Some(Self {
            class: class.map(|it| ClassName::new(&it.sub_string).ok()),
            is_orderly: info.properties.get("PROP_CONSUMEORDERLY").is_some_and(|it| it == "true"),
            has_retries: subscription(&format!("{RETRY_PREFIX}{group}")).is_some(),
        })
    }
}

/// The result of asking about one consumer.
#[derive(Clone)]
pub(crate) struct Inquiry {
    /// The latest answer, if there has been one.
    pub(crate) description: Option<Description>,
    pub(crate) first_asked: Instant,
    last_asked: Instant,
}

impl Inquiry {
    /// Returns whether the client has not answered, but may still do so or send a heartbeat.
    pub(crate) fn is_open(&self) -> bool {
        self.description.is_none() && self.first_asked.elapsed() < HEARTBEAT_TIMEOUT
    }

    /// Returns the class that the consumer names, if any. Fails while that is unknown, as after it has unsubscribed.
    pub(crate) fn class(self, topic: &str, group: &str) -> Result<Option<ClassName>, NoGroupFilter> {
        match (self.is_open(), self.description.map(|it| it.class)) {
            (_, Some(Some(class))) => Ok(class),
            (false, None) => Ok(None),
            _ => Err(NoGroupFilter {
                group: format!("{topic}@{group}"),
                reason: "its consumer has not named its class yet".to_owned(),
                retry_after: Some(RECHECK_INTERVAL),
            }),
        }
    }
}

/// The inquiries of one connection, by topic and group. The lock is held during a request, because the pulls of a
/// consumer's other queues would send the same one.
#[derive(Default)]
pub(crate) struct Inquiries(Mutex<HashMap<(String, String), Inquiry>>);

impl Inquiries {
    /// Returns a recent result, or awaits `ask`, which sends the request and returns its response.
    pub(crate) async fn get(
        &self,
        topic: &str,
        group: &str,
        ask: impl Future<Output = Option<Frame>>,
    ) -> Inquiry {
        let (key, mut all) = ((topic.to_owned(), group.to_owned()), self.0.lock().await);
        let (earlier, first_asked) = match all.get(&key) {
            Some(known) if known.last_asked.elapsed() < INQUIRY_INTERVAL => return known.clone(),
            Some(known) => (known.description.clone(), known.first_asked),
            None => (None, Instant::now()),
        };
        let answer = ask.await.and_then(|response| Description::parse(&response.body, topic, group));
        let inquiry = Inquiry { description: answer.or(earlier), first_asked, last_asked: Instant::now() };
        if all.len() >= MAX_INQUIRIES {
            all.clear();
        }
        if topic.len().max(group.len()) <= MAX_NAME_BYTES {
            all.insert(key, inquiry.clone());
        }
        inquiry
    }
}

/// Tells whether the absence of a lock shows that a clustering consumer on a connection is not orderly.
pub(crate) struct LockEvidence {
    connected_at: Instant,
    /// The topic, group and queue of each offset query. An orderly consumer locks a queue before that.
    started: parking_lot::Mutex<HashSet<(String, String, i32)>>,
}

impl Default for LockEvidence {
    fn default() -> Self {
        Self { connected_at: Instant::now(), started: parking_lot::Mutex::default() }
    }
}

impl LockEvidence {
    pub(crate) fn record_offset_query(&self, request: &Frame) {
        let mut started = self.started.lock();
        if let Ok(QueryConsumerOffset { topic, consumer_group, queue_id, .. }) = Header::read(&request.fields)
            && self.connected_at.elapsed() < LOCK_RENEWAL_TIMEOUT
            && started.len() < MAX_INQUIRIES
            && topic.len().max(consumer_group.len()) <= MAX_NAME_BYTES
        {
            started.insert((topic, consumer_group, queue_id));
        }
    }

    pub(crate) fn is_complete(&self, topic: &str, group: &str, queue_id: i32) -> bool {
        self.connected_at.elapsed() >= LOCK_RENEWAL_TIMEOUT
            || self.started.lock().contains(&(topic.to_owned(), group.to_owned(), queue_id))
    }
}
