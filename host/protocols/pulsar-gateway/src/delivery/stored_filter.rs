//! The `weir.filter` that the cluster stores with a subscription, as a connected consumer follows it.
//!
//! Each answer of the admin API goes into the subscription's record, so that every instance has the last known one
//! during an outage. Without any answer, delivery pauses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Deserialize;
use tokio::task::JoinSet;
use weir_filter::Panicked;
use weir_filter::consumer_filter::{ConsumerFilter, text_in};
use weir_pulsar_common::RequestError;
use weir_types::TopicName;
use weir_wire::pulsar::ServerError;

use crate::Gateway;
use crate::cluster::unavailable;

/// Time for which a consumer caches the properties of its subscription.
const LIFETIME: Duration = Duration::from_secs(5);

/// The same for a failure to get them.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);

/// Time for which delivery waits for a request. The request itself goes on.
const MAX_WAIT: Duration = Duration::from_secs(3);

pub(crate) type Properties = BTreeMap<String, String>;
type Answer = Result<Arc<Properties>, RequestError>;

/// The filter of an admitted consumer.
pub(crate) struct SubscriptionFilter {
    /// Whether it comes from the subscription's properties, and so can change.
    pub(crate) is_stored: bool,
    /// `None` while it is unknown whether there is one.
    current: Mutex<Option<Option<Arc<ConsumerFilter>>>>,
}

/// The properties of a durable subscription. They are not shared between consumers, because the subscription may be
/// deleted and created with other properties before the next one connects.
#[derive(Default)]
pub(crate) struct StoredProperties {
    /// The latest answer, and when it expires.
    answer: Arc<Mutex<Option<(Answer, Instant)>>>,
    /// The request in progress, and until when it is awaited.
    request: Mutex<Option<(JoinSet<()>, Instant)>>,
}

impl SubscriptionFilter {
    pub(crate) fn stated(filter: Arc<ConsumerFilter>) -> Arc<Self> {
        Arc::new(Self { is_stored: false, current: Mutex::new(Some(Some(filter))) })
    }

    pub(crate) fn stored(known: Option<Option<Arc<ConsumerFilter>>>) -> Arc<Self> {
        Arc::new(Self { is_stored: true, current: Mutex::new(known) })
    }

    pub(crate) fn current(&self) -> Option<Arc<ConsumerFilter>> {
        self.current.lock().clone().flatten()
    }

    /// Changes to the filter in the subscription's properties, and returns it. If they could not be read, the last
    /// known filter stays.
    pub(crate) async fn follow(
        &self,
        gateway: &Gateway,
        (topic, subscription): (&TopicName, &str),
        answer: Answer,
    ) -> Result<Option<Arc<ConsumerFilter>>, RequestError> {
        let known = self.current.lock().clone();
        let properties = match answer {
            Ok(properties) => properties,
            Err(error) => return known.or(is_denied(&error).then_some(None)).ok_or(error),
        };
        let text = text_in(&properties);
        if let Some(same) = known.filter(|known| known.as_deref().map(ConsumerFilter::text) == text) {
            return Ok(same);
        }
        // The old filter must not return in an outage if the new one is invalid.
        *self.current.lock() = None;
        gateway.records.set_filter(topic, subscription, text).await;
        let filter = match text {
            Some(text) => Some(admit(gateway, topic, text).await?),
            None => None,
        };
        *self.current.lock() = Some(filter.clone());
        Ok(filter)
    }
}

impl StoredProperties {
    /// Returns a recent answer of the cluster.
    pub(crate) async fn get(&self, gateway: &Arc<Gateway>, topic: &TopicName, subscription: &str) -> Answer {
        let fresh = || self.answer.lock().clone().filter(|(_, expiry)| Instant::now() < *expiry);
        if let Some((answer, _)) = fresh() {
            return answer;
        }
        let running = self.request.lock().take();
        let running = running.and_then(|mut request| request.0.try_join_next().is_none().then_some(request));
        let (mut request, deadline) = running.unwrap_or_else(|| {
            let (gateway, topic, name) = (Arc::clone(gateway), topic.clone(), subscription.to_owned());
            let (latest, mut request) = (Arc::clone(&self.answer), JoinSet::new());
            request.spawn(async move {
                let answer = fetch_properties(&gateway, &topic, &name).await.map(Arc::new);
                let lifetime = if answer.is_ok() { LIFETIME } else { FAILURE_LIFETIME };
                *latest.lock() = Some((answer, Instant::now() + lifetime));
            });
            (request, Instant::now() + MAX_WAIT)
        });
        if tokio::time::timeout_at(deadline.into(), request.join_next()).await.is_err() {
            *self.request.lock() = Some((request, deadline));
        }
        // A slow admin API must still be followed, so a late answer counts.
        let latest = self.answer.lock().clone().map(|(answer, _)| answer);
        latest.unwrap_or_else(|| Err(failure(unavailable("the cluster's admin API has not answered"))))
    }
}

/// Returns the properties that the cluster stores with a subscription.
pub(crate) async fn fetch_properties(
    gateway: &Gateway,
    topic: &TopicName,
    name: &str,
) -> Result<Properties, RequestError> {
    let found = find_properties(gateway, topic, name).await?;
    found.ok_or_else(|| failure(unavailable("the cluster's admin API does not know the subscription")))
}

/// Like [`fetch_properties`], but returns `None` if the subscription does not exist.
pub(crate) async fn find_properties(
    gateway: &Gateway,
    topic: &TopicName,
    name: &str,
) -> Result<Option<Properties>, RequestError> {
    #[derive(Deserialize)]
    struct TopicStats {
        subscriptions: BTreeMap<String, SubscriptionStats>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct SubscriptionStats {
        subscription_properties: Option<Properties>,
    }
    // Pulsar 2.10 answers 405, and has the properties only in the statistics. Earlier versions answer 404.
    let stats = gateway.rest.get::<TopicStats>(topic, &["stats"]);
    let stats = match gateway.rest.get(topic, &["subscription", name, "properties"]).await {
        Err(error) if error.code == ServerError::NotAllowedError => stats.await.map_err(failure)?,
        // Most likely the subscription is missing, so the first answer stands if this fails.
        Ok(None) => stats.await.unwrap_or_default(),
        answer => return answer.map_err(failure),
    };
    let own = stats.and_then(|mut stats| stats.subscriptions.remove(name));
    Ok(own.map(|stats| stats.subscription_properties.unwrap_or_default()))
}

/// Returns whether the gateway lacks the right to read stored filters, which is no outage.
pub(crate) fn is_denied(error: &RequestError) -> bool {
    error.code == ServerError::AuthorizationError
}

/// Checks and configures a filter.
pub(crate) async fn admit(
    gateway: &Gateway,
    topic: &TopicName,
    text: &str,
) -> Result<Arc<ConsumerFilter>, RequestError> {
    let (filters, topic, text) = (Arc::clone(&gateway.consumer_filters), topic.clone(), text.to_owned());
    let admitted = tokio::task::spawn_blocking(move || filters.admit(&topic, &text)).await;
    Ok(admitted.map_err(|error| unavailable(Panicked::from(error).to_string()))??)
}

fn failure(mut error: RequestError) -> RequestError {
    error.text.insert_str(0, "cannot get the subscription's properties: ");
    error
}
