//! The rights with which the gateway reads a subscription's properties: its own, or else those of a connected consumer.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::watch;
use weir_pulsar_common::RequestError;
use weir_types::TopicName;

use super::Properties;
use super::requests::{is_denied, of_subscription};
use crate::cluster::credentials::Credentials;
use crate::cluster::rest::Rest;

/// Maximum number of consumers whose credentials one read tries after the gateway's.
const MAX_CONSUMERS: usize = 3;

/// The credentials of a consumer's connection, with its latest token.
pub(crate) type ConsumerCredentials = watch::Receiver<Credentials>;

/// The credentials that can read one subscription's properties. Those of a consumer are used only while it is connected.
#[derive(Default)]
pub(super) struct Rights {
    /// Oldest first.
    consumers: Mutex<Vec<Weak<ConsumerCredentials>>>,
    /// The consumer with whose credentials the last read has succeeded. The cluster logs each denial, so they are tried first.
    last_used: Mutex<Weak<ConsumerCredentials>>,
}

impl Rights {
    /// Adds a consumer's credentials until they are dropped, if the admin API can take them.
    pub(super) fn add(&self, credentials: &Arc<ConsumerCredentials>) {
        if credentials.borrow().can_use_admin_api() {
            let mut consumers = self.consumers.lock();
            consumers.retain(|consumer| consumer.strong_count() > 0);
            consumers.push(Arc::downgrade(credentials));
        }
    }

    /// Returns whether the reads use a consumer's credentials.
    pub(super) fn are_of_consumer(&self) -> bool {
        self.last_used.lock().strong_count() > 0
    }

    /// Returns the subscription's properties, or `None` if it does not exist. The result is a denial only if all the
    /// credentials that it tries are denied.
    pub(super) async fn read(
        &self,
        rest: &Arc<Rest>,
        topic: &TopicName,
        name: &str,
    ) -> Result<Option<Properties>, RequestError> {
        let read_as = async |consumer: Option<Arc<ConsumerCredentials>>| {
            let credentials = consumer.as_ref().map(|credentials| credentials.borrow().clone());
            let answer = of_subscription(&rest.acting_as(credentials), topic, name).await;
            if answer.is_ok() {
                *self.last_used.lock() = consumer.as_ref().map(Arc::downgrade).unwrap_or_default();
            }
            answer
        };
        let last_used = self.last_used.lock().upgrade();
        let mut answer = read_as(last_used.clone()).await;
        if answer.as_ref().is_err_and(is_denied) {
            for consumer in self.alternatives_to(last_used.as_ref()) {
                answer = read_as(consumer).await;
                if !answer.as_ref().is_err_and(is_denied) {
                    break;
                }
            }
        }
        answer
    }

    /// Returns the credentials to try after a denial: the gateway's, which are `None`, and those of the newest consumers.
    fn alternatives_to(
        &self,
        denied: Option<&Arc<ConsumerCredentials>>,
    ) -> Vec<Option<Arc<ConsumerCredentials>>> {
        let mut alternatives = if denied.is_some() { vec![None] } else { Vec::new() };
        let consumers = self.consumers.lock();
        let connected = consumers.iter().rev().filter_map(Weak::upgrade);
        let others = connected.filter(|consumer| denied.is_none_or(|denied| !Arc::ptr_eq(denied, consumer)));
        alternatives.extend(others.take(MAX_CONSUMERS).map(Some));
        alternatives
    }
}
