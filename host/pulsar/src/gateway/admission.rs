//! Admission of a consumer: finds and checks its `weir.filter`.
//!
//! A stated filter is checked before the broker sees the request, so that a bad one creates no subscription. The
//! stored filter is read after the broker has accepted the consumer, because another instance may be creating the
//! subscription at the same time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::warn;
use weir_filter::Panicked;
use weir_filter::consumer_filter::{Allowed, ConsumerFilter, Refusal, check_stored, stated, text_in};
use weir_types::{Domain, TopicName};
use weir_wire::pulsar::command::{CommandSubscribe, SubType};

use super::Gateway;
use super::cluster::unavailable;
use super::credentials::Credentials;
use super::side_connection::SideConnection;
use crate::errors::RequestError;
use crate::frames::properties;

/// Maximum number of concurrent requests for stored filters.
pub(super) const MAX_LOOKUPS: usize = 32;

/// Time allowed for a request to the cluster, including its wait. Clients wait 30 seconds.
const TIMEOUT: Duration = Duration::from_secs(10);

type Properties = BTreeMap<String, String>;

/// The result of a step: the consumer's filter so far.
pub(super) type Admitted = Result<Option<Arc<SubscriptionFilter>>, RequestError>;

/// The filter of an admitted consumer.
#[derive(Default)]
pub(super) struct SubscriptionFilter {
    /// Whether it comes from the subscription's properties, and so can change.
    pub(super) is_stored: bool,
    current: Mutex<Option<Arc<ConsumerFilter>>>,
}

impl SubscriptionFilter {
    fn new(filter: Arc<ConsumerFilter>, is_stored: bool) -> Arc<Self> {
        Arc::new(Self { is_stored, current: Mutex::new(Some(filter)) })
    }

    pub(super) fn current(&self) -> Option<Arc<ConsumerFilter>> {
        self.current.lock().clone()
    }

    /// Changes to the filter in the subscription's properties, and returns it.
    pub(super) async fn follow(
        &self,
        gateway: &Gateway,
        topic: &TopicName,
        properties: &Properties,
    ) -> Result<Option<Arc<ConsumerFilter>>, RequestError> {
        let filter = match (text_in(properties), self.current()) {
            (None, _) => None,
            (Some(text), Some(current)) if current.text() == text => Some(current),
            (Some(text), _) => Some(admit(gateway, topic, text).await?),
        };
        self.current.lock().clone_from(&filter);
        Ok(filter)
    }
}

/// What a SUBSCRIBE says about filters.
#[derive(Clone)]
pub(super) struct Admission {
    topic: TopicName,
    subscription: String,
    stated: Option<String>,
    is_exclusive: bool,
    /// Whether the subscription can have a stored filter.
    pub(super) reads_stored: bool,
}

impl Admission {
    /// Fails if other instances could not know the stated filter.
    pub(super) fn new(
        gateway: &Gateway,
        topic: &TopicName,
        request: &CommandSubscribe,
    ) -> Result<Self, Refusal> {
        let of_subscription = properties(request.subscription_properties.clone());
        let is_on = gateway.broker.options().consumer_filters != Allowed::Off && !topic.is_system();
        let is_durable = request.durable() && topic.domain() == Domain::Persistent;
        let admission = Self {
            topic: topic.clone(),
            subscription: request.subscription.clone(),
            stated: stated(&of_subscription, &properties(request.metadata.clone()))?.map(str::to_owned),
            is_exclusive: request.sub_type() == SubType::Exclusive,
            reads_stored: is_on && is_durable && gateway.has_admin_url,
        };
        let problem = match text_in(&of_subscription) {
            _ if !is_on || admission.is_exclusive || admission.stated.is_none() => return Ok(admission),
            None => "this is a consumer property",
            Some(_) if !is_durable => "this subscription is not durable",
            Some(_) if !gateway.has_admin_url => "gateway.pulsar-admin-url is not set",
            Some(_) => return Ok(admission),
        };
        Err(not_stored(problem))
    }

    pub(super) fn states_filter(&self) -> bool {
        self.stated.is_some()
    }

    /// Checks the stated filter.
    pub(super) async fn before_subscribe(self, gateway: Arc<Gateway>, credentials: Credentials) -> Admitted {
        let Some(text) = &self.stated else { return Ok(None) };
        // Only a client that may use the topic may learn about its tenant's classes, or count towards its limits.
        in_time(SideConnection::to_owner(&gateway.cluster, &credentials, &self.topic)).await?;
        Ok(Some(SubscriptionFilter::new(admit(&gateway, &self.topic, text).await?, false)))
    }

    /// Compares the stated filter with the stored one, and returns the one that applies.
    pub(super) async fn after_subscribe(
        self,
        gateway: Arc<Gateway>,
        stated: Option<Arc<SubscriptionFilter>>,
    ) -> Admitted {
        let Self { topic, subscription, .. } = &self;
        let fetch = async {
            let _permit = gateway.filter_lookups.acquire().await;
            fetch_properties(&gateway, topic, subscription).await
        };
        let properties = match in_time(fetch).await {
            Ok(properties) => properties,
            // Ordinary consumers must not depend on the admin API. An empty filter still has their acknowledgements
            // translated, in case they hold batches that another instance rewrote.
            Err(error) if stated.is_none() => {
                warn!(%topic, subscription, error = error.text, "ignoring any weir.filter of the subscription");
                return Ok(Some(Arc::default()));
            }
            Err(error) => return Err(error),
        };
        match text_in(&properties) {
            Some(stored) => {
                check_stored(stored, stated.as_ref().and_then(|stated| stated.current()).as_deref())?;
                Ok(Some(SubscriptionFilter::new(admit(&gateway, topic, stored).await?, true)))
            }
            None if stated.is_none() || self.is_exclusive => Ok(stated),
            None => Err(not_stored(
                "the subscription was created without it; set it with `pulsar-admin topics \
                 update-subscription-properties`",
            )
            .into()),
        }
    }
}

/// Returns the properties that the cluster stores with a subscription.
pub(super) async fn fetch_properties(
    gateway: &Gateway,
    topic: &TopicName,
    name: &str,
) -> Result<Properties, RequestError> {
    let cause = match gateway.rest.get(topic, &["subscription", name, "properties"]).await {
        Ok(Some(properties)) => return Ok(properties),
        Ok(None) => "the cluster's admin API does not know the subscription".to_owned(),
        Err(error) => error.text,
    };
    Err(unavailable(format!("cannot get the subscription's properties: {cause}")))
}

async fn admit(
    gateway: &Gateway,
    topic: &TopicName,
    text: &str,
) -> Result<Arc<ConsumerFilter>, RequestError> {
    let (broker, topic, text) = (Arc::clone(&gateway.broker), topic.clone(), text.to_owned());
    let admitted = tokio::task::spawn_blocking(move || broker.consumer_filters().admit(&topic, &text)).await;
    Ok(admitted.map_err(|error| unavailable(Panicked::from(error).to_string()))??)
}

async fn in_time<T>(request: impl Future<Output = Result<T, RequestError>>) -> Result<T, RequestError> {
    let result = tokio::time::timeout(TIMEOUT, request).await;
    result.map_err(|_elapsed| unavailable("the cluster did not answer in time"))?
}

fn not_stored(problem: &str) -> Refusal {
    Refusal(format!(
        "through a gateway, a consumer that is not Exclusive needs it as a stored subscription property, but {problem}"
    ))
}
