//! The requests to the admin API that return subscription properties.

use std::collections::BTreeMap;
use std::time::Instant;

use reqwest::StatusCode;
use serde::Deserialize;
use weir_pulsar_common::RequestError;
use weir_types::TopicName;
use weir_wire::pulsar::ServerError;

use super::budget::Lane;
use super::{PATIENCE, Properties};
use crate::Gateway;
use crate::cluster::rest::Rest;
use crate::cluster::{unavailable, until};

/// Leaves out the expensive parts of a topic's statistics, as far as the broker's version allows.
const SHORT_STATS: &str = "subscriptionBacklogSize=false&excludePublishers=true&excludeConsumers=true";

/// Returns the properties that the cluster stores with a subscription, or `None` if that does not exist.
pub(crate) async fn find_properties(
    gateway: &Gateway,
    topic: &TopicName,
    name: &str,
) -> Result<Option<Properties>, RequestError> {
    let _permit = gateway.property_budget.turn(Lane::Admission).await;
    metered(gateway, Lane::Admission, of_subscription(&gateway.rest, topic, name)).await
}

/// Makes a request whose turn has come, and tells the budget of a 429.
pub(super) async fn metered<T>(
    gateway: &Gateway,
    lane: Lane,
    request: impl Future<Output = Result<T, RequestError>>,
) -> Result<T, RequestError> {
    let began = Instant::now();
    let request = async {
        match lane {
            // A broker that hangs must not keep the lanes of the healthy subscriptions full. The repetition has more time.
            Lane::Confirmation | Lane::Refresh => until((began + PATIENCE).into(), request).await,
            Lane::Admission | Lane::Retry | Lane::Cursors => request.await,
        }
    };
    let answer = weir_tasks::contain_async("a request for subscription properties", request).await;
    let answer = answer.unwrap_or_else(|panic| Err(unavailable(panic.to_string())));
    if answer.as_ref().is_err_and(is_limited) {
        gateway.property_budget.slow_down(began);
    }
    answer.map_err(failure)
}

pub(super) async fn of_subscription(
    rest: &Rest,
    topic: &TopicName,
    name: &str,
) -> Result<Option<Properties>, RequestError> {
    // Pulsar 2.10 answers 405, and has the properties only in the statistics. Earlier versions answer 404.
    let mut all = match rest.get(topic, &["subscription", name, "properties"]).await {
        Err(error) if error.code == ServerError::NotAllowedError || Rest::is_unknown_route(&error) => {
            of_topic(rest, topic).await?
        }
        // Most likely the subscription is missing, so the first answer stands if this fails.
        Ok(None) => match of_topic(rest, topic).await {
            Err(error) if is_limited(&error) => return Err(error),
            all => all.unwrap_or_default(),
        },
        answer => return answer,
    };
    Ok(all.remove(name))
}

/// Returns the properties of each subscription of a topic.
pub(super) async fn of_topic(
    rest: &Rest,
    topic: &TopicName,
) -> Result<BTreeMap<String, Properties>, RequestError> {
    #[derive(Deserialize)]
    struct TopicStats {
        subscriptions: BTreeMap<String, SubscriptionStats>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct SubscriptionStats {
        subscription_properties: Option<Properties>,
    }
    let stats: Option<TopicStats> = rest.query(topic, &["stats"], SHORT_STATS).await?;
    let all = stats.into_iter().flat_map(|stats| stats.subscriptions);
    Ok(all.map(|(name, stats)| (name, stats.subscription_properties.unwrap_or_default())).collect())
}

/// Returns whether a request has lacked the right to read stored filters, which is no outage.
pub(crate) fn is_denied(error: &RequestError) -> bool {
    error.code == ServerError::AuthorizationError
}

pub(super) fn is_limited(error: &RequestError) -> bool {
    error.http_status == Some(StatusCode::TOO_MANY_REQUESTS.as_u16())
}

/// Returns the reason for a read that takes long.
pub(crate) fn unanswered(gateway: &Gateway) -> RequestError {
    match gateway.property_budget.is_limited() {
        true => unavailable(format!(
            "{FAILURE}the cluster limits the requests to its admin API; raise httpRequestsMaxPerSecond, or bind the filters"
        )),
        false => failure(unavailable("the cluster did not answer in time")),
    }
}

const FAILURE: &str = "cannot get the subscription's properties: ";

pub(super) fn failure(mut error: RequestError) -> RequestError {
    error.text.insert_str(0, FAILURE);
    error.text.push_str(
        "; restore access to the admin API (gateway.pulsar-admin-url), which `weir gateway check` tests",
    );
    error
}
