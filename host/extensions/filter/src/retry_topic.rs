//! Retry letter topics, to which a Pulsar client publishes a copy of a message that it wants again later.
//!
//! The original was accepted, so a filter that could judge the copy differently is waived there. Other filters
//! still apply: they route the copy between consumers, and keep out what was published to the topic directly.
//! On a topic with any other name, that holds for each message which [names its source](crate::chain::copies).

use weir_types::{Field, TopicName};

use crate::binding::Target;

/// The topic whose retries a retry topic holds, by its name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RetrySource {
    /// The base topic of `TOPIC-SUBSCRIPTION-RETRY`.
    Topic(TopicName),
    /// The older `SUBSCRIPTION-RETRY` serves all topics of its namespace.
    Namespace,
}

/// Returns the start of a retry topic's name, before the subscription: `TOPIC-`, or nothing.
///
/// Source: Pulsar `ConsumerBuilderImpl.subscribeAsync`, and `newConsumer` in the Go client.
fn retry_prefix<'a>(base: &'a TopicName, subscription: &str) -> Option<&'a str> {
    let prefix = base.local().strip_suffix("-RETRY")?.strip_suffix(subscription)?;
    (prefix.is_empty() || prefix.ends_with('-')).then_some(prefix)
}

/// Returns whether this is `TOPIC-SUBSCRIPTION-RETRY` or the older `SUBSCRIPTION-RETRY`, or a partition of one.
pub(crate) fn is_retry_topic(topic: &TopicName, subscription: &str) -> bool {
    retry_prefix(&topic.base(), subscription).is_some()
}

/// Returns the default names of a subscription's retry topic. They need not exist.
pub fn retry_topics(topic: &TopicName, subscription: &str) -> Vec<TopicName> {
    let base = topic.base();
    let namespace = base.as_str().strip_suffix(base.local()).unwrap_or_default();
    let names = [format!("{base}-{subscription}-RETRY"), format!("{namespace}{subscription}-RETRY")];
    names.iter().filter_map(|name| TopicName::new(name).ok()).filter(|retry| *retry != base).collect()
}

/// Returns the source of a subscription's retry topic, or of a partition of that.
pub(crate) fn retry_source(topic: &TopicName, subscription: &str) -> Option<RetrySource> {
    let base = topic.base();
    let Some(source) = retry_prefix(&base, subscription)?.strip_suffix('-') else {
        return Some(RetrySource::Namespace);
    };
    let namespace = base.as_str().strip_suffix(base.local())?;
    let source = TopicName::new(&format!("{namespace}{source}")).ok()?;
    Some(RetrySource::Topic(source.base()))
}

/// Returns the name of a retry or dead-letter topic without its suffix. `-DLT` is that of Spring for Apache Pulsar.
fn without_suffix(base: &TopicName) -> Option<&str> {
    ["-RETRY", TopicName::DEAD_LETTER_SUFFIX, "-DLQ", "-DLT"]
        .iter()
        .find_map(|it| base.local().strip_suffix(it))
}

/// Returns whether a topic or partition has the default name of a retry or dead-letter topic.
pub fn holds_copies(topic: &TopicName) -> bool {
    without_suffix(&topic.base()).is_some()
}

/// Returns whether a base topic's name ends with `RETRY`, `DLQ` or `DLT`, in any case.
pub(crate) fn has_suffix_of_copies(base: &TopicName) -> bool {
    let name = base.local().to_ascii_uppercase();
    ["RETRY", "DLQ", "DLT"].iter().any(|suffix| name.ends_with(suffix))
}

/// Returns whether a base topic's name starts with that of `source`, and has such a suffix.
pub(crate) fn is_named_after(base: &TopicName, source: &TopicName) -> bool {
    base.without_domain().starts_with(source.without_domain()) && has_suffix_of_copies(base)
}

/// Returns the base topics and subscriptions from which this topic may have copies, by its name: `TOPIC-SUBSCRIPTION-SUFFIX`.
/// Both names can contain hyphens, so there may be several.
pub(crate) fn subscriptions_of(topic: &TopicName) -> Vec<(TopicName, String)> {
    let base = topic.base();
    let names = without_suffix(&base).unwrap_or_default();
    let namespace = base.without_domain().strip_suffix(base.local()).unwrap_or_default();
    let mut found = Vec::new();
    for (end, _) in names.match_indices('-') {
        for domain in ["persistent", "non-persistent"] {
            if let Ok(source) = TopicName::new(&format!("{domain}://{namespace}{}", &names[..end])) {
                found.push((source.base(), names[end + 1..].to_owned()));
            }
        }
    }
    found
}

/// Returns the topics of [those subscriptions](subscriptions_of).
pub(crate) fn sources_of(topic: &TopicName) -> Vec<TopicName> {
    subscriptions_of(topic).into_iter().map(|(source, _)| source).collect()
}

/// Returns whether a binding that covers a retry or dead-letter topic was written for it, and so applies in full.
pub(crate) fn is_named_by(target: &Target, topic: &TopicName) -> bool {
    let Target::Pattern(pattern) = target else { return true };
    topic.base().local().rsplit_once('-').is_some_and(|(_, suffix)| pattern.contains(suffix))
}

/// Returns whether some client's copy can differ from its original in this field.
pub(crate) fn differs_in_retry(field: &Field) -> bool {
    use Field::{Key, Number, Payload, Property, Subscription};
    // `Field::Properties` differs, because a client adds properties of its own.
    !matches!(field, Property(_) | Number(_) | Key | Payload | Subscription) && !field.is_per_attempt()
}

/// Returns whether a field describes where, by whom or when a message was published, which a copy does not keep.
pub(crate) fn differs_in_copy(field: &Field) -> bool {
    use Field::{
        DeliverAtTime, EventTime, Producer, PublishTime, ReplicatedFrom, SchemaVersion, SequenceId, Topic,
    };
    matches!(
        field,
        Topic
            | Producer
            | PublishTime
            | EventTime
            | DeliverAtTime
            | SequenceId
            | ReplicatedFrom
            | SchemaVersion
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_subscriptions_own_retry_topic_is_recognised() {
        for (topic, expected) in [
            ("orders-eu-RETRY", true),
            ("orders-eu-RETRY-partition-2", true),
            ("orders-partition-2-eu-RETRY", true),
            ("eu-RETRY", true),
            ("orders-neu-RETRY", false),
            ("orders-us-RETRY", false),
            ("orders-eu-retry", false),
            ("orders-eu-RETRY-eu-DLQ", false),
            ("a/eu-RETRY/orders", false),
        ] {
            assert_eq!(is_retry_topic(&TopicName::new(topic).unwrap(), "eu"), expected, "{topic}");
        }
    }
}
