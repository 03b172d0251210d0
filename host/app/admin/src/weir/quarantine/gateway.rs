//! The gateway's quarantine, which consists of dead-letter topics in the cluster.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use weir_inspect::ToolError;
use weir_model::{QuarantineChanged, QuarantinePage};
use weir_plan::recovery::release;
use weir_pulsar_gateway::{Destination, Gateway, LetterSelection};
use weir_types::access::Permission;
use weir_types::{MessagePosition, TopicName};

use super::{ListParams, PageCursor, Quarantine, ReleaseOptions, Selected, Selection, ShowParams, Shown};
use crate::Admin;
use crate::http::access::Access;
use crate::http::errors::ApiResult;
use crate::weir::audit;

impl Quarantine for Arc<Gateway> {
    fn list(&self, params: ListParams, page_size: usize) -> BoxFuture<'_, ApiResult<QuarantinePage>> {
        Box::pin(async move {
            let start = params.after.map(|after| (after.subscription, after.location.position));
            let (messages, next) =
                self.quarantined(&params.topic, params.subscription.as_deref(), start, page_size).await?;
            let next = next.map(|(subscription, position)| {
                PageCursor { partition: 0, location: MessagePosition { position, index: 0 }, subscription }
                    .to_string()
            });
            Ok(QuarantinePage { messages, next })
        })
    }

    fn show<'a>(&'a self, _: &'a Admin, params: ShowParams) -> BoxFuture<'a, ApiResult<Shown>> {
        Box::pin(async move {
            let ShowParams { topic, subscription, message } = params;
            let (topic, origin) = (message.topic_in_cluster(&topic)?, (message.position, message.index));
            let (shown, replay) = self.quarantined_message(&topic, &subscription, origin).await?;
            Ok((shown, replay.map(|replay| (replay, 0))))
        })
    }

    fn release<'a>(
        &'a self,
        access: &'a Access,
        params: &'a Selection,
        options: ReleaseOptions,
    ) -> BoxFuture<'a, ApiResult<QuarantineChanged>> {
        Box::pin(async move {
            let (topic, selection) = in_cluster(params)?;
            let Some(to) = options.to else {
                let requester = access.requester();
                return Ok(release(
                    &requester,
                    &topic,
                    &params.subscription,
                    &selection,
                    options.ignore_quota,
                )
                .await?);
            };
            // The gateway publishes with its own credentials, so the caller's rights on the target are checked here.
            access.require(&Permission::Produce(to.clone())).await?;
            let may_subscribe =
                access.has(&Permission::TenantAdmin(to.namespace().tenant().to_owned())).await?;
            let destination = Destination { topic: to, is_forced: options.force, may_subscribe };
            let detail = format!("subscription {:?}, to {}", params.subscription, destination.topic);
            let announce = |detail| access.announce("quarantine.release", audit::of_topic(&topic, detail));
            let without_outcome = announce(detail.clone()).await?;
            let result =
                self.release_quarantined(&topic, &params.subscription, &selection, &destination).await;
            self.measure_quarantines_soon();
            // A request that fails may still have published messages.
            let outcome =
                result.as_ref().map_or_else(ToString::to_string, |it| format!("{} messages", it.messages));
            if let Ok(complete) = announce(format!("{detail}: {outcome:.200}")).await {
                without_outcome.finish(false).await;
                complete.finish(true).await;
            }
            match result {
                Err(ToolError::NeedsForce(reason)) => Err(ToolError::NeedsForce(format!(
                    "{reason}. Without --to, they return to their own subscription while the topic retains them"
                ))
                .into()),
                result => Ok(result?),
            }
        })
    }

    fn discard<'a>(
        &'a self,
        admin: &'a Admin,
        params: &'a Selection,
    ) -> BoxFuture<'a, ApiResult<QuarantineChanged>> {
        Box::pin(async move {
            let (topic, selection) = in_cluster(params)?;
            // Another instance may just have released the messages.
            admin.refresh().await?;
            Ok(self.drop_quarantined(&topic, &params.subscription, &selection).await?)
        })
    }

    fn counted(&self) -> &'static str {
        // A quarantine is counted like this only until the cluster has told its backlog.
        "quarantined since this instance started"
    }
}

/// Returns the topic or partition in a gateway's cluster, and the selected messages there.
fn in_cluster(Selection { topic, messages, .. }: &Selection) -> ApiResult<(TopicName, LetterSelection)> {
    Ok(match messages {
        Selected::All => (topic.clone(), LetterSelection::All),
        Selected::Message(id) => {
            (id.topic_in_cluster(topic)?, LetterSelection::Message((id.position, id.index)))
        }
        Selected::Listed(ids) => {
            let listed = ids.iter().map(|id| (id.partition, (id.position, id.index)));
            (topic.clone(), LetterSelection::Listed(listed.collect()))
        }
    })
}
