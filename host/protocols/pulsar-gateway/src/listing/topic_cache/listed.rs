//! The topics for one listing, and its wait for their properties.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout_at};
use weir_listing::{Index, ListError, Properties};
use weir_pulsar_common::RequestError;
use weir_types::TopicName;

use super::{Namespace, TopicCache};
use crate::cluster::{unavailable, until};
use crate::listing::topic_table::Unknown;

/// Time that a listing waits for properties. Clients wait 30 seconds.
const PROPERTIES_TIMEOUT: Duration = Duration::from_secs(20);

/// The pauses after failures on a topic that the cluster still lists. Its deletion may be under way.
const RETRY_DELAYS: [Duration; 2] = [Duration::ZERO, Duration::from_millis(500)];

/// The usual time in which another instance writes properties to the log, after it has listed with them.
const LOG_DELAY: Duration = Duration::from_millis(500);

/// An answer of the cluster that has been applied.
#[derive(Clone)]
pub(crate) struct Listed {
    pub(super) cache: Arc<TopicCache>,
    /// The table and the time. `None` for an empty namespace.
    pub(super) applied: Option<(Arc<Namespace>, Instant)>,
}

impl Listed {
    /// Runs `list` on the topics. It gets their properties if it `needs_properties`, or turns out to need them.
    pub(crate) async fn serve<
        T,
        E: From<ListError> + From<RequestError>,
        F: Future<Output = Result<T, ListError>>,
    >(
        &self,
        needs_properties: bool,
        list: impl Fn(Arc<Index>) -> F,
    ) -> Result<T, E> {
        let Some((namespace, applied)) = self.applied.clone() else { return Ok(list(Arc::default()).await?) };
        if !needs_properties {
            let index = namespace.with_table(move |table, now| table.available_index(applied, now)).await?;
            match list(index).await {
                Err(ListError::NeedsProperties) => {}
                listed => return Ok(listed?),
            }
        }
        let index = self.with_properties(&namespace, applied).await?;
        Ok(list(index).await?)
    }

    /// Has the properties fetched for later listings, and does not wait for them.
    pub(crate) async fn request_properties(&self) -> Result<(), ListError> {
        let Some((namespace, applied)) = self.applied.clone() else { return Ok(()) };
        if namespace.with_table(move |table, now| table.properties_index(applied, now).is_err()).await? {
            namespace.is_waiting.notify_one();
            self.cache.wake_sharing();
        }
        Ok(())
    }

    /// Returns all properties with which an instance may recently have listed a topic, including the cluster's current
    /// ones. Returns none if they are all those of this listing, or if listings use none.
    pub(crate) async fn versions_of_properties(
        &self,
        topic: &TopicName,
    ) -> Result<Vec<Properties>, RequestError> {
        let Some((namespace, _)) = &self.applied else { return Ok(Vec::new()) };
        let known = || {
            let base = topic.base();
            namespace.with_table(move |table, now| table.versions_of_properties(&base, now))
        };
        let Some(mut versions) = known().await? else { return Ok(Vec::new()) };
        let fetched = self.cache.fetch_topic(topic.clone(), true, &self.cache.unknown_fetches).await.result;
        versions
            .push(fetched.map_err(|reason| unavailable(format!("its properties are unknown: {reason}")))?);
        self.read_log(namespace).await?;
        versions.extend(known().await?.into_iter().flatten());
        versions.dedup();
        Ok(if versions.len() > 1 { versions } else { Vec::new() })
    }

    /// Waits until the table has what other instances have fetched.
    async fn read_log(&self, namespace: &Arc<Namespace>) -> Result<(), ListError> {
        sleep(LOG_DELAY).await;
        let mut fetched = namespace.fetched.subscribe();
        namespace.with_table(|table, _| table.await_log()).await?;
        self.cache.wake_sharing();
        let is_read =
            |(): &()| namespace.progress.lock().is_none_or(|progress| progress.is_supplied.is_some());
        fetched.wait_for(is_read).await.map(drop).map_err(|_stopping| ListError::Aborted)
    }

    async fn with_properties(
        &self,
        namespace: &Arc<Namespace>,
        mut applied: Instant,
    ) -> Result<Arc<Index>, RequestError> {
        let (mut fetched, mut delays) = (namespace.fetched.subscribe(), RETRY_DELAYS.iter().peekable());
        let (deadline, mut failure) = (tokio::time::Instant::now() + PROPERTIES_TIMEOUT, None);
        loop {
            match namespace.with_table(move |table, now| table.properties_index(applied, now)).await? {
                Ok(index) => return Ok(index),
                Err(Unknown::Pending(topics)) => {
                    namespace.is_waiting.notify_one();
                    self.cache.wake_sharing();
                    if tokio::time::Instant::now() >= deadline
                        || timeout_at(deadline, fetched.changed()).await.is_err()
                    {
                        return Err(failure.unwrap_or_else(|| {
                            unavailable(format!(
                                "the properties of {topics} topics are still being fetched; try again, and see \
                                 `weir gateway status` for the progress"
                            ))
                        }));
                    }
                }
                // The topic may have been deleted since the cluster listed it.
                Err(Unknown::Failed(topic, reason)) => {
                    let error = unavailable(format!("the properties of {topic} are unknown: {reason}"));
                    let Some(delay) = delays.peek() else { return Err(error) };
                    sleep(**delay).await;
                    let relisted =
                        until(deadline, namespace.relisted.since(Instant::now(), self.list_again(namespace)));
                    let Ok((_, relisted)) = relisted.await else { return Err(error) };
                    applied = relisted;
                    failure = namespace.with_table(move |table, _| table.has(&topic)).await?.then_some(error);
                    delays.next_if(|_| failure.is_some());
                }
            }
        }
    }

    async fn list_again(&self, namespace: &Namespace) -> Result<Instant, RequestError> {
        let request = self.cache.request_for(namespace.key.clone());
        let response = self.cache.source.names(request.command(0), namespace.key.2).await?;
        Ok(self
            .cache
            .apply(request, response)
            .await?
            .applied
            .map_or_else(Instant::now, |(_, applied)| applied))
    }
}
