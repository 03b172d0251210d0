//! Copies that a pull or POP writes to a retry or dead-letter topic.
//!
//! A client does not wait long for its response, but a broker can take any time to confirm a write. So each copy is a task, and
//! outlasts a request that must be answered. The connection remembers it, and the next request waits for it instead of writing
//! another.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::TaskTracker;
use weir_tasks::contain_async;
use weir_wire::rocketmq::{Message, MessageId};

use super::Relay;
use crate::evaluate::Disposition;
use crate::gateway::broker_proxies::BrokerProxy;
use crate::group_filters::Selector;
use crate::pull::MAX_PROGRESS_REPORT_DELAY;
use crate::retry::Subscriber;

/// Time for which a request waits for its copies even if its response is due. A healthy broker confirms them within it.
const MIN_WAIT: Duration = Duration::from_secs(1);

/// Time for which a finished copy is remembered. A later pull of its message is a replay, and gets a copy of its own.
const LIFETIME: Duration = Duration::from_secs(60);

/// Maximum number of copies that a connection remembers. A consumer leaves one for each queue, or those of one POP.
const MAX_COPIES: usize = 1_024;

/// Returns until when a request waits for copies, of which it has started the first at `since`. Accepted messages wait less.
pub(super) fn wait_deadline(answer_by: Instant, since: Instant, has_messages: bool) -> Instant {
    let deadline = answer_by.max(since + MIN_WAIT);
    if has_messages { deadline.min(since + MAX_PROGRESS_REPORT_DELAY) } else { deadline }
}

/// A copy that is being written. Dropping it does not stop that.
pub(super) struct PendingCopy {
    task: JoinHandle<Result<(), String>>,
    started_at: Instant,
}

impl PendingCopy {
    pub(super) fn spawn(
        tasks: &TaskTracker,
        write: impl Future<Output = Result<(), String>> + Send + 'static,
    ) -> Self {
        let contained = async {
            contain_async("the copy of a RocketMQ message", write).await.map_err(|panic| panic.to_string())?
        };
        Self { task: tasks.spawn(contained), started_at: Instant::now() }
    }

    /// Returns whether the broker has stored the copy, or why not. `None` if that is still unknown at `deadline`.
    pub(super) async fn result_by(&mut self, deadline: Instant) -> Option<Result<(), String>> {
        let joined = timeout_at(deadline, &mut self.task).await.ok()?;
        Some(joined.unwrap_or_else(|error| Err(error.to_string())))
    }

    pub(super) fn is_unconfirmed_after(&self, time: Duration) -> bool {
        !self.task.is_finished() && self.started_at.elapsed() >= time
    }
}

/// A message of a group. The messages of a stored batch differ only in their offsets.
#[derive(PartialEq, Eq, Hash)]
struct Key {
    topic: String,
    group: String,
    id: MessageId,
    offset: i64,
}

impl Key {
    fn new(topic: &str, group: &str, message: &[u8]) -> Option<Self> {
        let (id, offset) = Message::id_of(message).zip(Message::queue_offset_of(message))?;
        Some(Self { topic: topic.to_owned(), group: group.to_owned(), id, offset })
    }
}

/// The copies that were unconfirmed when their requests ended, and when that was. Locked only briefly.
#[derive(Default)]
pub(super) struct Copies(Mutex<HashMap<Key, (PendingCopy, Instant)>>);

impl Copies {
    /// Remembers the copy of `message`, if there is room. Otherwise the next pull writes another.
    pub(super) fn keep(&self, topic: &str, group: &str, message: &[u8], copy: PendingCopy) {
        let mut copies = self.0.lock();
        copies.retain(|_, kept| is_current(kept));
        if let Some(key) = Key::new(topic, group, message)
            && copies.len() < MAX_COPIES
        {
            copies.insert(key, (copy, Instant::now()));
        }
    }

    pub(super) fn take(&self, topic: &str, group: &str, message: &[u8]) -> Option<PendingCopy> {
        let mut copies = self.0.lock();
        if copies.is_empty() {
            return None;
        }
        copies.remove(&Key::new(topic, group, message)?).filter(is_current).map(|(copy, _)| copy)
    }

    pub(super) fn has_unconfirmed(&self, topic: &str, group: &str) -> bool {
        let copies = self.0.lock();
        copies
            .iter()
            .any(|(key, (copy, _))| key.topic == topic && key.group == group && !copy.task.is_finished())
    }
}

fn is_current((copy, kept_at): &(PendingCopy, Instant)) -> bool {
    !copy.task.is_finished() || kept_at.elapsed() < LIFETIME
}

impl Relay {
    /// Returns the write that diverts a message. It keeps the message's memory reserved, and does not need the connection.
    pub(super) fn diversion(
        &self,
        proxy: &BrokerProxy,
        subscriber: Subscriber<'_>,
        has_retries: bool,
        message: Bytes,
        disposition: Disposition,
    ) -> impl Future<Output = Result<(), String>> + Send + use<> {
        let (gateway, broker) = (Arc::clone(&self.gateway), proxy.broker.0.clone());
        let (topic, group) = (subscriber.topic.to_owned(), subscriber.group.to_owned());
        let (is_by_class, class) = match subscriber.selector {
            Selector::Class(class) => (true, class.cloned()),
            Selector::Expression => (false, None),
        };
        async move {
            let selector = if is_by_class { Selector::Class(class.as_ref()) } else { Selector::Expression };
            let subscriber = Subscriber { topic: &topic, group: &group, selector };
            let diverted = gateway.divert(&broker, subscriber, has_retries, &message, &disposition).await;
            diverted.map_err(|error| error.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use tokio::sync::oneshot;

    use super::*;
    use crate::testing::message;

    fn stored(physical_offset: i64, queue_offset: i64) -> BytesMut {
        let mut bytes = BytesMut::new();
        Message { queue_offset, physical_offset, ..message(b"x") }.encode(&mut bytes).unwrap();
        bytes
    }

    #[tokio::test]
    async fn copy_counts_once_and_only_for_its_own_message_and_group() {
        let (copies, (confirm, confirmed)) = (Copies::default(), oneshot::channel());
        let mut copy = PendingCopy::spawn(&TaskTracker::new(), async { confirmed.await.unwrap() });
        assert_eq!(copy.result_by(Instant::now()).await, None);
        copies.keep("T", "G", &stored(70, 7), copy);
        assert!(copies.has_unconfirmed("T", "G") && !copies.has_unconfirmed("T", "H"));
        for (topic, group, id, offset) in
            [("U", "G", 70, 7), ("T", "H", 70, 7), ("T", "G", 71, 7), ("T", "G", 70, 8)]
        {
            assert!(
                copies.take(topic, group, &stored(id, offset)).is_none(),
                "{topic} {group} {id} {offset}"
            );
        }
        confirm.send(Err("refused".to_owned())).unwrap();
        let mut copy = copies.take("T", "G", &stored(70, 7)).unwrap();
        assert_eq!(copy.result_by(Instant::now() + LIFETIME).await, Some(Err("refused".to_owned())));
        assert!(copies.take("T", "G", &stored(70, 7)).is_none());
    }

    #[test]
    fn request_waits_for_copies_until_its_response_is_due() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for (answer_by, since, has_messages, expected) in [
            (20, 0, false, 20),
            (20, 0, true, 4),
            (20, 18, true, 20),
            (20, 22, false, 23),
            (20, 22, true, 23),
        ] {
            assert_eq!(wait_deadline(at(answer_by), at(since), has_messages), at(expected));
        }
    }
}
