//! Messages that their senders want delivered at a time of their own, as 5.x clients can say it.
//!
//! They wait in the levels, one after the other: each time in the longest that ends in time. So one is written a few times (a
//! day has twelve of the longest level), and comes at most as late as the shortest level is long, as with RocketMQ, whose
//! timer ticks once a second. What it has come out of goes with the next ledger.
//!
//! Source: RocketMQ `HookUtils.handleScheduleMessage`, `transformTimerMessage`.

use std::time::Duration;

use weir_gateway::rocketmq::marks::with;
use weir_wire::rocketmq::properties;

use super::super::errors::{Fault, Refused};

/// In seconds from now, in milliseconds from now, in milliseconds since 1970: the first that is there counts.
const WANTED: [&str; 3] = ["TIMER_DELAY_SEC", "TIMER_DELAY_MS", "TIMER_DELIVER_MS"];

/// Takes back the message of that key, which is not served.
const TAKE_BACK: &str = "TIMER_DEL_UNIQKEY";

/// Of a message that waits: its time, in milliseconds since 1970.
pub(in super::super) const DUE: &str = "WEIR_DUE";

/// The longest time. RocketMQ: `timerMaxDelaySec`.
const LONGEST: Duration = Duration::from_secs(3 * 24 * 3600);

/// Whether a message says when it wants to be delivered.
pub(in super::super) fn is_timed(text: &str) -> bool {
    WANTED.iter().any(|name| properties::get(text, name).is_some())
}

/// When a message that is sent `now` wants to be delivered; `None` if that is at once.
///
/// # Errors
/// When that is no time, or too far off.
fn wanted(text: &str, now: i64) -> Result<Option<i64>, Refused> {
    let refuse = |remark: String| Err(Refused::new(Fault::Message, remark));
    let found = WANTED.iter().find_map(|name| Some((*name, properties::get(text, name)?)));
    let Some((name, value)) = found else { return Ok(None) };
    let Ok(number) = value.parse::<i64>() else {
        return refuse(format!("{name} is {value:?}, expected a whole number"));
    };
    let at = match name {
        "TIMER_DELAY_SEC" => now.saturating_add(number.saturating_mul(1000)),
        "TIMER_DELAY_MS" => now.saturating_add(number),
        _ => number,
    };
    if u128::try_from(at.saturating_sub(now)).is_ok_and(|wait| wait > LONGEST.as_millis()) {
        let longest = humantime::format_duration(LONGEST);
        return refuse(format!("{name} is {value}, which is later than in {longest}, the longest delay"));
    }
    Ok(Some(at).filter(|at| *at > now))
}

/// The properties of a message that is sent `now`, and the level in which it waits first; 0 if it does not.
///
/// # Errors
/// As [`wanted`]; when it is to take another one back.
pub(in super::super) fn begin(text: &str, levels: &[Duration], now: i64) -> Result<(String, usize), Refused> {
    if properties::get(text, TAKE_BACK).is_some() {
        return Err(Refused::new(Fault::NotServed, "a message that waits for its time cannot be taken back"));
    }
    Ok(match wanted(text, now)? {
        Some(at) => (with(text, DUE, &at.to_string()), level(levels, at - now)),
        // Nobody else writes it.
        None => (properties::without(text, DUE), 0),
    })
}

/// What becomes of a message that has come out of a level.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// It waits in another one.
    Level(usize),
    /// It is delivered, with these properties.
    Deliver(String),
}

/// What becomes of a message that comes out `now`; `None` if it had no time of its own.
pub(super) fn go_on(text: &str, levels: &[Duration], now: i64) -> Option<Next> {
    let due: i64 = properties::get(text, DUE)?.parse().ok()?;
    Some(match due.saturating_sub(now) {
        ..=0 => Next::Deliver(properties::without(text, DUE)),
        left => Next::Level(level(levels, left)),
    })
}

/// The longest level, from 1 on, that is over in so many milliseconds; the shortest, if none is.
fn level(levels: &[Duration], left: i64) -> usize {
    let all = || levels.iter().enumerate();
    let ends = |level: &Duration| u128::try_from(left).is_ok_and(|left| level.as_millis() <= left);
    let longest = all().filter(|(_, level)| ends(level)).max_by_key(|(_, level)| **level);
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
    fn arrives(name: &str, value: i64, expected: i64, in_levels: &[usize]) {
        let sent = format!("a\u{1}1\u{2}{name}\u{1}{value}\u{2}");
        let (mut text, mut level) = begin(&sent, &levels(), NOW).unwrap();
        let (mut now, mut seen) = (NOW, vec![level]);
        loop {
            now += i64::try_from(levels()[level - 1].as_millis()).unwrap();
            match go_on(&text, &levels(), now).unwrap() {
                Next::Level(next) => {
                    level = next;
                    seen.push(next);
                }
                Next::Deliver(properties) => {
                    text = properties;
                    break;
                }
            }
        }
        assert_eq!((now - NOW, &seen[..]), (expected, in_levels));
        assert_eq!(text, sent);
    }

    #[test]
    fn a_message_waits_in_levels_until_its_time_and_not_less() {
        arrives("TIMER_DELAY_SEC", 5, 5_000, &[2]);
        arrives("TIMER_DELAY_MS", 6_500, 7_000, &[2, 1, 1]);
        arrives("TIMER_DELIVER_MS", NOW + 126_000, 126_000, &[3, 3, 2, 1]);
        arrives("TIMER_DELAY_MS", 1, 1_000, &[1]);
    }

    #[test]
    fn what_is_due_or_says_nothing_does_not_wait() {
        for text in ["", "a\u{1}1\u{2}", "TIMER_DELAY_SEC\u{1}0\u{2}", "TIMER_DELIVER_MS\u{1}5\u{2}"] {
            assert_eq!(begin(text, &levels(), NOW).unwrap(), (text.to_owned(), 0));
        }
        let ours = "WEIR_DUE\u{1}9\u{2}";
        assert_eq!(begin(ours, &levels(), NOW).unwrap(), (String::new(), 0), "not a client's to say");
        assert_eq!(go_on("a\u{1}1\u{2}", &levels(), NOW), None);
    }

    #[test]
    fn no_time_and_one_too_far_off_are_refused() {
        let refused = |text: &str| begin(text, &levels(), NOW).unwrap_err().remark;
        assert_eq!(
            refused("TIMER_DELAY_SEC\u{1}soon\u{2}"),
            "TIMER_DELAY_SEC is \"soon\", expected a whole number"
        );
        assert_eq!(
            refused("TIMER_DELAY_SEC\u{1}259201\u{2}"),
            "TIMER_DELAY_SEC is 259201, which is later than in 3days, the longest delay"
        );
    }
}
