//! Handler for GET_TOPICS_OF_NAMESPACE, with properties (PIP-452).

use std::sync::Arc;

use tokio_util::task::AbortOnDropHandle;
use weir_pulsar_common::topic_list::{finish, query, response};
use weir_pulsar_common::{ConnectionError, RequestError, frames};
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::CommandGetTopicsOfNamespace;

use super::Connection;

impl Connection<'_> {
    /// Handles GET_TOPICS_OF_NAMESPACE. The lister runs in its own task, so that sends and acknowledgements
    /// continue meanwhile. The names are copied only when the response reaches the front of the queue.
    pub(super) async fn list_topics(
        &self,
        request: CommandGetTopicsOfNamespace,
    ) -> Result<(), ConnectionError> {
        let (request_id, has_pattern) = (request.request_id, request.topics_pattern.is_some());
        let mut query = match query(request) {
            Ok(query) => query,
            Err(rejection) => return self.reject(request_id, rejection).await,
        };
        query.request.role.clone_from(&self.client.role);
        let permit = self.admit_large_request().await;
        let prepared = self.service.listing.prepare_for(&self.client, query);
        let prepared = AbortOnDropHandle::new(tokio::spawn(prepared));
        let (service, memory) = (Arc::clone(self.service), Arc::clone(&self.memory));
        let list = async move {
            let _permit = permit;
            let prepared = prepared.await.map_err(|error| {
                RequestError::new(ServerError::UnknownError, format!("the listing failed: {error}"))
            })?;
            let (prepared, limit) =
                (prepared.map_err(RequestError::from), frames::max_frame_bytes(&service.limits));
            let result = finish(prepared, has_pattern, limit, &service.metrics).await?;
            Ok(response(request_id, result, memory.track(())))
        };
        let failed = move |rejection: RequestError| frames::error(request_id, rejection.code, rejection.text);
        Ok(self.responses.push_large(async move { Some(list.await.unwrap_or_else(failed)) }).await?)
    }
}
