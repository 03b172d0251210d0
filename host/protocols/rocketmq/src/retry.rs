//! Retries for RocketMQ groups: turns the decision of the [`RetryPolicy`] into a message's destination and
//! properties. The embedded broker and the gateway only store the result.

use std::borrow::Cow;
use std::time::Duration;

use weir_filter::retry::{Backoff, RetryCause, RetryPolicy};
use weir_types::ClassName;
use weir_wire::rocketmq::body::ConsumeType;
use weir_wire::rocketmq::{Message, properties};

use crate::evaluate::{Disposition, undecodable_reason};
use crate::group_filters::Selector;
use crate::retry_properties::{
    BY_EXPRESSION, CLASS, attempts, for_dead_letter, with_attempts, with_property, with_source,
};

/// A consumer group's subscription to a topic.
#[derive(Clone, Copy)]
pub(crate) struct Subscriber<'a> {
    pub(crate) topic: &'a str,
    pub(crate) group: &'a str,
    pub(crate) selector: Selector<'a>,
}

impl Subscriber<'_> {
    /// Returns whether its library fetches the messages, and so also those of the retry topic. `reported` is from the
    /// group's heartbeats. Only push consumers have a class.
    pub(crate) fn is_push_consumer(&self, reported: Option<ConsumeType>) -> bool {
        self.selector != Selector::Expression || reported == Some(ConsumeType::Push)
    }
}

/// Returns the selector that [`divert`] has recorded in a retry copy. `class` is the class to use if it has one.
pub(crate) fn selector_of<'a>(text: &str, class: Option<&'a ClassName>) -> Selector<'a> {
    if properties::get(text, CLASS) == Some(BY_EXPRESSION) {
        Selector::Expression
    } else {
        Selector::Class(class)
    }
}

/// The destination of a message that leaves its queue without a final verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Destination {
    /// The delay queue of this level (from 1).
    Level(usize),
    DeadLetter,
}

/// Returns the policy for RocketMQ groups. With `max_attempts` 0, failures are retried without limit.
pub(crate) fn policy(max_attempts: u32, levels: &[Duration]) -> RetryPolicy<'_> {
    RetryPolicy::new(max_attempts, Backoff::Levels(levels))
}

/// Decodes a message that is to be copied, and returns it with its properties and what to do with it. A copy gets a new
/// checksum, so a damaged message is [enclosed](Message::enclosing) and dead-lettered, whatever `disposition` says.
pub(crate) fn decode_for_copy<'a>(
    stored: &'a [u8],
    disposition: &Disposition,
) -> (Message<'a>, Cow<'a, str>, Disposition) {
    match Message::decode_leniently(stored) {
        Ok((message, text)) => (message, text, disposition.clone()),
        Err(error) => (
            Message::enclosing(stored),
            "".into(),
            Disposition::Unreadable(undecodable_reason(&error).into()),
        ),
    }
}

/// Returns where to store a message and with which properties, or `None` if it has a final verdict. Unless the
/// subscriber `has_retries`, nothing is redelivered to it, so the message is dead-lettered instead of retried.
pub(crate) fn divert(
    policy: RetryPolicy<'_>,
    subscriber: Subscriber<'_>,
    has_retries: bool,
    message: &Message<'_>,
    disposition: &Disposition,
) -> Option<(Destination, String)> {
    let cause = match disposition {
        Disposition::Deliver | Disposition::FilterOut => return None,
        Disposition::Failed(_) => RetryCause::Failed,
        Disposition::Reschedule(delay) => RetryCause::Rescheduled(*delay),
        Disposition::NotEvaluated => RetryCause::NotEvaluated,
        Disposition::Unreadable(_) => RetryCause::Unreadable,
    };
    let decision = policy.decide(Some(attempts(message.properties)), cause);
    if decision.quarantine || !has_retries {
        let text = for_dead_letter(message.properties, &dead_letter_reason(disposition));
        return Some((Destination::DeadLetter, text));
    }
    let text = with_attempts(message.properties, decision.attempts);
    let mut text = with_source(&text, subscriber.topic, message);
    match subscriber.selector {
        Selector::Class(None) => {}
        Selector::Class(Some(class)) => text = with_property(&text, CLASS, class.as_str()),
        Selector::Expression => text = with_property(&text, CLASS, BY_EXPRESSION),
    }
    if properties::get(&text, properties::RETRY_TOPIC).is_none() {
        properties::push(&mut text, properties::RETRY_TOPIC, subscriber.topic);
    }
    Some((Destination::Level(decision.step as usize), text))
}

/// Returns the reason why [`divert`] dead-lettered a message.
pub(crate) fn dead_letter_reason(disposition: &Disposition) -> String {
    let cause = match disposition {
        Disposition::Failed(failure) => return failure.to_string(),
        Disposition::Unreadable(reason) => return reason.to_string(),
        Disposition::Reschedule(_) => "the filter rescheduled the message",
        _ => "the message could not be evaluated",
    };
    format!("{cause}, but broadcasting, pull and POP consumers get no retries from weir")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use weir_filter::Failure;

    use super::*;
    use crate::retry_properties::strip;
    use crate::testing::message;

    const SENT: &str = "a\u{1}1\u{2}";
    const LEVELS: [Duration; 5] = [secs(1), secs(5), secs(60), secs(600), secs(7_200)];

    const fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn class() -> ClassName {
        ClassName::new("demo.Bad").unwrap()
    }

    fn failed() -> Disposition {
        Disposition::Failed(Arc::new(Failure::Hung { class: class() }))
    }

    /// Diverts a message with these properties, allowing three attempts.
    fn diverted(properties: &str, broadcasts: bool, disposition: &Disposition) -> (Destination, String) {
        let class = class();
        let subscriber = Subscriber { topic: "T", group: "G", selector: Selector::Class(Some(&class)) };
        let message =
            Message { properties, physical_offset: 7, queue_id: 1, queue_offset: 2, ..message(b"") };
        divert(policy(3, &LEVELS), subscriber, !broadcasts, &message, disposition).unwrap()
    }

    fn dead_letter(reason: &str) -> (Destination, String) {
        (Destination::DeadLetter, format!("{SENT}WEIR_REASON\u{1}{reason}\u{2}"))
    }

    #[test]
    fn failures_rise_through_the_levels_and_end_as_a_dead_letter() {
        let (first, text) = diverted(SENT, false, &failed());
        let readable = text.replace('\u{1}', "=").replace('\u{2}', " ");
        assert_eq!(
            readable,
            "a=1 WEIR_BROKE=1 WEIR_JUDGED_IN=T WEIR_ORIGIN=7 WEIR_POSITION=1:2 WEIR_CLASS=demo.Bad RETRY_TOPIC=T "
        );
        let (rescheduled, text) = diverted(&text, false, &Disposition::Reschedule(secs(6)));
        let (second, text) = diverted(&text, false, &failed());
        assert_eq!([first, rescheduled, second], [1, 3, 2].map(Destination::Level));
        let (last, text) = diverted(&text, false, &failed());
        assert_eq!(
            (last, properties::without(&text, properties::RETRY_TOPIC)),
            dead_letter(&dead_letter_reason(&failed()))
        );
    }

    #[test]
    fn damaged_message_is_only_copied_whole_into_a_dead_letter() {
        let (stored, selector) = (crate::testing::damaged(), Selector::Expression);
        for decided in [Disposition::Deliver, Disposition::NotEvaluated, failed()] {
            let (message, _, disposition) = decode_for_copy(&stored, &decided);
            let subscriber = Subscriber { topic: "T", group: "G", selector };
            let (to, text) = divert(policy(0, &LEVELS), subscriber, true, &message, &disposition).unwrap();
            assert_eq!((to, message.body), (Destination::DeadLetter, &stored[..]));
            assert!(text.contains("checksum"), "{text}");
        }
    }

    #[test]
    fn requeue_backoff_grows_up_to_cap() {
        let mut text = SENT.to_owned();
        for level in [1, 2, 3, 4, 4] {
            let destination;
            (destination, text) = diverted(&text, false, &Disposition::NotEvaluated);
            assert_eq!(destination, Destination::Level(level));
        }
        assert_eq!(properties::get(&text, "WEIR_IN_VAIN"), Some("5"));
        assert_eq!(properties::without(&strip(&text), properties::RETRY_TOPIC), SENT);
    }

    #[test]
    fn message_that_cannot_be_retried_is_dead_lettered_with_a_reason() {
        let no_redelivery =
            |cause| format!("{cause}, but broadcasting, pull and POP consumers get no retries from weir");
        for (broadcasts, disposition, reason) in [
            (false, Disposition::Unreadable("corrupt".into()), "corrupt".to_owned()),
            (true, failed(), Failure::Hung { class: class() }.to_string()),
            (true, Disposition::Reschedule(secs(1)), no_redelivery("the filter rescheduled the message")),
            (true, Disposition::NotEvaluated, no_redelivery("the message could not be evaluated")),
        ] {
            assert_eq!(diverted(SENT, broadcasts, &disposition), dead_letter(&reason));
        }
    }
}
