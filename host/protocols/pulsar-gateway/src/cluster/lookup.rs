//! Topic lookups. Every answer sends the client back to the gateway, and names the broker that it must ask for.

use tokio::time::Instant;
use tracing::warn;
use weir_pulsar_common::RequestError;
use weir_wire::pulsar::command::{CommandLookupTopic, CommandLookupTopicResponse, LookupType};

use super::credentials::Credentials;
use super::side_connection::{follow_redirects, named_broker};
use super::{Cluster, unavailable};

/// Turns a broker's response into the one for the client.
pub(crate) async fn complete(
    cluster: &Cluster,
    credentials: &Credentials,
    request: CommandLookupTopic,
    response: CommandLookupTopicResponse,
    deadline: Instant,
) -> CommandLookupTopicResponse {
    let (request_id, topic) = (request.request_id, request.topic.clone());
    let follow = async {
        let response = follow_redirects(cluster, credentials, request, response).await?;
        if response.response() == LookupType::Connect {
            // Connecting checks this too, but clients show the reason only for a lookup.
            cluster.allowed.resolve(named_broker(cluster, &response)?).await?;
        }
        Ok::<_, RequestError>(response)
    };
    match tokio::time::timeout_at(deadline, follow)
        .await
        .unwrap_or_else(|_| Err(unavailable("the lookup timed out")))
    {
        Ok(mut response) => {
            cluster.url.align(&mut response.broker_service_url, &mut response.broker_service_url_tls);
            CommandLookupTopicResponse { proxy_through_service_url: Some(true), ..response }
        }
        Err(error) => {
            // The client retries, and then shows only a timeout.
            warn!(topic, error = error.text, "cannot complete a lookup");
            failed(request_id, error)
        }
    }
}

/// Returns the response to a lookup that has failed. The Rust client retries no other form.
pub(crate) fn failed(request_id: u64, error: RequestError) -> CommandLookupTopicResponse {
    CommandLookupTopicResponse {
        request_id,
        response: Some(LookupType::Failed.into()),
        error: Some(error.code.into()),
        message: Some(error.text),
        ..CommandLookupTopicResponse::default()
    }
}
