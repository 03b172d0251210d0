//! Admission of a consumer: finds and checks its `weir.filter`, and reads its subscription's record.
//!
//! A stated filter is checked before the broker sees the request, so that a bad one creates no subscription. The
//! stored filter is read after the broker has accepted the consumer, because another instance may be creating the
//! subscription at the same time.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;
use weir_filter::consumer_filter::{Allowed, Refusal, check_stored, stated, text_in};
use weir_pulsar_common::RequestError;
use weir_pulsar_common::frames::properties;
use weir_state::Record;
use weir_types::{Domain, TopicName};
use weir_wire::pulsar::command::{CommandSubscribe, SubType};

use super::Gateway;
use super::cluster::{unavailable, until};
use super::credentials::Credentials;
use super::side_connection::SideConnection;
use super::stored_filter::{SubscriptionFilter, admit, fetch_properties, is_denied};

/// Maximum number of concurrent requests for stored filters.
pub(super) const MAX_LOOKUPS: usize = 32;

/// Time allowed for a request to the cluster, including its wait. Clients wait 30 seconds.
const TIMEOUT: Duration = Duration::from_secs(10);

type Filter = Option<Arc<SubscriptionFilter>>;

/// The result of a step: the consumer's filter so far, and the record once it has been read.
pub(super) type Admitted = Result<(Filter, Option<Record>), RequestError>;

/// What a SUBSCRIBE says about filters.
#[derive(Clone)]
pub(super) struct Admission {
    topic: TopicName,
    subscription: String,
    stated: Option<String>,
    is_exclusive: bool,
    /// Whether the subscription can have a stored filter.
    reads_stored: bool,
    /// Whether it is durable and on a persistent topic.
    pub(super) has_record: bool,
}

impl Admission {
    /// Fails if other instances could not know the stated filter.
    pub(super) fn new(
        gateway: &Gateway,
        topic: &TopicName,
        request: &CommandSubscribe,
    ) -> Result<Self, Refusal> {
        let of_subscription = properties(request.subscription_properties.clone());
        let is_on = gateway.consumer_filters.allowed() != Allowed::Off && !topic.is_system();
        let is_durable = request.durable() && topic.domain() == Domain::Persistent;
        let admission = Self {
            topic: topic.clone(),
            subscription: request.subscription.clone(),
            stated: stated(&of_subscription, &properties(request.metadata.clone()))?.map(str::to_owned),
            is_exclusive: request.sub_type() == SubType::Exclusive,
            has_record: is_durable,
            // The admin API cannot address these names.
            reads_stored: is_on
                && is_durable
                && gateway.has_admin_url
                && !matches!(&*request.subscription, "." | ".."),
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
        let Some(text) = &self.stated else { return Ok((None, None)) };
        // Only a client that may use the topic may learn about its tenant's classes, or count towards its limits.
        until(
            Instant::now() + TIMEOUT,
            SideConnection::to_owner(&gateway.cluster, &credentials, &self.topic),
        )
        .await?;
        Ok((Some(SubscriptionFilter::stated(admit(&gateway, &self.topic, text).await?)), None))
    }

    /// Reads the record, and finds the filter that applies.
    pub(super) async fn after_subscribe(self, gateway: Arc<Gateway>, stated: Filter) -> Admitted {
        let record = gateway.records.read(&self.topic, &self.subscription).await;
        let filter = if self.reads_stored { self.compare(&gateway, stated, &record).await? } else { stated };
        Ok((filter, Some(record)))
    }

    /// Compares the stated filter with the stored one, and returns the one that applies.
    async fn compare(
        &self,
        gateway: &Gateway,
        stated: Filter,
        record: &Record,
    ) -> Result<Filter, RequestError> {
        let Self { topic, subscription, .. } = self;
        let fetch = async {
            let _permit = gateway.filter_lookups.acquire().await;
            fetch_properties(gateway, topic, subscription).await
        };
        let properties = match until(Instant::now() + TIMEOUT, fetch).await {
            Ok(properties) => properties,
            Err(error) => return self.last_known(gateway, stated, record, error).await,
        };
        let stored = text_in(&properties);
        if record.filter.as_ref().map(Option::as_deref) != Some(stored) {
            gateway.records.set_filter(topic, subscription, stored).await;
        }
        match stored {
            Some(stored) => {
                check_stored(stored, stated.as_ref().and_then(|stated| stated.current()).as_deref())?;
                Ok(Some(SubscriptionFilter::stored(Some(Some(admit(gateway, topic, stored).await?)))))
            }
            None if stated.is_none() || self.is_exclusive => Ok(stated),
            None => Err(not_stored(
                "the subscription was created without it; set it with `pulsar-admin topics \
                 update-subscription-properties`",
            )
            .into()),
        }
    }

    /// Returns the filter that applies while the stored one cannot be read. The consumer keeps trying to read it.
    async fn last_known(
        &self,
        gateway: &Gateway,
        stated: Filter,
        record: &Record,
        error: RequestError,
    ) -> Result<Filter, RequestError> {
        let Self { topic, subscription, .. } = self;
        let known = match (&record.filter, &self.stated) {
            (Some(Some(known)), text) if text.as_ref().is_none_or(|text| text == known) => {
                admit(gateway, topic, known).await.ok().map(Some)
            }
            (Some(None), Some(_)) if self.is_exclusive => return Ok(stated),
            // The answer may be out of date, so the client must retry instead of giving up.
            (_, Some(_)) => return Err(unavailable(error.text)),
            _ if is_denied(&error) => {
                warn!(%topic, subscription, error = error.text, "ignoring any weir.filter of the subscription");
                return Ok(None);
            }
            (known, None) => known.as_ref().map(|_| None),
        };
        warn!(%topic, subscription, error = error.text, has_earlier_answer = known.is_some(), "cannot read the stored filter");
        Ok(Some(SubscriptionFilter::stored(known)))
    }
}

fn not_stored(problem: &str) -> Refusal {
    Refusal(format!(
        "through a gateway, a consumer that is not Exclusive needs it as a stored subscription property, but {problem}"
    ))
}
