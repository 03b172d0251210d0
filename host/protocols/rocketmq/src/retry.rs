//! Retries for RocketMQ groups: turns the decision of the [`RetryPolicy`] into a message's destination and
//! properties. The embedded broker and the gateway only store the result.

use std::time::Duration;

use weir_filter::retry::{Backoff, RetryCause, RetryPolicy};
use weir_types::ClassName;
use weir_wire::rocketmq::{Message, properties};

use crate::evaluate::Disposition;
use crate::retry_properties::{CLASS, attempts, for_dead_letter, with_attempts, with_property, with_source};

/// A consumer group's subscription to a topic.
#[derive(Clone, Copy)]
pub(crate) struct Subscriber<'a> {
    pub(crate) topic: &'a str,
    pub(crate) group: &'a str,
    /// The filter class that the consumers name, if known.
    pub(crate) class: Option<&'a ClassName>,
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

/// Returns where to store a message and with which properties, or `None` if it has a final verdict. If the
/// group `broadcasts`, nothing is redelivered to it, so the message is dead-lettered instead of retried.
pub(crate) fn divert(
    policy: RetryPolicy<'_>,
    subscriber: Subscriber<'_>,
    broadcasts: bool,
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
    if decision.quarantine || broadcasts {
        let text = for_dead_letter(message.properties, &dead_letter_reason(disposition));
        return Some((Destination::DeadLetter, text));
    }
    let text = with_attempts(message.properties, decision.attempts);
    let mut text = with_source(&text, subscriber.topic, message.physical_offset);
    if let Some(class) = subscriber.class {
        text = with_property(&text, CLASS, class.as_str());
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
    format!("{cause}, but a broadcasting group does not support redelivery")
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
        let subscriber = Subscriber { topic: "T", group: "G", class: Some(&class()) };
        let message = Message { properties, physical_offset: 7, ..message(b"") };
        divert(policy(3, &LEVELS), subscriber, broadcasts, &message, disposition).unwrap()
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
            "a=1 WEIR_BROKE=1 WEIR_JUDGED_IN=T WEIR_ORIGIN=7 WEIR_CLASS=demo.Bad RETRY_TOPIC=T "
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
        let no_redelivery = |cause| format!("{cause}, but a broadcasting group does not support redelivery");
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
