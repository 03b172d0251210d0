//! Send-back handler: messages that a consumer could not process.

use weir_broker::queues::check_group_name;
use weir_wire::rocketmq::header::{Header, SendBack};
use weir_wire::rocketmq::{Frame, Message, MessageId, properties};

use super::delay::{DivertedMessage, MAX_RECONSUME_TIMES};
use super::errors::RequestError;
use super::peer::{Peer, Response};
use super::traffic::Event;
use crate::acl::Requester;
use crate::retry::Destination;
use crate::retry_properties::RETRY_PREFIX;

/// Delay level of a message that a consumer sends back for the first time. RocketMQ: `3 + reconsumeTimes`.
const FIRST_RETRY_LEVEL: usize = 3;

impl Peer {
    /// Handles a message that a consumer sends back: schedules its redelivery or dead-letters it.
    pub(super) async fn send_back(
        &self,
        frame: &Frame,
        requester: &Requester,
    ) -> Result<Response, RequestError> {
        let header = SendBack::read(&frame.fields)?;
        check_group_name(&header.group)?;
        let service = &self.service;
        let (entry, _reservation) = self.read_by_locator(header.offset).await?;
        let message = Message::decode(&mut &entry.bytes[..])?;
        // The group can read the copy, and the offset may be that of any topic.
        requester.check_subscribe(message.topic)?;

        let mut properties = properties::without(message.properties, properties::DELAY);
        if properties::get(&properties, properties::RETRY_TOPIC).is_none() {
            properties::push(&mut properties, properties::RETRY_TOPIC, message.topic);
        }
        if properties::get(&properties, properties::ORIGIN_MESSAGE_ID).is_none() {
            let own_id =
                || MessageId { store_host: self.store_host(), physical_offset: header.offset }.to_string();
            let id = header.origin_msg_id.clone().filter(|id| !id.is_empty()).unwrap_or_else(own_id);
            properties::push(&mut properties, properties::ORIGIN_MESSAGE_ID, &id);
        }
        let max_times = header.max_reconsume_times.unwrap_or(MAX_RECONSUME_TIMES);
        let (destination, times) = if header.delay_level < 0 || message.reconsume_times >= max_times {
            (Destination::DeadLetter, message.reconsume_times)
        } else {
            let level = match usize::try_from(header.delay_level) {
                Ok(0) | Err(_) => FIRST_RETRY_LEVEL + usize::try_from(message.reconsume_times).unwrap_or(0),
                Ok(level) => level,
            };
            properties::push(&mut properties, properties::DELAY, &level.to_string());
            service.queues.create(&format!("{RETRY_PREFIX}{}", header.group), 1).await?;
            (Destination::Level(level), message.reconsume_times.saturating_add(1))
        };
        let diverted = DivertedMessage::new(destination, &header.group, &message, &properties, times)?;
        service.store_diverted(&header.group, vec![diverted]).await?;
        let topic = properties::get(&properties, properties::RETRY_TOPIC).unwrap_or(message.topic);
        // A producer may have set this property, so it may be long.
        let key = format!("{topic:.127}@{}", header.group);
        service.traffic.count(Event::SendBack, key, 1, entry.bytes.len());
        Ok(Response::success())
    }
}
