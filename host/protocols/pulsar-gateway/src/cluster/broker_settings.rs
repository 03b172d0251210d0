//! The broker settings that affect the gateway's guarantees, and their defaults in each version. No I/O.

use std::str::FromStr;

use super::policies::BrokerConfiguration;

pub(crate) const INDEX_ACKS: &str = "acknowledgmentAtBatchIndexLevelEnabled";
pub(crate) const UNACKED_PER_CONSUMER: &str = "maxUnackedMessagesPerConsumer";
pub(crate) const UNACKED_PER_SUBSCRIPTION: &str = "maxUnackedMessagesPerSubscription";
pub(crate) const PERSISTED_RANGES: &str = "managedLedgerMaxUnackedRangesToPersist";
const PAUSES_ON_RANGES: &str = "dispatcherPauseOnAckStatePersistentEnabled";
const SUBSCRIPTION_EXPIRY: &str = "subscriptionExpirationTimeMinutes";

/// The oldest and the newest line that the tests run on.
const OLDEST_TESTED: Line = (2, 10);
const NEWEST_TESTED: Line = (5, 0);

/// A limit of unacknowledged messages that rejected ones can reach before the gateway acknowledges them.
const LOW_UNACKED_LIMIT: u64 = 10_000;

/// Pulsar's default for [`UNACKED_PER_CONSUMER`]. Each of those messages can start a range.
const DEFAULT_UNACKED_LIMIT: u64 = 50_000;

/// A major and a minor version.
type Line = (u32, u32);

/// A setting that weakens a guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Warning {
    /// What can happen. It names the setting.
    pub(crate) problem: String,
    pub(crate) remedy: String,
    /// Whether a filtered consumer can stop receiving messages.
    pub(crate) can_stall: bool,
}

/// What is known about a broker's settings.
#[derive(Clone, Copy)]
pub(crate) struct Settings<'c> {
    configuration: &'c BrokerConfiguration,
    line: Option<Line>,
}

/// Returns the warnings about a broker. The arguments are those of [`Settings::new`].
pub(crate) fn warnings(configuration: &BrokerConfiguration, version: &str) -> Vec<Warning> {
    let settings = Settings::new(configuration, version);
    let all = [
        settings.untested_version(),
        settings.ignored_index_acks(),
        settings.low_limit(UNACKED_PER_CONSUMER),
        settings.low_limit(UNACKED_PER_SUBSCRIPTION),
        settings.few_ranges(),
        settings.no_topic_policies(),
        settings.expiring_subscriptions(),
    ];
    all.into_iter().flatten().collect()
}

impl Warning {
    /// The warning about a broker that ignores index acknowledgements. `state` says how that is known.
    pub(crate) fn of_index_acks(state: &str) -> Self {
        Self {
            problem: format!(
                "{INDEX_ACKS} is {state}, so rejected messages count as unacknowledged until their whole batch is \
                 acknowledged; a Shared or Key_Shared consumer that collects messages before it acknowledges them \
                 stops when their batches reach {UNACKED_PER_CONSUMER}"
            ),
            remedy: format!(
                "set {INDEX_ACKS}=true on the brokers, or lift the namespace's limits of unacknowledged messages"
            ),
            can_stall: true,
        }
    }
}

impl std::fmt::Display for Warning {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}; {}", self.problem, self.remedy)
    }
}

impl<'c> Settings<'c> {
    /// The version's defaults are assumed for what `configuration` lacks. `version` is like `4.0.8` or `Pulsar Server4.0.8`,
    /// or empty if it is unknown.
    pub(crate) fn new(configuration: &'c BrokerConfiguration, version: &str) -> Self {
        Self { configuration, line: line_of(version) }
    }

    /// Returns whether the broker applies index acknowledgements.
    pub(crate) fn has_index_acks(self) -> bool {
        self.get(INDEX_ACKS).unwrap_or(!self.is_before((4, 1)))
    }

    /// Returns how many acknowledged ranges of a cursor survive when its topic moves.
    pub(crate) fn persisted_ranges(self) -> Option<u64> {
        self.get(PERSISTED_RANGES).or(self.line.map(|line| if line < (5, 0) { 10_000 } else { 200_000 }))
    }

    fn get<T: FromStr>(self, key: &str) -> Option<T> {
        self.configuration.get(key)
    }

    fn is_before(self, line: Line) -> bool {
        self.line.is_some_and(|own| own < line)
    }

    /// Describes a setting's value, which is only the default if the configuration lacks it.
    fn state(self, key: &str, value: &str) -> String {
        match self.get::<String>(key).is_none() {
            true => {
                format!("{value} by default in this version (the gateway cannot read the brokers' value)")
            }
            false => value.to_owned(),
        }
    }

    fn untested_version(self) -> Option<Warning> {
        let line = self.line.filter(|line| !(OLDEST_TESTED..=NEWEST_TESTED).contains(line))?;
        let [own, oldest, newest] =
            [line, OLDEST_TESTED, NEWEST_TESTED].map(|(major, minor)| format!("{major}.{minor}"));
        Some(Warning {
            problem: format!("the gateway is not tested with Pulsar {own}"),
            remedy: format!("use a version from {oldest} to {newest}"),
            can_stall: false,
        })
    }

    fn ignored_index_acks(self) -> Option<Warning> {
        let is_unlimited =
            [UNACKED_PER_CONSUMER, UNACKED_PER_SUBSCRIPTION].iter().all(|key| self.get(key) == Some(0_u64));
        (!self.has_index_acks() && !is_unlimited)
            .then(|| Warning::of_index_acks(&self.state(INDEX_ACKS, "off")))
    }

    fn low_limit(self, key: &str) -> Option<Warning> {
        let limit = self.get::<u64>(key).filter(|limit| (1..=LOW_UNACKED_LIMIT).contains(limit))?;
        Some(Warning {
            problem: format!(
                "{key} is {limit}, and rejected messages in unacknowledged batches count towards it; a Shared or \
                 Key_Shared consumer that collects messages before it acknowledges them can stop"
            ),
            remedy: format!("raise it above {LOW_UNACKED_LIMIT}, on the brokers or for the namespace"),
            can_stall: true,
        })
    }

    fn few_ranges(self) -> Option<Warning> {
        let limit = self.persisted_ranges().filter(|limit| *limit < DEFAULT_UNACKED_LIMIT)?;
        let can_stall = self.get(PAUSES_ON_RANGES) == Some(true);
        let effect = match can_stall {
            true => format!("{PAUSES_ON_RANGES} stops delivery"),
            false => "acknowledged messages are delivered again when their topic moves".to_owned(),
        };
        Some(Warning {
            problem: format!(
                "{PERSISTED_RANGES} is {}, and rejected entries behind unacknowledged ones count towards it; beyond \
                 it, {effect}",
                self.state(PERSISTED_RANGES, &limit.to_string())
            ),
            remedy: format!("raise it to {DEFAULT_UNACKED_LIMIT} or more on the brokers"),
            can_stall,
        })
    }

    fn no_topic_policies(self) -> Option<Warning> {
        let keys = ["systemTopicEnabled", "topicLevelPoliciesEnabled"];
        let key = keys.into_iter().find(|key| !self.get::<bool>(key).unwrap_or(!self.is_before((2, 11))))?;
        Some(Warning {
            problem: format!(
                "{key} is {}, so a namespace's message TTL and backlog quotas also delete quarantined messages",
                self.state(key, "off")
            ),
            remedy: format!("turn on {} on the brokers", keys.join(" and ")),
            can_stall: false,
        })
    }

    fn expiring_subscriptions(self) -> Option<Warning> {
        let minutes = self.get::<u64>(SUBSCRIPTION_EXPIRY).filter(|it| *it > 0 && self.is_before((4, 2)))?;
        Some(Warning {
            problem: format!(
                "{SUBSCRIPTION_EXPIRY} is {minutes}, and this version may be unable to turn that off for one topic, so \
                 an idle quarantine is deleted"
            ),
            remedy:
                "set it to 0 on the brokers or for the filtered namespaces, or bind with --on-failure pause"
                    .to_owned(),
            can_stall: false,
        })
    }
}

fn line_of(version: &str) -> Option<Line> {
    let is_other = |character: char| !character.is_ascii_digit();
    let (major, rest) = version.trim_prefix("Pulsar Server").trim().split_once('.')?;
    Some((major.parse().ok()?, rest.split(is_other).next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn configuration_takes_precedence_over_the_defaults_of_the_version() {
        let tuned = json!({ INDEX_ACKS: "true", PERSISTED_RANGES: "50000", SUBSCRIPTION_EXPIRY: "5" });
        let unlimited =
            json!({ INDEX_ACKS: "false", UNACKED_PER_CONSUMER: "0", UNACKED_PER_SUBSCRIPTION: "0" });
        for (configuration, version, expected) in [
            (json!({}), "", &[][..]),
            (json!({}), "2.10.5", &[INDEX_ACKS, PERSISTED_RANGES, "systemTopicEnabled"]),
            (json!({}), "Pulsar Server4.0.8", &[INDEX_ACKS, PERSISTED_RANGES]),
            (json!({}), "4.2.4", &[PERSISTED_RANGES]),
            (json!({}), "5.0.1", &[]),
            (json!({}), "6.0.0-M1", &["the gateway is not tested with Pulsar 6.0"]),
            (tuned.clone(), "4.0.8", &[SUBSCRIPTION_EXPIRY]),
            (tuned, "5.0.1", &[]),
            (json!({ INDEX_ACKS: "false" }), "5.0.1", &[INDEX_ACKS]),
            (json!({ UNACKED_PER_CONSUMER: "500" }), "5.0.1", &[UNACKED_PER_CONSUMER]),
            (unlimited, "5.0.1", &[]),
        ] {
            let found = warnings(&from_value(configuration.clone()).unwrap(), version);
            let agree = found.iter().zip(expected).all(|(warning, start)| warning.problem.starts_with(start));
            assert!(agree && found.len() == expected.len(), "{configuration} {version}: {found:?}");
        }
    }

    #[test]
    fn fuzz_version() {
        weir_fuzz::fuzz(&["Pulsar Server4.0.8".into(), "5.0.0-M1".into()], |bytes, _| {
            if let Some((major, minor)) = line_of(&String::from_utf8_lossy(bytes)) {
                assert_eq!(line_of(&format!("{major}.{minor}.0")), Some((major, minor)));
            }
        });
    }
}
