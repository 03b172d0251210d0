//! A consumer's `weir.filter`, as it follows the one that the cluster stores with the subscription.
//!
//! Each change goes into the subscription's record, so that every instance has the last known filter during an outage. That
//! filter can accept messages, but its rejections wait for a [`Confirmation`](super::confirmation::Confirmation).

use std::sync::Arc;

use parking_lot::Mutex;
use tracing::warn;
use weir_filter::Panicked;
use weir_filter::consumer_filter::{ConsumerFilter, NotAdmitted, text_in};
use weir_pulsar_common::RequestError;
use weir_types::TopicName;

use super::properties::{Answer, is_denied};
use crate::Gateway;

/// What is known about a consumer's filter.
#[derive(Clone)]
pub(crate) enum FilterState {
    /// The subscription stores none, and the consumer has stated this one.
    Stated(Arc<ConsumerFilter>),
    /// The subscription stores none.
    Absent,
    /// The subscription stored this one at the last read.
    Stored(Arc<ConsumerFilter>),
    /// It stores one that cannot be used, or is being checked. Delivery pauses.
    Unusable,
    /// Its properties have never been read. Delivery pauses.
    Unknown,
}

impl FilterState {
    fn into_filter(self) -> Option<Arc<ConsumerFilter>> {
        match self {
            Self::Stated(filter) | Self::Stored(filter) => Some(filter),
            Self::Absent | Self::Unusable | Self::Unknown => None,
        }
    }
}

/// The filter of an admitted consumer.
pub(crate) struct SubscriptionFilter(Mutex<FilterState>);

impl SubscriptionFilter {
    pub(crate) fn new(state: FilterState) -> Arc<Self> {
        Arc::new(Self(Mutex::new(state)))
    }

    pub(crate) fn state(&self) -> FilterState {
        self.0.lock().clone()
    }

    pub(crate) fn current(&self) -> Option<Arc<ConsumerFilter>> {
        self.state().into_filter()
    }

    /// Returns whether the subscription has a stored filter or may have one, so that evaluations need fresh properties.
    pub(crate) fn needs_reads(&self) -> bool {
        match *self.0.lock() {
            FilterState::Stated(_) | FilterState::Absent => false,
            FilterState::Stored(_) | FilterState::Unusable | FilterState::Unknown => true,
        }
    }

    /// Takes the result of a read, and returns the filter that applies. Fails if delivery must pause.
    pub(crate) async fn follow(
        &self,
        gateway: &Gateway,
        (topic, subscription): (&TopicName, &str),
        answer: Answer,
    ) -> Result<Option<Arc<ConsumerFilter>>, RequestError> {
        let properties = match answer {
            Ok(properties) => properties,
            Err(error) => return self.fail((topic, subscription), error),
        };
        let text = text_in(&properties);
        let state = match (self.state(), text) {
            (FilterState::Stated(filter), None) => return Ok(Some(filter)),
            (FilterState::Absent, None) => return Ok(None),
            (FilterState::Stored(filter), Some(text)) if filter.text() == text => return Ok(Some(filter)),
            (_, None) => {
                gateway.records.set_filter(topic, subscription, None).await;
                FilterState::Absent
            }
            (_, Some(text)) => {
                // The old filter must not return in an outage if the new one is invalid.
                *self.0.lock() = FilterState::Unusable;
                gateway.records.set_filter(topic, subscription, Some(text)).await;
                FilterState::Stored(admit(gateway, topic, text).await?)
            }
        };
        *self.0.lock() = state.clone();
        Ok(state.into_filter())
    }

    fn fail(
        &self,
        (topic, subscription): (&TopicName, &str),
        error: RequestError,
    ) -> Result<Option<Arc<ConsumerFilter>>, RequestError> {
        let mut state = self.0.lock();
        match &*state {
            FilterState::Stored(filter) if !is_denied(&error) => Ok(Some(Arc::clone(filter))),
            // If nobody has that right, a subscription on which the gateway has never seen a filter is served.
            FilterState::Unknown if is_denied(&error) => {
                warn_of_denial(topic, subscription, &error);
                *state = FilterState::Absent;
                Ok(None)
            }
            _ => Err(error),
        }
    }
}

/// Warns that a consumer is served although its subscription's properties may not be read.
pub(super) fn warn_of_denial(topic: &TopicName, subscription: &str, error: &RequestError) {
    warn!(
        %topic,
        subscription,
        error = error.text,
        "ignoring any weir.filter of the subscription, which neither the gateway nor a consumer's token may read; only the \
         filter that an Exclusive consumer states applies"
    );
}

/// Checks and configures a filter.
pub(crate) async fn admit(
    gateway: &Gateway,
    topic: &TopicName,
    text: &str,
) -> Result<Arc<ConsumerFilter>, NotAdmitted> {
    let (filters, topic, text) = (Arc::clone(&gateway.consumer_filters), topic.clone(), text.to_owned());
    let admitted = tokio::task::spawn_blocking(move || filters.admit(&topic, &text)).await;
    admitted.map_err(|error| NotAdmitted::temporary(Panicked::from(error).to_string()))?
}
