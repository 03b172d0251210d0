//! The test whether a broker applies batch index acknowledgements.
//!
//! Only superusers may read that setting, and the protocol does not announce it. So a temporary reader acknowledges
//! all indexes of an entry, and looks whether its own cursor has moved.
//!
//! Source: Pulsar `ManagedCursorImpl.asyncDelete`.

use std::time::Duration;

use tokio::sync::OnceCell;
use tokio::time::Instant;
use tracing::debug;
use weir_pulsar_common::RequestError;
use weir_types::{Position, TopicName};
use weir_wire::pulsar::command::MessageIdData;

use super::broker_settings::Settings;
use super::credentials::Credentials;
use super::reader::Reader;
use super::{Cluster, unavailable, until};
use crate::Gateway;
use crate::delivery::acks::whole;

/// Time allowed for the test. A consumer gets no further entries meanwhile.
const TEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The answer for the broker of one connection. The setting changes only with a restart.
#[derive(Default)]
pub(crate) struct IndexAckSupport(OnceCell<bool>);

impl IndexAckSupport {
    /// Tests the broker on a subscription's topic. If that fails, goes by the cluster's configuration or version.
    pub(crate) async fn get(
        &self,
        gateway: &Gateway,
        credentials: &Credentials,
        (topic, subscription): (&TopicName, &str),
    ) -> bool {
        let find = || async {
            let tested = are_applied(&gateway.cluster, credentials, topic, subscription);
            match until(Instant::now() + TEST_TIMEOUT, tested).await {
                Ok(answer) => answer,
                Err(error) => {
                    debug!(%topic, error = error.text, "cannot test for index acknowledgements");
                    let (configuration, version) = gateway.broker_facts().await;
                    Settings::new(&configuration, &version).has_index_acks()
                }
            }
        };
        *self.0.get_or_init(find).await
    }
}

/// Tests a topic's broker. Fails if the topic is empty, or allows no further reader.
pub(crate) async fn are_applied(
    cluster: &Cluster,
    credentials: &Credentials,
    topic: &TopicName,
    name: &str,
) -> Result<bool, RequestError> {
    let mut reader = Reader::connect(cluster, credentials, topic, name, false).await?;
    reader.start(Position { ledger: 0, entry: 0 }, None).await?;
    let (last, _) = reader.last().await?.ok_or_else(|| unavailable("the topic is empty"))?;
    reader.start(last, None).await?;
    if reader.has_passed(last).await? {
        return Err(unavailable("the topic's last entry has been deleted"));
    }
    // The whole entry is the control.
    for (ack_set, answer) in [(vec![0], true), (Vec::new(), false)] {
        reader.acknowledge(MessageIdData { ack_set, ..whole(last) }).await?;
        if reader.has_passed(last).await? {
            return Ok(answer);
        }
    }
    Err(unavailable("the reader's cursor does not move"))
}
