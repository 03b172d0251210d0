//! The fields of RocketMQ messages, as filters read them. A retry copy has those of its original.

use weir_types::{Field, Messages};
use weir_wire::rocketmq::{Message, MessageId, properties};

use super::Encoded;
use crate::retry_properties::{is_own, origin, position};

/// Fills every field but the payload. The view has a row for each of `messages`, and `texts` has their properties.
pub(super) fn fill<'a, M: Encoded>(
    view: &mut Messages<'a>,
    (topic, group): (&'a str, &'a str),
    texts: &[&'a str],
    messages: impl Iterator<Item = &'a M> + Clone,
) {
    let bytes = || messages.clone().map(Encoded::bytes);
    view.look_up_properties(0, texts, properties::get);
    view.fill_all_properties(
        0,
        texts.iter().map(|text| properties::pairs(text).filter(|(name, _)| !is_own(name))),
    );
    view.fill_text(&Field::Topic, 0, topic);
    view.fill_text(&Field::Subscription, 0, group);
    view.fill_built(&Field::SubscriptionProperties, 0, std::iter::repeat_with(|| Some("{}".into())));
    view.fill_texts(&Field::Key, 0, texts.iter().map(|text| properties::get(text, properties::KEYS)));
    view.fill_numbers(&Field::PublishTime, 0, bytes().map(|it| Message::born_timestamp_of(it)));
    view.fill_numbers(
        &Field::RedeliveryCount,
        0,
        bytes().map(|it| Message::reconsume_times_of(it).map(i64::from)),
    );

    let positions = messages.clone().zip(texts).map(|(message, text)| {
        let offset =
            message.offsets().map(|(offset, _)| offset).or_else(|| Message::queue_offset_of(message.bytes()));
        position(text).or(Message::queue_id_of(message.bytes()).map(i64::from).zip(offset))
    });
    view.fill_numbers(&Field::RocketmqQueue, 0, positions.clone().map(|it| Some(it?.0)));
    view.fill_numbers(&Field::RocketmqOffset, 0, positions.map(|it| Some(it?.1)));
    // Source: RocketMQ `MessageClientExt.getMsgId`.
    let ids =
        messages.zip(texts).map(|(message, text)| match properties::get(text, properties::UNIQUE_KEY) {
            Some(id) => Some(id.into()),
            None => {
                let stored = Message::id_of(message.bytes())?;
                let physical_offset = origin(text).or(message.offsets().map(|(_, physical)| physical));
                let id = MessageId {
                    physical_offset: physical_offset.unwrap_or(stored.physical_offset),
                    ..stored
                };
                Some(id.to_string().into())
            }
        });
    view.fill_built(&Field::RocketmqMessageId, 0, ids);
}
