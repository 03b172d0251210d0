//! UNSUBSCRIBE from a topic that a listing may have hidden.
//!
//! A pattern consumer of C++ or Go takes a topic that leaves its listing for deleted, and unsubscribes. That would delete the
//! backlog, so such a request only closes the consumer. The client gets SUCCESS, because an error stops the discovery of C++.
//!
//! Source: `PatternMultiTopicsConsumerImpl::onTopicsRemoved` in the C++ client, and `regexConsumer.unsubscribe` in Go's.

use std::time::Duration;

use weir_filter::KeptSubscriptions;
use weir_listing::{Client, Listing, Visibility};
use weir_types::TopicName;
use weir_wire::pulsar::command::{CommandCloseConsumer, CommandUnsubscribe};

use crate::{ClientKind, RequestError};

/// Time allowed for finding out whether a topic is hidden. Clients wait 30 seconds.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The protection of one consumer's durable subscription.
#[derive(Clone)]
pub struct UnsubscribeGuard {
    visibility: Visibility,
    subscription: String,
    /// Whether the client is known to list without properties. With some, it could see a topic that seems hidden.
    sends_no_properties: bool,
}

impl UnsubscribeGuard {
    /// Returns whether a client may unsubscribe because of a listing. Old releases of C++ and Go are unknown clients.
    pub fn is_needed(kind: ClientKind) -> bool {
        !matches!(kind, ClientKind::Java(_) | ClientKind::Weir | ClientKind::Flex)
    }

    /// Notes a new consumer of a durable subscription. Returns `None` if no listing can make it unsubscribe.
    pub fn new(
        listing: &Listing,
        kept: &KeptSubscriptions,
        (client, kind): (&Client, ClientKind),
        topic: &TopicName,
        subscription: &str,
    ) -> Option<Self> {
        kept.forget(topic, subscription);
        let visibility = Self::is_needed(kind).then(|| listing.track(client, topic, subscription))??;
        Some(Self {
            visibility,
            subscription: subscription.to_owned(),
            sends_no_properties: kind != ClientKind::Unknown,
        })
    }

    /// Returns the visibility of the consumer's topic.
    pub fn visibility(&self) -> &Visibility {
        &self.visibility
    }

    /// Returns the request that takes the place of an UNSUBSCRIBE, unless the topic is known not to be hidden. The
    /// subscription is then recorded as kept.
    pub async fn replacement(
        &self,
        request: &CommandUnsubscribe,
        kept: &KeptSubscriptions,
        is_hidden: impl Future<Output = Result<bool, RequestError>>,
    ) -> Option<CommandCloseConsumer> {
        // No pattern consumer sets this flag by itself, or subscribes to a hidden topic.
        if request.force() || (self.sends_no_properties && self.visibility.is_by_name()) {
            return None;
        }
        let cause = match tokio::time::timeout(TIMEOUT, is_hidden).await {
            Ok(Ok(false)) => return None,
            Ok(Ok(true)) => "its listings hide the topic, or recently did".to_owned(),
            Ok(Err(error)) => format!("its listings may hide the topic ({})", error.text),
            Err(_elapsed) => "its listings may hide the topic (the check timed out)".to_owned(),
        };
        let reason = format!(
            "a client has unsubscribed, but the subscription was kept, because {cause}. Without a consumer, its backlog \
             grows. Let the lister show the topic, or run `weir subscription delete` if the subscription is not needed"
        );
        kept.add(self.visibility.topic(), &self.subscription, reason);
        let (consumer_id, request_id) = (request.consumer_id, request.request_id);
        Some(CommandCloseConsumer { consumer_id, request_id, ..CommandCloseConsumer::default() })
    }
}
