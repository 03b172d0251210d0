//! What stands in the properties of a message that a filter is to be asked about again, at whichever broker it waits.

use std::fmt::Display;
use std::time::Duration;

use weir_wire::rocketmq::properties;

/// What stands in front of a group's name in that of the topic where its messages come again.
pub const RETRY: &str = "%RETRY%";

/// The group that filter servers pull for; every broker knows it. RocketMQ: `FILTERSRV_CONSUMER_GROUP`.
pub const GATEWAY_GROUP: &str = "FILTERSRV_CONSUMER";

/// The retry topic in which messages wait for a gateway. Their marks belong to that gateway, not to the broker.
pub const GATEWAY_RETRY_TOPIC: &str = "%RETRY%FILTERSRV_CONSUMER";

/// The physical offset of the original message, by which traces and diagnosis know it.
const ORIGIN: &str = "WEIR_ORIGIN";

/// The topic that it was judged in.
pub const JUDGED_IN: &str = "WEIR_JUDGED_IN";

/// The class that its consumers named, if they did: they may be gone when it is judged again.
pub const CLASS: &str = "WEIR_CLASS";

/// How often it has come out and could not be judged, or not be sent on.
const IN_VAIN: &str = "WEIR_IN_VAIN";

/// A message that comes out in vain waits for one level longer each time, but not much longer than this.
const LONGEST_PAUSE: Duration = Duration::from_secs(10 * 60);

/// How often the filter broke on it.
const BROKE: &str = "WEIR_BROKE";

/// Of a dead letter that a filter did not decide on: why.
const REASON: &str = "WEIR_REASON";

/// The longest reason, in characters.
const MAX_REASON: usize = 500;

/// With the topic that it was judged in, and its physical offset there unless an earlier round has noted that.
pub fn judged_in(text: &str, topic: &str, physical_offset: i64) -> String {
    let origin = origin(text).unwrap_or(physical_offset);
    with(&with(text, JUDGED_IN, topic), ORIGIN, &origin.to_string())
}

/// The physical offset of the message of which this one is a waiting copy.
pub fn origin(text: &str) -> Option<i64> {
    properties::get(text, ORIGIN)?.parse().ok()
}

/// How often a filter has broken on it.
pub fn times_broken(text: &str) -> u32 {
    properties::get(text, BROKE).and_then(|times| times.parse().ok()).unwrap_or(0)
}

/// With how often a filter has broken on it.
pub fn broken(text: &str, times: u32) -> String {
    with(text, BROKE, &times.to_string())
}

/// With the class that its consumers name, if they do.
pub fn named(text: &str, class: Option<&str>) -> String {
    class.map_or_else(|| text.to_owned(), |class| with(text, CLASS, class))
}

/// With how often it has now come out in vain; and the level that it waits for.
pub fn in_vain(text: &str, levels: &[Duration]) -> (String, usize) {
    let before = properties::get(text, IN_VAIN).and_then(|times| times.parse().ok()).unwrap_or(0_usize);
    let times = before.saturating_add(1);
    (with(text, IN_VAIN, &times.to_string()), times.min(level_of(levels, LONGEST_PAUSE)))
}

/// Without what is of use only as long as a filter is to be asked again.
pub fn unmarked(text: &str) -> String {
    let own = [JUDGED_IN, ORIGIN, BROKE, CLASS, IN_VAIN];
    own.iter().fold(text.to_owned(), |text, name| properties::without(&text, name))
}

/// As a dead letter has them: with why the filter did not decide.
pub fn buried(text: &str, reason: &impl Display) -> String {
    let reason: String = reason.to_string().chars().filter(|c| !c.is_control()).take(MAX_REASON).collect();
    with(&unmarked(text), REASON, &reason)
}

/// The level of delay, from 1 on, that is at least so long; the last one, if none is.
pub fn level_of(levels: &[Duration], delay: Duration) -> usize {
    let longer = levels.iter().position(|level| *level >= delay);
    longer.map_or(levels.len(), |at| at + 1)
}

/// With this value of a property, and no other.
pub fn with(text: &str, name: &str, value: &str) -> String {
    let mut properties = properties::without(text, name);
    properties::push(&mut properties, name, value);
    properties
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_come_and_go() {
        let sent = "a\u{1}1\u{2}TAGS\u{1}b\u{2}";
        let marked = broken(&judged_in(sent, "T", 7), 2);
        assert_eq!(origin(&judged_in(&marked, "T", 9)), Some(7));
        assert_eq!(properties::get(&marked, JUDGED_IN), Some("T"));
        assert_eq!((times_broken(sent), times_broken(&marked), times_broken(&broken(&marked, 3))), (0, 2, 3));
        assert_eq!(unmarked(&marked), sent);
    }

    #[test]
    fn what_comes_out_in_vain_waits_longer_each_time() {
        let levels = [1, 5, 60, 600, 7_200].map(Duration::from_secs);
        let mut text = "a\u{1}1\u{2}".to_owned();
        for expected in [1, 2, 3, 4, 4] {
            let level;
            (text, level) = in_vain(&text, &levels);
            assert_eq!(level, expected);
        }
        assert_eq!(unmarked(&text), "a\u{1}1\u{2}");
    }

    #[test]
    fn a_level_is_long_enough_if_one_is() {
        let levels = [1, 5, 10].map(Duration::from_secs);
        for (millis, level) in [(0, 1), (1_000, 1), (1_001, 2), (10_000, 3), (60_000, 3)] {
            assert_eq!(level_of(&levels, Duration::from_millis(millis)), level, "{millis}");
        }
    }
}
