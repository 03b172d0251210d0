//! Whether any instance may have hidden a consumer's topic from its client.

use std::convert::Infallible;
use std::time::Instant;

use weir_listing::{Instances, Visibility};
use weir_pulsar_common::RequestError;
use weir_types::{ListRequest, NamespaceName};

use super::names;
use super::topic_cache::Listed;
use crate::Gateway;
use crate::cluster::unavailable;
use crate::shared::{InUse, Latest};

/// The requests that concurrent checks share. A client unsubscribes from all partitions of a topic at once.
#[derive(Default)]
pub(crate) struct SharedChecks {
    differences: Latest<Result<Option<String>, RequestError>>,
    topics: InUse<NamespaceName, Latest<Listed>>,
}

fn unknown_peers(error: &std::io::Error) -> RequestError {
    unavailable(format!("the listings of other instances are unknown: {error}"))
}

impl Gateway {
    /// Returns whether the topic is hidden from the client, or recently was. Fails if that cannot be known.
    pub(crate) async fn is_hidden(&self, visibility: &Visibility) -> Result<bool, RequestError> {
        if visibility.was_left_out() {
            return Ok(true);
        }
        let difference = self.listing_difference().await;
        if let Ok(Some(difference)) = difference {
            return Err(unavailable(difference));
        }
        // An outage of the store leaves those alone who use neither a lister nor a rule.
        if !visibility.can_be_hidden(Instances::Several).await? {
            return Ok(false);
        }
        difference?;
        let listed = self.current_topics(visibility).await?;
        let check = |index| async move { visibility.is_hidden_in(Instances::Several, &index).await };
        if listed.serve::<_, RequestError, _>(false, check).await? {
            return Ok(true);
        }
        let versions = listed.versions_of_properties(visibility.topic()).await?;
        Ok(visibility.is_hidden_with(Instances::Several, versions).await? || visibility.was_left_out())
    }

    /// Returns whether no instance can list the topic for the client now. Fails if that cannot be known.
    pub(crate) async fn is_surely_hidden(&self, visibility: &Visibility) -> Result<bool, RequestError> {
        if !visibility.can_be_hidden(Instances::Several).await? || self.listing_difference().await?.is_some()
        {
            return Ok(false);
        }
        let listed = self.current_topics(visibility).await?;
        let check = |index| async move { visibility.is_surely_hidden_in(Instances::Several, &index).await };
        // Another instance may know other properties of the topic.
        Ok(listed.serve::<_, RequestError, _>(false, check).await?
            && listed.versions_of_properties(visibility.topic()).await?.is_empty())
    }

    async fn current_topics(&self, visibility: &Visibility) -> Result<Listed, RequestError> {
        let request = visibility.request();
        let shared = self.visibility_checks.topics.get_or(request.namespace.clone(), Latest::default);
        Ok(shared.since(Instant::now(), self.topics_of_all_instances(&request)).await?.1)
    }

    /// Applies the changes that other instances have made, and returns how one of them still lists differently.
    async fn listing_difference(&self) -> Result<Option<String>, RequestError> {
        let compare = async {
            let difference = self.shared_state.listing_difference(self.listing.choice().class.clone()).await;
            Ok::<_, Infallible>(difference.map_err(|error| unknown_peers(&error)))
        };
        let Ok((_, difference)) = self.visibility_checks.differences.since(Instant::now(), compare).await;
        difference
    }

    /// Returns a namespace's topics, once no instance lists with an earlier generation than this one.
    async fn topics_of_all_instances(&self, request: &ListRequest) -> Result<Listed, RequestError> {
        self.shared_state.await_peers().await.map_err(|error| unknown_peers(&error))?;
        let request = self.topics.request_for_cluster(request);
        let response = names::of_broker(&self.cluster, None, request.command(0)).await?;
        self.topics.apply(request, response).await
    }
}
