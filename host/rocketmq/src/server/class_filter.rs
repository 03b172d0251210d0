//! Registration of class filters by consumers (request 302).

use std::sync::Arc;

use weir_broker::queues::{check_group_name, check_topic_name};
use weir_wire::rocketmq::Frame;
use weir_wire::rocketmq::header::{Header, RegisterFilterClass};

use super::errors::{ErrorKind, RequestError};
use super::peer::{Peer, Response};
use crate::class_filter::{register, remark, to_upload};

impl Peer {
    /// Handles a filter registration, which consumers repeat every 30 seconds.
    pub(super) async fn register_class(&self, frame: &Frame) -> Result<Response, RequestError> {
        let header = RegisterFilterClass::read(&frame.fields)?;
        check_topic_name(&header.topic)?;
        check_group_name(&header.consumer_group)?;
        let _permit = self.service.registration_permits.acquire().await;
        let (filters, declared) = (Arc::clone(&self.service.filters), header.class_crc);
        let upload = to_upload(header, frame.body.clone(), self.id, self.remote);
        let registered = tokio::task::spawn_blocking(move || register(&filters, &upload, declared));
        let registered = registered.await.map_err(|panicked| RequestError::internal(&panicked))?;
        let is_active =
            registered.map_err(|error| RequestError::new(ErrorKind::InvalidRequest, error.to_string()))?;
        Ok(Response { remark: remark(is_active), ..Response::success() })
    }
}
