//! Retry properties: the message properties that hold the state of a message awaiting another evaluation.
//! Used with both weir's own broker and stock brokers.

use std::fmt::Display;
use std::time::Duration;

use weir_wire::rocketmq::properties;

/// Prefix of a consumer group's retry topic.
pub(crate) const RETRY_PREFIX: &str = "%RETRY%";

/// The consumer group that filter servers pull as; it exists on every broker. RocketMQ:
/// `FILTERSRV_CONSUMER_GROUP`.
pub(crate) const GATEWAY_GROUP: &str = "FILTERSRV_CONSUMER";

/// The retry topic in which messages wait for a gateway. Their retry properties belong to that gateway, not
/// to the broker.
pub(crate) const GATEWAY_RETRY_TOPIC: &str = "%RETRY%FILTERSRV_CONSUMER";

/// Property with the physical offset of the original message, which identifies it in traces and diagnosis.
const ORIGIN: &str = "WEIR_ORIGIN";

/// Property with the topic in which the message was evaluated.
pub(crate) const EVALUATED_TOPIC: &str = "WEIR_JUDGED_IN";

/// Property with the filter class that the consumers named, if any. They may have disconnected by the next
/// evaluation.
pub(crate) const CLASS: &str = "WEIR_CLASS";

/// Property that counts how often the message was due but could not be evaluated or forwarded.
const REQUEUE_COUNT: &str = "WEIR_IN_VAIN";

/// Approximate cap on the backoff of a requeued message, which grows by one delay level each time.
const MAX_REQUEUE_BACKOFF: Duration = Duration::from_secs(10 * 60);

/// Property that counts the filter's failures on the message.
const FAILURE_COUNT: &str = "WEIR_BROKE";

/// Property of a dead letter with the reason why the filter reached no verdict.
const REASON: &str = "WEIR_REASON";

/// Maximum length of that reason, in characters.
const MAX_REASON_CHARS: usize = 500;

/// Sets the topic in which the message was evaluated, and its physical offset unless an earlier attempt
/// recorded one.
pub(crate) fn with_source(text: &str, topic: &str, physical_offset: i64) -> String {
    let origin = origin(text).unwrap_or(physical_offset);
    with_property(&with_property(text, EVALUATED_TOPIC, topic), ORIGIN, &origin.to_string())
}

/// Returns the physical offset of the original of a retry copy.
pub(crate) fn origin(text: &str) -> Option<i64> {
    properties::get(text, ORIGIN)?.parse().ok()
}

/// Returns how often a filter has failed on the message.
pub(crate) fn failure_count(text: &str) -> u32 {
    properties::get(text, FAILURE_COUNT).and_then(|times| times.parse().ok()).unwrap_or(0)
}

/// Sets how often a filter has failed on the message.
pub(crate) fn with_failure_count(text: &str, times: u32) -> String {
    with_property(text, FAILURE_COUNT, &times.to_string())
}

/// Sets the filter class that the consumers name, if any.
pub(crate) fn with_class(text: &str, class: Option<&str>) -> String {
    class.map_or_else(|| text.to_owned(), |class| with_property(text, CLASS, class))
}

/// Increments the requeue count. Returns the new properties and the delay level to use.
pub(crate) fn record_requeue(text: &str, levels: &[Duration]) -> (String, usize) {
    let before = properties::get(text, REQUEUE_COUNT).and_then(|times| times.parse().ok()).unwrap_or(0_usize);
    let times = before.saturating_add(1);
    (
        with_property(text, REQUEUE_COUNT, &times.to_string()),
        times.min(delay_level(levels, MAX_REQUEUE_BACKOFF)),
    )
}

/// Removes the properties that are needed only while the message awaits another evaluation.
pub(crate) fn strip(text: &str) -> String {
    let names = [EVALUATED_TOPIC, ORIGIN, FAILURE_COUNT, CLASS, REQUEUE_COUNT];
    names.iter().fold(text.to_owned(), |text, name| properties::without(&text, name))
}

/// Returns the properties for a dead letter: without retry state, and with the reason.
pub(crate) fn for_dead_letter(text: &str, reason: &impl Display) -> String {
    let reason: String =
        reason.to_string().chars().filter(|c| !c.is_control()).take(MAX_REASON_CHARS).collect();
    with_property(&strip(text), REASON, &reason)
}

/// Returns the first delay level (from 1) that is at least `delay`, or the last level if none is.
pub(crate) fn delay_level(levels: &[Duration], delay: Duration) -> usize {
    let longer = levels.iter().position(|level| *level >= delay);
    longer.map_or(levels.len(), |index| index + 1)
}

/// Sets a property, replacing any existing value.
pub(crate) fn with_property(text: &str, name: &str, value: &str) -> String {
    let mut properties = properties::without(text, name);
    properties::push(&mut properties, name, value);
    properties
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_properties_are_added_and_removed() {
        let sent = "a\u{1}1\u{2}TAGS\u{1}b\u{2}";
        let marked = with_failure_count(&with_source(sent, "T", 7), 2);
        assert_eq!(origin(&with_source(&marked, "T", 9)), Some(7));
        assert_eq!(properties::get(&marked, EVALUATED_TOPIC), Some("T"));
        assert_eq!(
            (failure_count(sent), failure_count(&marked), failure_count(&with_failure_count(&marked, 3))),
            (0, 2, 3)
        );
        assert_eq!(strip(&marked), sent);
    }

    #[test]
    fn requeue_backoff_grows_up_to_cap() {
        let levels = [1, 5, 60, 600, 7_200].map(Duration::from_secs);
        let mut text = "a\u{1}1\u{2}".to_owned();
        for expected in [1, 2, 3, 4, 4] {
            let level;
            (text, level) = record_requeue(&text, &levels);
            assert_eq!(level, expected);
        }
        assert_eq!(strip(&text), "a\u{1}1\u{2}");
    }

    #[test]
    fn delay_rounds_up_to_next_level() {
        let levels = [1, 5, 10].map(Duration::from_secs);
        for (millis, level) in [(0, 1), (1_000, 1), (1_001, 2), (10_000, 3), (60_000, 3)] {
            assert_eq!(delay_level(&levels, Duration::from_millis(millis)), level, "{millis}");
        }
    }
}
