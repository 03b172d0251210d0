//! Pulsar messages as the rows of a filter's view.

use std::collections::HashSet;

use weir_types::{Field, Messages, Properties, TopicName};
use weir_wire::pulsar::entry::Message;

/// Appends a row for each message.
pub(crate) fn append_rows<'a>(
    all: &(impl ExactSizeIterator<Item = Message<'a>> + Clone),
    topic: &'a TopicName,
    view: &mut Messages<'a>,
) {
    if all.len() == 0 {
        return;
    }
    let messages = || all.clone();
    let first = view.append(messages().len());
    // Check for duplicate property names only if a filter reads properties.
    if view.reads_properties() && messages().any(|message| message.may_have_duplicate_names()) {
        let lists: Vec<Vec<(&str, &str)>> =
            messages().map(|message| deduplicated_properties(&message)).collect();
        view.fill_properties(first, lists.iter().map(Vec::as_slice));
        for (row, (message, list)) in (first..).zip(messages().zip(&lists)) {
            if list.len() < message.property_count() {
                view.keep_repeated_claims(row, message.properties());
            }
        }
    } else {
        view.fill_properties(first, messages().map(BorrowedProperties));
    }
    if !view.reads_more_than_properties() {
        return;
    }
    view.fill_all_properties(first, messages().map(|message| message.properties()));
    view.fill_text(&Field::Topic, first, topic.as_str());
    view.fill_texts(&Field::Producer, first, messages().map(|message| Some(message.producer_name())));
    view.fill_texts(&Field::Key, first, messages().map(|message| message.key()));
    view.fill_bytes(&Field::OrderingKey, first, messages().map(|message| message.ordering_key()));
    let publish_times = messages().map(|message| Some(signed(message.publish_time())));
    view.fill_numbers(&Field::PublishTime, first, publish_times);
    let event_times = messages().map(|message| message.event_time().map(signed));
    view.fill_numbers(&Field::EventTime, first, event_times);
    let sequence_ids = messages().map(|message| Some(signed(message.sequence_id())));
    view.fill_numbers(&Field::SequenceId, first, sequence_ids);
    view.fill_texts(&Field::ReplicatedFrom, first, messages().map(|message| message.replicated_from()));
    view.fill_numbers(&Field::DeliverAtTime, first, messages().map(|message| message.deliver_at_time()));
    view.fill_payloads(first, messages().map(|message| message.payload()));
    for (encoding, message) in view.encodings_mut(first).iter_mut().zip(messages()) {
        (encoding.is_null, encoding.key_is_base64) = (message.is_null(), message.key_is_base64());
        encoding.has_key = message.key().is_some();
    }
}

/// The properties of a message without duplicate names, borrowed from the entry.
struct BorrowedProperties<'a>(Message<'a>);

impl<'a> Properties<'a> for BorrowedProperties<'a> {
    #[inline(always)]
    fn count(&self) -> usize {
        self.0.property_count()
    }

    #[inline(always)]
    fn name(&self, index: usize) -> Option<&[u8]> {
        self.0.property_name(index)
    }

    #[inline(always)]
    fn value(&self, index: usize) -> &'a str {
        self.0.property_value(index)
    }
}

/// Returns the properties of a message, keeping the last value of a duplicate name as Pulsar's Java client does.
fn deduplicated_properties<'a>(message: &Message<'a>) -> Vec<(&'a str, &'a str)> {
    let mut properties: Vec<(&str, &str)> = message.properties().collect();
    properties.reverse();
    let mut names = HashSet::with_capacity(properties.len());
    properties.retain(|(name, _)| names.insert(*name));
    properties.reverse();
    properties
}

/// Converts a time or sequence ID to `i64`. Real values are far below 2^63, so larger ones saturate.
fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
