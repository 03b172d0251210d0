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

/// Returns the base topics from which this one may have copies, by its name: `TOPIC-SUBSCRIPTION-SUFFIX`. Both names can
/// contain hyphens, so there may be several.
pub(crate) fn sources_of(topic: &TopicName) -> Vec<TopicName> {
    let base = topic.base();
    let names = without_suffix(&base).unwrap_or_default();
    let namespace = base.without_domain().strip_suffix(base.local()).unwrap_or_default();
    let sources = names.match_indices('-').flat_map(|(end, _)| {
        ["persistent", "non-persistent"].map(|domain| format!("{domain}://{namespace}{}", &names[..end]))
    });
    sources.filter_map(|name| TopicName::new(&name).ok()).map(|source| source.base()).collect()
}

/// Returns whether a binding that covers a retry topic was written for it, and so applies in full.
pub(crate) fn is_named_by(target: &Target) -> bool {
    !matches!(target, Target::Pattern(pattern) if !pattern.contains("RETRY"))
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
