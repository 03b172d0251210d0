//! Creation of a dead-letter topic and its subscription.
//!
//! The client protocol comes first, because it needs fewer rights and works while the admin API is down. The admin
//! API creates what the namespace does not create automatically.

use weir_pulsar_common::RequestError;
use weir_types::TopicName;
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{CommandCloseConsumer, CommandSubscribe, InitialPosition};

use super::{SUBSCRIPTION, stored_in};
use crate::cluster::Cluster;
use crate::cluster::credentials::Credentials;
use crate::cluster::rest::Rest;
use crate::cluster::side_connection::SideConnection;

/// A dead-letter topic that retains its messages.
pub(super) struct Prepared {
    /// The topic or partition to publish to, and a connection to its owner.
    pub(super) topic: TopicName,
    pub(super) connection: SideConnection,
    pub(super) is_new: bool,
}

/// Ensures that a dead-letter topic and its subscription exist.
pub(super) async fn prepare(
    cluster: &Cluster,
    credentials: &Credentials,
    rest: &Rest,
    letters: &TopicName,
) -> Result<Prepared, RequestError> {
    let mut seed = SideConnection::to_any(cluster, credentials).await?;
    let partitions = seed.partitions(letters, false).await?;
    let (topic, is_new) = (stored_in(letters, partitions), partitions.is_none());
    let refusal = match subscribe(cluster, credentials, &topic).await {
        Ok(connection) => return Ok(Prepared { topic, connection, is_new }),
        Err(refusal) => refusal,
    };
    let create = async {
        // Some brokers report a missing topic as non-partitioned, so this is tried in any case.
        let created = rest.create(letters, &[], None).await;
        rest.create_subscription(&topic, SUBSCRIPTION).await.or_else(|error| created.and(Err(error)))
    };
    let Err(failure) = create.await else {
        let connection = SideConnection::to_owner(cluster, credentials, &topic).await?;
        return Ok(Prepared { topic, connection, is_new });
    };
    // The namespace may create only partitioned topics.
    if is_new && let Ok(partitions @ Some(1..)) = seed.partitions(letters, true).await {
        let topic = stored_in(letters, partitions);
        return Ok(Prepared { connection: subscribe(cluster, credentials, &topic).await?, topic, is_new });
    }
    let text = format!(
        "cannot subscribe ({}) or use the admin API ({}); create the topic with the subscription {SUBSCRIPTION}, \
         or make the role an admin of the tenant",
        refusal.text, failure.text
    );
    Err(RequestError::new(refusal.code, text))
}

/// Creates the subscription by using it briefly, and returns the connection.
async fn subscribe(
    cluster: &Cluster,
    credentials: &Credentials,
    topic: &TopicName,
) -> Result<SideConnection, RequestError> {
    let mut connection = SideConnection::to_owner(cluster, credentials, topic).await?;
    let request = CommandSubscribe {
        topic: topic.to_string(),
        subscription: SUBSCRIPTION.to_owned(),
        initial_position: Some(InitialPosition::Earliest.into()),
        ..CommandSubscribe::default()
    };
    match connection.subscribe(request).await {
        Ok(consumer_id) => {
            connection
                .request(CommandCloseConsumer { consumer_id, ..CommandCloseConsumer::default() })
                .await?;
        }
        // It has a consumer, so it exists. The topic's limits on consumers have the same code, and prove nothing.
        Err(error) if error.code == ServerError::ConsumerBusy && !error.text.contains("Topic reached") => {}
        Err(error) => return Err(error),
    }
    Ok(connection)
}
