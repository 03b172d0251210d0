//! The `weir.filter` that the cluster stores with a subscription, as a connected consumer follows it.
//!
//! Each answer of the admin API goes into the subscription's record, so that every instance has the last known one
//! during an outage. Without any answer, delivery pauses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::watch;
use tracing::warn;
use weir_filter::Panicked;
use weir_filter::consumer_filter::{ConsumerFilter, text_in};
use weir_pulsar_common::RequestError;
use weir_types::TopicName;
use weir_wire::pulsar::ServerError;

use super::departures::Departures;
use crate::Gateway;
use crate::cluster::rest::Rest;
use crate::cluster::unavailable;
use crate::shared::Latest;

/// Time for which the properties of a subscription are cached.
const LIFETIME: Duration = Duration::from_secs(5);

/// A use this shortly before their expiry fetches them in the background, so that delivery need not wait.
const EARLY_REFRESH: Duration = Duration::from_secs(1);

/// Time for which a failure to get them is cached.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);

/// Time for which delivery waits for a request. The request itself goes on.
const MAX_WAIT: Duration = Duration::from_secs(3);

/// The least time between the reads that confirm rejections, for one subscription and for all.
const PACE: Duration = Duration::from_millis(50);
const TOTAL_PACE: Duration = Duration::from_millis(2);

/// Time for which a confirmation waits for an answer, and tries again. From then on, the admin API counts as down.
const OUTAGE_TIME: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);

pub(crate) type Properties = BTreeMap<String, String>;
type Answer = Result<Arc<Properties>, RequestError>;

/// The filter of an admitted consumer.
pub(crate) struct SubscriptionFilter {
    /// Whether it comes from the subscription's properties, and so can change.
    pub(crate) is_stored: bool,
    /// `None` while it is unknown whether there is one.
    current: Mutex<Option<Option<Arc<ConsumerFilter>>>>,
    /// Whether the last known answer had a filter, valid or not.
    had_text: AtomicBool,
}

/// The properties of a durable subscription, as its consumers on this instance share them. Each takes only answers from
/// after its own arrival, because the subscription may have been deleted and created with other properties.
pub(crate) struct StoredProperties {
    pub(crate) topic: TopicName,
    pub(crate) name: String,
    /// The answers for new consumers.
    admitted: Latest<Arc<Properties>>,
    followed: watch::Sender<Followed>,
    departures: Arc<Departures>,
}

#[derive(Default)]
struct Followed {
    /// The latest answer, when its request began, and when it expires.
    answer: Option<(Answer, Instant, Instant)>,
    /// When the latest request began, while it is in progress.
    request: Option<Instant>,
    /// Whether a confirmation has given up, and no request has succeeded since.
    is_down: bool,
}

impl SubscriptionFilter {
    pub(crate) fn stated(filter: Arc<ConsumerFilter>) -> Arc<Self> {
        Arc::new(Self { is_stored: false, current: Mutex::new(Some(Some(filter))), had_text: true.into() })
    }

    pub(crate) fn stored(known: Option<Option<Arc<ConsumerFilter>>>, had_text: bool) -> Arc<Self> {
        Arc::new(Self { is_stored: true, current: Mutex::new(known), had_text: had_text.into() })
    }

    pub(crate) fn current(&self) -> Option<Arc<ConsumerFilter>> {
        self.current.lock().clone().flatten()
    }

    /// Changes to the filter in the subscription's properties, and returns it. If they could not be read, the last
    /// known filter stays, unless the gateway has lost its right to see changes of it.
    pub(crate) async fn follow(
        &self,
        gateway: &Gateway,
        (topic, subscription): (&TopicName, &str),
        answer: Answer,
    ) -> Result<Option<Arc<ConsumerFilter>>, RequestError> {
        let known = self.current.lock().clone();
        let properties = match answer {
            Ok(properties) => properties,
            Err(error) if !is_denied(&error) => return known.ok_or(error),
            Err(error) => return if self.had_text.load(Ordering::Relaxed) { Err(error) } else { Ok(None) },
        };
        let text = text_in(&properties);
        self.had_text.store(text.is_some(), Ordering::Relaxed);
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
    pub(crate) fn of(gateway: &Gateway, topic: &TopicName, name: &str) -> Arc<Self> {
        gateway.stored_properties.get_or((topic.clone(), name.to_owned()), || Self {
            topic: topic.clone(),
            name: name.to_owned(),
            admitted: Latest::default(),
            followed: watch::Sender::default(),
            departures: Arc::clone(&gateway.departures),
        })
    }

    /// Returns the answer to a request that begins from now on.
    pub(crate) async fn fetch(&self, gateway: &Gateway) -> Answer {
        let fetch = async {
            let _permit = gateway.filter_lookups.acquire().await;
            fetch_properties(gateway, &self.topic, &self.name).await.map(Arc::new)
        };
        Ok(self.admitted.since(Instant::now(), fetch).await?.1)
    }

    /// Returns a recent answer to a request that began at `since` or later.
    pub(crate) async fn get(self: &Arc<Self>, gateway: &Arc<Gateway>, since: Instant) -> Answer {
        let (now, mut followed) = (Instant::now(), self.followed.subscribe());
        let latest = |followed: &Followed| followed.answer.clone().filter(|(_, began, _)| *began >= since);
        let fresh = latest(&followed.borrow()).filter(|(.., expiry)| now < *expiry);
        if let Some((answer, _, expiry)) = fresh {
            if answer.is_ok() && expiry - now < EARLY_REFRESH {
                self.request(gateway, since);
            }
            return answer;
        }
        let began = self.request(gateway, since);
        let is_answered =
            |it: &Followed| it.answer.as_ref().is_some_and(|(_, at, expiry)| *at >= since && now < *expiry);
        drop(tokio::time::timeout_at((began + MAX_WAIT).into(), followed.wait_for(is_answered)).await);
        // A slow admin API must still be followed, so a late answer counts.
        let latest = latest(&followed.borrow()).map(|(answer, ..)| answer);
        latest.unwrap_or_else(|| Err(failure(unavailable("the cluster's admin API has not answered"))))
    }

    /// Waits for the answer to a request that began at `since` or later, which [`get`](Self::get) returns from then on.
    /// During an outage, the last known filter has to do.
    pub(crate) async fn refresh(self: &Arc<Self>, gateway: &Arc<Gateway>, mut since: Instant) {
        let mut followed = self.followed.subscribe();
        if followed.borrow().is_down {
            return;
        }
        self.request_in_turn(gateway, since).await;
        let answered = async {
            loop {
                let is_answered = |it: &Followed| it.answer.as_ref().is_some_and(|(_, at, _)| *at >= since);
                drop(followed.wait_for(is_answered).await);
                let has_failed =
                    |(answer, ..): &(Answer, _, _)| answer.as_ref().is_err_and(|it| !is_denied(it));
                if !followed.borrow().answer.as_ref().is_some_and(has_failed) {
                    break;
                }
                since = Instant::now();
                tokio::time::sleep(RETRY_DELAY).await;
                self.request_in_turn(gateway, since).await;
            }
        };
        if tokio::time::timeout(OUTAGE_TIME, answered).await.is_err()
            && self.followed.send_if_modified(|it| !std::mem::replace(&mut it.is_down, true))
        {
            warn!(
                topic = %self.topic, subscription = self.name,
                "the cluster's admin API does not answer, so the stored filter that was read last applies until it does"
            );
        }
    }

    /// Like [`request`](Self::request), at a limited rate.
    async fn request_in_turn(self: &Arc<Self>, gateway: &Arc<Gateway>, since: Instant) {
        let last_began = || {
            let followed = self.followed.borrow();
            followed.request.max(followed.answer.as_ref().map(|(_, began, _)| *began))
        };
        if let Some(began) = last_began().filter(|began| *began < since) {
            tokio::time::sleep_until((began + PACE).into()).await;
        }
        if last_began() < Some(since) {
            let mut next_turn = gateway.next_filter_read.lock().await;
            // Another consumer of the subscription may have had its turn.
            if last_began() < Some(since) {
                if Instant::now() < *next_turn {
                    tokio::time::sleep_until((*next_turn).into()).await;
                }
                *next_turn = self.request(gateway, since) + TOTAL_PACE;
            }
        }
    }

    /// Starts a request, unless one is in progress that began at `since` or later. Returns when it began.
    fn request(self: &Arc<Self>, gateway: &Arc<Gateway>, since: Instant) -> Instant {
        let (mut running, began) = (None, Instant::now());
        self.followed.send_if_modified(|followed| {
            running = followed.request.filter(|at| *at >= since);
            followed.request = running.or(Some(began));
            false
        });
        running.unwrap_or_else(|| {
            let (this, gateway) = (Arc::clone(self), Arc::clone(gateway));
            tokio::spawn(async move {
                // Under a common limit, slow subscriptions would leave the others with outdated filters.
                let fetch = fetch_properties(&gateway, &this.topic, &this.name);
                let answer =
                    weir_tasks::contain_async("a request for a subscription's properties", fetch).await;
                let answer = answer.unwrap_or_else(|panic| Err(unavailable(panic.to_string()))).map(Arc::new);
                let expiry = Instant::now() + if answer.is_ok() { LIFETIME } else { FAILURE_LIFETIME };
                this.followed.send_modify(|followed| {
                    followed.request.take_if(|at| *at == began);
                    followed.is_down &= answer.is_err();
                    if followed.answer.as_ref().is_none_or(|(_, at, _)| *at <= began) {
                        followed.answer = Some((answer, began, expiry));
                    }
                });
            });
            began
        })
    }
}

impl Drop for StoredProperties {
    fn drop(&mut self) {
        self.departures.left(&self.topic, &self.name);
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
        Err(error) if error.code == ServerError::NotAllowedError || Rest::is_unknown_route(&error) => {
            stats.await.map_err(failure)?
        }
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
    error.text.push_str(
        "; restore access to the admin API (gateway.pulsar-admin-url), which `weir gateway check` tests",
    );
    error
}
