//! Timer messages: messages with an arbitrary delivery time, which 5.x clients can set.
//!
//! Such a message passes through successive delay levels, each time the longest that ends before its delivery
//! time. It is therefore written several times (twelve times per day at the longest level). It is late by at
//! most the shortest level, as in RocketMQ, whose timer ticks once per second. The earlier copies are deleted
//! with their ledgers.
//!
//! Source: RocketMQ `HookUtils.handleScheduleMessage`, `transformTimerMessage`.

use std::time::Duration;

use weir_wire::rocketmq::properties;

use super::super::errors::{ErrorKind, RequestError};
use crate::retry_properties::with_property;

/// Properties that set the delivery time: a delay in seconds, a delay in milliseconds, or milliseconds since
/// the Unix epoch. The first one present applies.
const TIMER_PROPERTIES: [&str; 3] = ["TIMER_DELAY_SEC", "TIMER_DELAY_MS", "TIMER_DELIVER_MS"];

/// Property that cancels the timer message with the given key. Not supported.
const CANCEL_PROPERTY: &str = "TIMER_DEL_UNIQKEY";

/// Property with the delivery time of a pending message, in milliseconds since the Unix epoch.
pub(in super::super) const DUE_PROPERTY: &str = "WEIR_DUE";

/// Maximum delay. RocketMQ: `timerMaxDelaySec`.
const MAX_DELAY: Duration = Duration::from_secs(3 * 24 * 3600);

pub(in super::super) fn is_timed(text: &str) -> bool {
    TIMER_PROPERTIES.iter().any(|name| properties::get(text, name).is_some())
}

/// Returns the delivery time of a message sent at `now`, or `None` for immediate delivery.
///
/// # Errors
/// When the time is malformed or too far in the future.
fn delivery_time(text: &str, now: i64) -> Result<Option<i64>, RequestError> {
    let reject = |remark: String| Err(RequestError::new(ErrorKind::InvalidMessage, remark));
    let found = TIMER_PROPERTIES.iter().find_map(|name| Some((*name, properties::get(text, name)?)));
    let Some((name, value)) = found else { return Ok(None) };
    let Ok(number) = value.parse::<i64>() else {
        return reject(format!("{name} is {value:?}, expected a whole number"));
    };
    let at = match name {
        "TIMER_DELAY_SEC" => now.saturating_add(number.saturating_mul(1000)),
        "TIMER_DELAY_MS" => now.saturating_add(number),
        _ => number,
    };
    if u128::try_from(at.saturating_sub(now)).is_ok_and(|wait| wait > MAX_DELAY.as_millis()) {
        let max_delay = humantime::format_duration(MAX_DELAY);
        return reject(format!("{name} is {value}, which exceeds the maximum delay of {max_delay}"));
    }
    Ok(Some(at).filter(|at| *at > now))
}

/// Returns the properties of a message sent at `now` and its first delay level, or level 0 for immediate
/// delivery.
///
/// # Errors
/// As for [`delivery_time`], and when the message cancels another one.
pub(in super::super) fn schedule(
    text: &str,
    levels: &[Duration],
    now: i64,
) -> Result<(String, usize), RequestError> {
    if properties::get(text, CANCEL_PROPERTY).is_some() {
        return Err(RequestError::new(ErrorKind::Unsupported, "cancelling a timer message is not supported"));
    }
    Ok(match delivery_time(text, now)? {
        Some(at) => (with_property(text, DUE_PROPERTY, &at.to_string()), level(levels, at - now)),
        // Only weir may set this property.
        None => (properties::without(text, DUE_PROPERTY), 0),
    })
}

/// The next step for a timer message whose level has elapsed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum TimerStep {
    Level(usize),
    Deliver(String),
}

/// Returns the next step for a message released at `now`, or `None` if it is not a timer message.
pub(super) fn next_step(text: &str, levels: &[Duration], now: i64) -> Option<TimerStep> {
    let due: i64 = properties::get(text, DUE_PROPERTY)?.parse().ok()?;
    Some(match due.saturating_sub(now) {
        ..=0 => TimerStep::Deliver(properties::without(text, DUE_PROPERTY)),
        remaining => TimerStep::Level(level(levels, remaining)),
    })
}

/// Returns the longest level (from 1) of at most `remaining` milliseconds, or the shortest level if there is
/// none.
fn level(levels: &[Duration], remaining: i64) -> usize {
    let all = || levels.iter().enumerate();
    let fits =
        |level: &Duration| u128::try_from(remaining).is_ok_and(|remaining| level.as_millis() <= remaining);
    let longest = all().filter(|(_, level)| fits(level)).max_by_key(|(_, level)| **level);
    let chosen = longest.or_else(|| all().min_by_key(|(_, level)| **level));
    chosen.map_or(1, |(at, _)| at + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_700_000_000_000;

    fn levels() -> Vec<Duration> {
        [1, 5, 60].map(Duration::from_secs).into()
    }

    #[track_caller]
    fn assert_arrives(name: &str, value: i64, expected: i64, in_levels: &[usize]) {
        let sent = format!("a\u{1}1\u{2}{name}\u{1}{value}\u{2}");
        let (mut text, mut level) = schedule(&sent, &levels(), NOW).unwrap();
        let (mut now, mut seen) = (NOW, vec![level]);
        loop {
            now += i64::try_from(levels()[level - 1].as_millis()).unwrap();
            match next_step(&text, &levels(), now).unwrap() {
                TimerStep::Level(next) => {
                    level = next;
                    seen.push(next);
                }
                TimerStep::Deliver(properties) => {
                    text = properties;
                    break;
                }
            }
        }
        assert_eq!((now - NOW, &seen[..]), (expected, in_levels));
        assert_eq!(text, sent);
    }

    #[test]
    fn timer_message_passes_through_levels_and_is_never_early() {
        assert_arrives("TIMER_DELAY_SEC", 5, 5_000, &[2]);
        assert_arrives("TIMER_DELAY_MS", 6_500, 7_000, &[2, 1, 1]);
        assert_arrives("TIMER_DELIVER_MS", NOW + 126_000, 126_000, &[3, 3, 2, 1]);
        assert_arrives("TIMER_DELAY_MS", 1, 1_000, &[1]);
    }

    #[test]
    fn due_or_untimed_message_is_not_delayed() {
        for text in ["", "a\u{1}1\u{2}", "TIMER_DELAY_SEC\u{1}0\u{2}", "TIMER_DELIVER_MS\u{1}5\u{2}"] {
            assert_eq!(schedule(text, &levels(), NOW).unwrap(), (text.to_owned(), 0));
        }
        let internal = "WEIR_DUE\u{1}9\u{2}";
        assert_eq!(
            schedule(internal, &levels(), NOW).unwrap(),
            (String::new(), 0),
            "a client cannot set this property"
        );
        assert_eq!(next_step("a\u{1}1\u{2}", &levels(), NOW), None);
    }

    #[test]
    fn malformed_or_distant_time_is_rejected() {
        let remark = |text: &str| schedule(text, &levels(), NOW).unwrap_err().remark;
        assert_eq!(
            remark("TIMER_DELAY_SEC\u{1}soon\u{2}"),
            "TIMER_DELAY_SEC is \"soon\", expected a whole number"
        );
        assert_eq!(
            remark("TIMER_DELAY_SEC\u{1}259201\u{2}"),
            "TIMER_DELAY_SEC is 259201, which exceeds the maximum delay of 3days"
        );
    }
}
