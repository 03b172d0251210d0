//! Listings for weir's admin API. They use the gateway's own credentials.

use std::time::Duration;

use serde::de::IgnoredAny;
use weir_listing::{AcceptedQuery, ListError, ListResponse, ListedIndex, Properties};
use weir_pulsar_common::RequestError;
use weir_types::{Mode, NamespaceName};

use super::names;
use super::topic_cache::metadata_error;
use super::topic_table::group;
use crate::Gateway;
use crate::cluster::unavailable;

/// Time allowed for a broker to list the names.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The reason why a listing for the admin API failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminListError {
    /// The cluster has no such namespace.
    #[error("Namespace does not exist")]
    NoNamespace,
    /// The cluster did not supply the topics or their properties.
    #[error("{0}")]
    Cluster(String),
    /// The listing itself failed.
    #[error(transparent)]
    Listing(#[from] ListError),
}

impl From<RequestError> for AdminListError {
    fn from(error: RequestError) -> Self {
        Self::Cluster(error.text)
    }
}

impl Gateway {
    /// Lists the cluster's topics through the lister, for a query to which the rules have been applied.
    ///
    /// # Errors
    /// See [`AdminListError`].
    pub async fn list(&self, query: AcceptedQuery) -> Result<ListResponse, AdminListError> {
        let request = self.topics.request_for_cluster(query.request());
        let listed = names::of_cluster(&self.cluster, &self.rest, request.command(0));
        let response = match tokio::time::timeout(TIMEOUT, listed).await {
            Ok(Ok(listed)) => listed,
            // The broker has no error code for this.
            Ok(Err(error)) if error.text.ends_with("Namespace not found") => {
                return Err(AdminListError::NoNamespace);
            }
            Ok(Err(error)) => return Err(error.into()),
            Err(_elapsed) => return Err(unavailable("the broker did not list the topics in time").into()),
        };
        // A broker may also list a missing namespace as empty. Without the admin API, that answer stands.
        let path = format!("namespaces/{}/bundles", query.request().namespace);
        if response.topics.is_empty()
            && matches!(self.rest.get_path::<IgnoredAny>(&path, None).await, Ok(None))
        {
            return Err(AdminListError::NoNamespace);
        }
        let listed = self.topics.apply(request, response).await?;
        Ok(self.prepare_listing::<AdminListError>(&listed, &query).await?.finish().await?)
    }

    /// Lists the cluster's topics without the lister. Only the admin API includes system topics.
    ///
    /// # Errors
    /// See [`AdminListError`].
    pub async fn all_topics(
        &self,
        namespace: NamespaceName,
        mode: Mode,
    ) -> Result<ListResponse, AdminListError> {
        let query = match mode {
            Mode::Persistent => "includeSystemTopic=true&mode=PERSISTENT",
            Mode::NonPersistent => "includeSystemTopic=true&mode=NON_PERSISTENT",
            Mode::All => "includeSystemTopic=true&mode=ALL",
        };
        let names = self.rest.get_path(&format!("namespaces/{namespace}/topics"), Some(query)).await?;
        let (names, listed): (Vec<String>, _) =
            (names.ok_or(AdminListError::NoNamespace)?, namespace.clone());
        let build = move || {
            let groups = group(&listed, &names).map_err(metadata_error)?;
            let topics = groups.iter().map(|(base, names)| (base, &**names, Properties::default()));
            Ok::<_, RequestError>(ListedIndex::new(listed.clone(), false, topics).freeze())
        };
        let index =
            tokio::task::spawn_blocking(build).await.map_err(|_panic_or_shutdown| ListError::Aborted)??;
        Ok(self.listing.all_in(index, namespace, mode).await?)
    }
}
