//! The latest schemas of filtered topics, which the status compares with the filters' paths even while no message arrives.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};
use tracing::debug;
use weir_schema::decode::FormatSpec;
use weir_types::TopicName;

use crate::Gateway;

const ROUND_INTERVAL: Duration = Duration::from_secs(5);

/// Age at which an answer is renewed. Delivery does that earlier, so a busy topic causes no further request.
const MAX_AGE: Duration = Duration::from_secs(55);

/// Pause after each request, so that thousands of idle bindings do not load the cluster.
const REQUEST_PAUSE: Duration = Duration::from_millis(50);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

impl Gateway {
    /// Returns the format of a topic's latest schema, if the cluster has given that. Makes no request.
    pub fn known_schema(&self, topic: &TopicName) -> Option<FormatSpec> {
        let (_, found) = self.schemas.lookup(topic, None).answer.last()?;
        let (latest, settings) = (found.map(|(schema, _)| schema), self.bindings.payload_rules().of(topic));
        Some(FormatSpec { latest, settings, ..FormatSpec::default() })
    }

    pub(crate) async fn watch_schemas(self: Arc<Self>) {
        // An answer is kept while its lookup is held.
        let mut lookups = Vec::new();
        loop {
            sleep(ROUND_INTERVAL).await;
            let topics = self.bindings.decoded_topics();
            let previous = std::mem::take(&mut lookups);
            lookups.extend(topics.iter().map(|topic| self.schemas.lookup(topic, None)));
            drop(previous);
            for (topic, lookup) in topics.iter().zip(&lookups) {
                if lookup.answer.last().is_some_and(|(began, _)| began.elapsed() < MAX_AGE) {
                    continue;
                }
                // Delivery reports an outage.
                match timeout(REQUEST_TIMEOUT, self.schemas.get(lookup, Instant::now())).await {
                    Ok(Ok(_stored)) => {}
                    Ok(Err(error)) => debug!(%topic, error = error.text, "cannot get the latest schema"),
                    Err(_elapsed) => debug!(%topic, "cannot get the latest schema in time"),
                }
                sleep(REQUEST_PAUSE).await;
            }
        }
    }
}
