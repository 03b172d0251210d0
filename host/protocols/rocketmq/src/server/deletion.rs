//! Deletion of topics and groups. Without accounts, the requests are accepted from loopback addresses only.

use std::sync::Arc;

use tracing::info;
use weir_broker::BrokerError;
use weir_broker::queues::check_group_name;
use weir_wire::rocketmq::Frame;
use weir_wire::rocketmq::header::{DeleteGroup, Header, Topic};

use super::delay;
use super::errors::{ErrorKind, RequestError};
use super::peer::{Peer, Response};
use super::storage::blocking;
use crate::acl::Requester;
use crate::class_filter::announcer;
use crate::retry_properties::{DLQ_PREFIX, RETRY_PREFIX};

impl Peer {
    /// Deletes a topic with its messages (request 215).
    pub(super) async fn delete_topic(
        &self,
        frame: &Frame,
        requester: &Requester,
    ) -> Result<Response, RequestError> {
        let Topic { topic } = Topic::read(&frame.fields)?;
        check_may_delete(requester, "topics")?;
        if topic == delay::TOPIC {
            let remark = format!("cannot delete {topic}: it holds the delayed messages of all topics");
            return Err(RequestError::new(ErrorKind::Forbidden, remark));
        }
        match self.service.queues.delete(&topic).await {
            Ok(()) => info!(topic, by = %self.remote, "topic deleted"),
            // Admin tools delete a group's retry and dead-letter topics with it, and stop at the first error.
            Err(BrokerError::TopicNotFound(_))
                if topic.starts_with(RETRY_PREFIX) || topic.starts_with(DLQ_PREFIX) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(Response::success())
    }

    /// Deletes a group's class filters and subscriptions, and its offsets if requested (request 207).
    ///
    /// As in RocketMQ, members that are still connected recreate the group.
    pub(super) async fn delete_group(
        &self,
        frame: &Frame,
        requester: Requester,
    ) -> Result<Response, RequestError> {
        let DeleteGroup { group_name: group, clean_offset, remove_offset } =
            DeleteGroup::read(&frame.fields)?;
        check_may_delete(&requester, "groups")?;
        check_group_name(&group)?;
        let with_offsets = clean_offset == Some(true) || remove_offset == Some(true);
        let (service, name) = (Arc::clone(&self.service), group.clone());
        let delete = move || {
            if with_offsets {
                service.queues.delete_offsets(&name)?;
            }
            Ok(service.filters.unregister_group(&name, &|change| {
                announcer(&service.options.security.audit, &requester, "extension.remove", change)
            }))
        };
        let failed = |error| format!("cannot remove a class filter of {group}: {error}");
        blocking(delete).await?.map_err(|error| RequestError::new(ErrorKind::Unavailable, failed(error)))?;
        self.service.options.decisions.remove_group(&group);
        self.service.traffic.forget(&group);
        self.service.groups.delete(&group);
        self.service.save_subscriptions().await;
        info!(group, with_offsets, by = %self.remote, "group deleted");
        Ok(Response::success())
    }
}

fn check_may_delete(requester: &Requester, what: &str) -> Result<(), RequestError> {
    if requester.is_admin() || requester.address.ip().to_canonical().is_loopback() {
        return Ok(());
    }
    let remark = format!(
        "{what} can be deleted only from the broker's own machine, or by an admin of \
         auth.rocketmq-accounts-file"
    );
    Err(RequestError::new(ErrorKind::Forbidden, remark))
}
