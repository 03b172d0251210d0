//! Listing, showing, releasing and dropping quarantined messages, which are the backlog of a dead-letter topic.

pub(crate) mod counts;
mod release;
mod show;
mod target;

use std::collections::BTreeSet;
use std::time::Duration;

use weir_filter::Spans;
use weir_inspect::ToolError;
use weir_model::{QuarantineChanged, Quarantined};
use weir_pulsar_common::RequestError;
use weir_types::{Domain, Position, TopicName};
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{
    Command, CommandAck, CommandCloseConsumer, CommandGetTopicsOfNamespace, CommandSubscribe,
};

pub use self::release::Destination;
use super::backlog::{Backlog, Letter, LetterSelection, Origin, format_origin};
use super::stored::EARLIEST;
use crate::Gateway;
use crate::cluster::Cluster;
use crate::cluster::side_connection::{SideConnection, unexpected};
use crate::delivery::acks::{individual, whole};
use crate::delivery::dead_letter::{SUBSCRIPTION, SUFFIX};

/// Maximum number of dead-letter topics that are read for one page.
const MAX_TOPICS_PER_PAGE: usize = 16;

/// A page ends when its reasons have this size. Anyone who may publish to a dead-letter topic can choose them.
const MAX_PAGE_BYTES: usize = 4 << 20;

/// Maximum number of ids in one acknowledgement.
const MAX_ACKNOWLEDGED_IDS: usize = 1000;

/// A gateway that is publishing dead letters occupies their subscription briefly, so subscribing retries.
const SUBSCRIBE_RETRIES: u32 = 40;
const SUBSCRIBE_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The start of a page: a subscription, and a position in its dead-letter topic.
pub type PageStart = (String, Position);

impl Gateway {
    /// Returns up to `limit` quarantined messages of a topic and its partitions, by subscription and then in the
    /// order of their quarantine, and the start of the next page if there may be more.
    ///
    /// # Errors
    /// Fails if the cluster cannot be read, or has neither dead letters for the request nor its topic and
    /// subscription.
    pub async fn quarantined(
        &self,
        topic: &TopicName,
        subscription: Option<&str>,
        start: Option<PageStart>,
        limit: usize,
    ) -> Result<(Vec<Quarantined>, Option<PageStart>), ToolError> {
        self.run_tool(async {
            let subscriptions = match subscription {
                Some(subscription) => BTreeSet::from([subscription.to_owned()]),
                None => self.subscriptions_with_dead_letters(topic).await?,
            };
            let mut exists = start.is_some();
            let (first, from) = start.unwrap_or((String::new(), EARLIEST));
            let (mut page, mut bytes) = (Vec::new(), 0);
            for (topics, name) in subscriptions.iter().filter(|name| **name >= first).enumerate() {
                if topics == MAX_TOPICS_PER_PAGE {
                    return Ok((page, Some((name.clone(), EARLIEST))));
                }
                // Earlier pages are read again, to recognize their duplicates.
                let mut backlog = Backlog::open(self, topic, name).await?;
                exists |= backlog.exists();
                while let Some(letter) = backlog.next().await? {
                    if !letter.is_first || (*name == first && letter.entry.position < from) {
                        continue;
                    }
                    if page.len() == limit || bytes >= MAX_PAGE_BYTES {
                        return Ok((page, Some((name.clone(), letter.entry.position))));
                    }
                    let Quarantined { kind, class, version, sha256, reason, .. } = &letter.record;
                    bytes += kind.len() + class.len() + version.len() + sha256.len() + reason.len();
                    let released = self.is_released(topic, name, &letter);
                    page.push(Quarantined { released, ..letter.record });
                    // A state that was restored or replaced may not know this quarantine.
                    self.quarantines.add(topic, name, 0);
                }
                backlog.ensure_complete()?;
            }
            if !exists {
                self.ensure_exists(topic, subscription).await?;
            }
            Ok((page, None))
        })
        .await
    }

    /// Acknowledges all dead letters of some messages, except those that have been released. A recovery then skips them.
    ///
    /// # Errors
    /// Fails if the cluster cannot be read, the dead letters have a consumer, or a single message is not quarantined or has been
    /// released. If the backlog is too long for one request, it drops what it has found and then fails.
    pub async fn drop_quarantined(
        &self,
        topic: &TopicName,
        subscription: &str,
        selection: &LetterSelection,
    ) -> Result<QuarantineChanged, ToolError> {
        if self.bindings.recovery(&topic.base(), subscription).is_some_and(|it| it.holds_delivery()) {
            return Err(ToolError::NotAllowed(format!(
                "a recovery of subscription {subscription} is starting, and may return these messages; try again"
            )));
        }
        self.run_tool(async {
            let mut released = 0;
            let is_selected = |letter: &Letter| {
                let is_released = letter.is_in(selection) && self.is_released(topic, subscription, letter);
                released += u64::from(is_released && letter.is_first);
                letter.is_in(selection) && !is_released
            };
            let remember = |source| self.remember_dropped(subscription, source);
            let dropped = self.drop_selected(topic, subscription, is_selected, remember).await?;
            let kept = (released > 0).then(|| {
                format!("released messages cannot be dropped, because they return to the subscription; that applies to {released}")
            });
            match (dropped, selection, kept) {
                (Some(0), _, Some(reason)) => Err(ToolError::NotAllowed(reason)),
                (None | Some(0), LetterSelection::Message(message), _) => {
                    Err(not_quarantined(topic, subscription, *message))
                }
                (Some(messages), _, kept) => Ok(QuarantineChanged { messages, warnings: Vec::from_iter(kept) }),
                (None, ..) => self.ensure_exists(topic, Some(subscription)).await.map(|()| QuarantineChanged::default()),
            }
        })
        .await
    }

    /// Returns whether a recovery is returning the message of a dead letter.
    fn is_released(&self, topic: &TopicName, subscription: &str, letter: &Letter) -> bool {
        let recovery = self.bindings.recovery(&topic.base(), subscription);
        recovery.is_some_and(|recovery| recovery.letters.has_whole(letter.entry.position) == Some(true))
    }

    /// Returns the partition and the message of each dead letter of a subscription, with the letter's own position.
    ///
    /// # Errors
    /// Fails if the cluster cannot be read, or there are too many for one request.
    pub async fn dead_letters(
        &self,
        topic: &TopicName,
        subscription: &str,
    ) -> Result<Vec<(TopicName, Origin, Position)>, ToolError> {
        self.run_tool(Box::pin(async {
            let (mut backlog, mut letters) = (Backlog::open(self, topic, subscription).await?, Vec::new());
            while let Some(letter) = backlog.next().await? {
                letters.push((TopicName::new(&letter.record.topic)?, letter.origin, letter.entry.position));
            }
            backlog.ensure_complete().map(|()| letters)
        }))
        .await
    }

    /// Acknowledges those dead letters of a subscription that have these positions.
    ///
    /// # Errors
    /// As for [`drop_quarantined`](Self::drop_quarantined).
    pub async fn drop_letters(
        &self,
        topic: &TopicName,
        subscription: &str,
        letters: &Spans,
    ) -> Result<(), ToolError> {
        let is_selected = |letter: &Letter| letters.has_whole(letter.entry.position) == Some(true);
        self.run_tool(Box::pin(self.drop_selected(topic, subscription, is_selected, drop))).await.map(drop)
    }

    /// Remembers that an operator has removed a dead letter, like a consumer's acknowledgement.
    fn remember_dropped(&self, subscription: &str, (partition, (position, index)): (TopicName, Origin)) {
        if partition.domain() == Domain::Persistent {
            self.bindings.acknowledgements().add_dropped(&partition, subscription, position, index);
        }
    }

    /// Returns the number of messages, or `None` if the subscription has no dead-letter topic. `on_dropped` gets the
    /// [source](Letter::source) of each letter that is gone.
    async fn drop_selected(
        &self,
        topic: &TopicName,
        subscription: &str,
        mut is_selected: impl FnMut(&Letter) -> bool,
        on_dropped: impl Fn((TopicName, Origin)),
    ) -> Result<Option<u64>, ToolError> {
        let mut backlog = Backlog::open(self, topic, subscription).await?;
        let (mut positions, mut sources, mut messages) = (Vec::new(), Vec::new(), 0);
        while let Some(letter) = backlog.next().await? {
            if is_selected(&letter) {
                positions.push(letter.entry.position);
                messages += u64::from(letter.is_first);
                sources.push(letter.source);
            }
        }
        let complete = backlog.ensure_complete();
        let Some(letters) = backlog.into_topic() else { return Ok(None) };
        if !positions.is_empty() {
            Acknowledger::open(&self.cluster, letters).await?.acknowledge(&positions).await?;
            sources.into_iter().for_each(on_dropped);
            self.measure_quarantines_soon();
        }
        complete.map_err(|error| ToolError::TooMany(format!("dropped {messages} messages, but {error}")))?;
        Ok(Some(messages))
    }

    /// Returns the subscriptions that the topic's dead-letter topics are named after.
    async fn subscriptions_with_dead_letters(
        &self,
        topic: &TopicName,
    ) -> Result<BTreeSet<String>, RequestError> {
        let credentials = self.cluster.own_credentials().await?;
        let mut connection = SideConnection::to_any(&self.cluster, &credentials).await?;
        let namespace = topic.namespace().to_string();
        let request = CommandGetTopicsOfNamespace { namespace, ..CommandGetTopicsOfNamespace::default() };
        match connection.request(request).await? {
            Command::GetTopicsOfNamespaceResponse(response) => {
                Ok(response.topics.iter().filter_map(|name| subscription_of(topic, name)).collect())
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Distinguishes an empty quarantine from a mistyped name.
    async fn ensure_exists(&self, topic: &TopicName, subscription: Option<&str>) -> Result<(), ToolError> {
        let all: Option<Vec<String>> = self.rest.get(topic, &["subscriptions"]).await?;
        let all = all.ok_or_else(|| ToolError::TopicNotFound(topic.to_string()))?;
        match subscription.filter(|name| all.iter().all(|other| other != name)) {
            Some(name) => Err(ToolError::SubscriptionNotFound(name.to_owned())),
            None => Ok(()),
        }
    }
}

/// A consumer of a quarantine's subscription, which receives nothing.
struct Acknowledger {
    connection: SideConnection,
    consumer_id: u64,
    letters: TopicName,
}

impl Acknowledger {
    async fn open(cluster: &Cluster, letters: TopicName) -> Result<Self, ToolError> {
        let credentials = cluster.own_credentials().await?;
        let request = CommandSubscribe {
            topic: letters.to_string(),
            subscription: SUBSCRIPTION.to_owned(),
            force_topic_creation: Some(false),
            ..CommandSubscribe::default()
        };
        for _ in 0..=SUBSCRIBE_RETRIES {
            let mut connection = SideConnection::to_owner(cluster, &credentials, &letters).await?;
            match connection.subscribe(request.clone()).await {
                Ok(consumer_id) => return Ok(Self { connection, consumer_id, letters }),
                Err(error) if error.code == ServerError::ConsumerBusy => {
                    tokio::time::sleep(SUBSCRIBE_RETRY_DELAY).await;
                }
                Err(error) => {
                    return Err(ToolError::Cluster(format!("cannot subscribe to {letters}: {}", error.text)));
                }
            }
        }
        Err(ToolError::ConsumerBusy(format!(
            "the subscription {SUBSCRIPTION} of {letters} has a consumer; close it before releasing or dropping messages"
        )))
    }

    /// Acknowledges dead letters individually, because those of other subscriptions may lie between them.
    async fn acknowledge(self, positions: &[Position]) -> Result<(), ToolError> {
        let Self { mut connection, consumer_id, letters } = self;
        for positions in positions.chunks(MAX_ACKNOWLEDGED_IDS) {
            let ack = individual(consumer_id, positions.iter().copied().map(whole).collect());
            match connection.request(CommandAck { request_id: Some(0), ..ack }).await? {
                Command::AckResponse(response) if response.error.is_none() => {}
                Command::AckResponse(response) => {
                    let reason = format!("cannot acknowledge in {letters}: {}", response.message());
                    return Err(ToolError::Cluster(reason));
                }
                other => return Err(unexpected(&other).into()),
            }
        }
        connection.request(CommandCloseConsumer { consumer_id, ..CommandCloseConsumer::default() }).await?;
        Ok(())
    }
}

/// The inverse of [`topic_of`](crate::delivery::dead_letter::topic_of).
fn subscription_of(topic: &TopicName, letters: &str) -> Option<String> {
    let letters = letters.trim_suffix("-partition-0");
    let name = letters.strip_prefix("persistent://")?.strip_prefix(topic.base().without_domain())?;
    Some(name.strip_circumfix('-', SUFFIX)?.replace("%2F", "/").replace("%25", "%"))
}

fn not_quarantined(topic: &TopicName, subscription: &str, message: Origin) -> ToolError {
    let id = format_origin(topic, message);
    ToolError::NotQuarantined(format!("message {id} is not quarantined for subscription {subscription}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::dead_letter::topic_of;

    #[test]
    fn dead_letter_topic_names_its_subscription() {
        let topic = TopicName::new("orders-partition-1").unwrap();
        for subscription in ["s", "a-b", "a/b", "100%", "%2F", "%252F"] {
            let letters = topic_of(&topic, subscription).unwrap();
            assert_eq!(subscription_of(&topic, letters.as_str()).as_deref(), Some(subscription));
        }
        for other in ["orders", "orders-s-DLQ", "orders2-s-WEIR-DLQ", "orders-WEIR-DLQ"] {
            assert_eq!(subscription_of(&topic, TopicName::new(other).unwrap().as_str()), None, "{other}");
        }
    }
}
