//! Client detection: infers from the version in CONNECT how a client handles a masked batch.

use std::collections::BTreeMap;

use weir_pipeline::PartialBatches;
use weir_wire::pulsar::command::{CommandConnect, FeatureFlags};

use super::errors::RequestError;

/// The consumer property by which an application declares whether it has enabled batch index acknowledgement.
const INDEX_ACK_PROPERTY: &str = weir_types::consumer_properties::BATCH_INDEX_ACK;

/// The version of a Go client that was built from a checkout, or with a tool such as Bazel, and so states none or 0.0.0. Every
/// such client acknowledges by index and skips hidden messages, but whether it completes a masked batch is unknown.
const UNSTATED: [u32; 3] = [u32::MAX; 3];

/// A client library and its version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientKind {
    /// The Java client.
    Java([u32; 3]),
    /// The C++ client, and the Python and Node.js ones that wrap it.
    Cpp([u32; 3]),
    /// The Go client.
    Go([u32; 3]),
    /// The Rust crate `pulsar`.
    Rust,
    /// The .NET client.
    DotPulsar,
    /// weir's own client.
    Weir,
    /// The Node.js client pulsar-flex. It ignores the proxy flag of a lookup, and connects to the broker itself.
    Flex,
    /// Any other client.
    #[default]
    Unknown,
}

/// When a consumer completes a masked batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Masking {
    /// With any options.
    Always,
    /// Unless the application has turned batch index acknowledgement off.
    ByDefault,
    /// Only if the application acknowledges by index.
    WithIndexAcks,
    /// It must get rewritten batches.
    #[default]
    Never,
}

/// How a consumer handles batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchSupport {
    /// When it completes a masked batch.
    pub masking: Masking,
    /// Whether it skips the messages that an `ack_set` hides, even if it never completes such a batch.
    pub skips_hidden: bool,
    /// Whether it returns a permit for each message that an `ack_set` hides.
    pub counts_empty_slots: bool,
    /// Whether it is the Java client.
    pub is_java: bool,
    /// Whether it never stops the acknowledgement timer of a masked batch, as Java before 4.2.4.
    pub keeps_masked_timers: bool,
    /// Whether it has set `weir.batch-index-ack` to false, which asks for rewritten batches.
    pub declines_masking: bool,
    /// Whether it counts the acknowledgements of all copies of a batch towards the oldest, and then sends the id of that
    /// copy as it was delivered. DotPulsar does.
    pub completes_oldest_copy: bool,
}

impl BatchSupport {
    /// Returns whether the client may get rewritten batches, and keeps one pending ack set for all deliveries of an
    /// entry, as Java and Go do.
    pub fn merges_index_acks(self) -> bool {
        matches!(self.masking, Masking::ByDefault | Masking::WithIndexAcks)
    }
}

impl ClientKind {
    /// Identifies the client that has sent a CONNECT.
    pub fn of(connect: &CommandConnect) -> Self {
        let text = connect.client_version.as_str();
        let after =
            |prefixes: &[&str]| prefixes.iter().find_map(|prefix| version(text.strip_prefix(prefix)?));
        // Java and C++ clients before 3.0 send a bare version number; only the Java ones have this flag.
        let is_old_java =
            connect.feature_flags.as_ref().is_some_and(FeatureFlags::supports_broker_entry_metadata);
        (after(&["Pulsar-Java-v"]).or(version(text).filter(|_| is_old_java)).map(Self::Java))
            .or(after(&["Pulsar-CPP-v"]).map(Self::Cpp))
            .or(after(&["Pulsar Go v"]).or(text.strip_prefix("Pulsar-Go-").map(go_version)).map(Self::Go))
            .or(text.starts_with("pulsar-rs-").then_some(Self::Rust))
            .or(text.starts_with("DotPulsar ").then_some(Self::DotPulsar))
            .or(after(&["weir-"]).map(|_| Self::Weir))
            .or(text.starts_with("Pulsar-Flex ").then_some(Self::Flex))
            .unwrap_or_default()
    }

    /// Returns whether the client ignores a CLOSE_CONSUMER that directly follows SUCCESS, and must be told again at its first
    /// FLOW. A later Go client would take the second one for a close of its next consumer.
    pub fn misses_early_close(self) -> bool {
        matches!(self, Self::Go(version) if version < [0, 20, 0])
    }

    /// Returns whether the client gives up at any error or close after its CONNECT, but tries again if it gets no answer.
    pub fn retries_only_unanswered_connect(self) -> bool {
        self == Self::Rust
    }

    /// Returns whether the client answers a CLOSE_CONSUMER with one of its own before it subscribes again.
    pub fn echoes_close(self) -> bool {
        self == Self::Rust
    }

    /// Returns how a consumer of this client receives filtered batches from the embedded broker at first.
    ///
    /// # Errors
    /// When its property `weir.batch-index-ack` is not a boolean.
    pub fn partial_batches(
        self,
        properties: &BTreeMap<String, String>,
        is_reader: bool,
    ) -> Result<PartialBatches, RequestError> {
        let BatchSupport { masking, counts_empty_slots, .. } = self.batch_support(properties, is_reader)?;
        Ok(match masking {
            Masking::Always | Masking::ByDefault => PartialBatches::Masked { counts_empty_slots },
            Masking::WithIndexAcks | Masking::Never => PartialBatches::Rewritten,
        })
    }

    /// Returns how a consumer of this client handles batches. Fails as [`partial_batches`](Self::partial_batches).
    pub fn batch_support(
        self,
        properties: &BTreeMap<String, String>,
        is_reader: bool,
    ) -> Result<BatchSupport, RequestError> {
        let declared =
            properties.get(INDEX_ACK_PROPERTY).map(|value| value.trim().to_ascii_lowercase().parse());
        let acknowledges_by_index = declared.transpose().map_err(|_not_a_boolean| {
            let text = format!("the consumer property {INDEX_ACK_PROPERTY} must be true or false");
            RequestError::not_allowed(text)
        })?;
        // Whether the client skips the messages that an `ack_set` hides, and whether it fully acknowledges
        // such a batch with default options.
        let (skips, completes) = match self {
            Self::Java(version) => (version >= [2, 6, 0], version >= [4, 2, 4]),
            Self::Cpp(version) => (version >= [3, 2, 0], false),
            Self::Go(version) => (version >= [0, 10, 0], ([0, 22, 0]..UNSTATED).contains(&version)),
            Self::Weir => (true, true),
            Self::Rust | Self::DotPulsar | Self::Flex | Self::Unknown => (false, false),
        };
        // An unknown client is charged the lower amount: it would stall if it returned fewer permits than it owes.
        let counts_empty_slots = matches!(self, Self::Cpp(_) | Self::Go(_) | Self::Weir);
        let masking = match (self, acknowledges_by_index) {
            _ if completes || (is_reader && skips) => Masking::Always,
            (_, Some(true)) => Masking::Always,
            (Self::Java(version), None) if version >= [4, 1, 0] => Masking::ByDefault,
            // The C++ client would publish the empty slots to its dead-letter topic.
            (Self::Java(_) | Self::Go(_), _) if skips => Masking::WithIndexAcks,
            _ => Masking::Never,
        };
        Ok(BatchSupport {
            masking,
            skips_hidden: skips,
            counts_empty_slots,
            is_java: matches!(self, Self::Java(_)),
            keeps_masked_timers: matches!(self, Self::Java(_)) && !completes,
            declines_masking: acknowledges_by_index == Some(false),
            completes_oldest_copy: self == Self::DotPulsar,
        })
    }
}

fn go_version(text: &str) -> [u32; 3] {
    text.strip_prefix('v').and_then(version).filter(|version| *version != [0; 3]).unwrap_or(UNSTATED)
}

/// Parses the three numbers at the start of a version string.
fn version(text: &str) -> Option<[u32; 3]> {
    let mut numbers = text.split(|character: char| !character.is_ascii_digit()).map(str::parse);
    Some([numbers.next()?.ok()?, numbers.next()?.ok()?, numbers.next()?.ok()?])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_masked(
        version: &str,
        has_flag: bool,
        property: Option<&str>,
        is_reader: bool,
    ) -> Result<bool, RequestError> {
        let flags =
            FeatureFlags { supports_broker_entry_metadata: Some(has_flag), ..FeatureFlags::default() };
        let connect = CommandConnect {
            client_version: version.to_owned(),
            feature_flags: Some(flags),
            ..Default::default()
        };
        let properties =
            property.iter().map(|value| (INDEX_ACK_PROPERTY.to_owned(), (*value).to_owned())).collect();
        Ok(ClientKind::of(&connect).partial_batches(&properties, is_reader)? != PartialBatches::Rewritten)
    }

    #[test]
    fn batches_are_masked_only_for_capable_clients() {
        for (version, has_flag, consumer, reader) in [
            ("Pulsar-Java-v4.2.4", true, true, true),
            ("Pulsar-Java-v4.10.0-SNAPSHOT-my-app", true, true, true),
            ("Pulsar-Java-v5.0.1", true, true, true),
            ("Pulsar-Java-v4.0.9", true, false, true),
            ("2.10.6", true, false, true),
            ("2.10.2", false, false, false),
            ("Pulsar-CPP-v4.2.0", true, false, true),
            ("Pulsar-Go-v0.21.0", true, false, true),
            ("Pulsar-Go-v0.22.0", true, true, true),
            ("Pulsar-Go-version-unknown", true, false, true),
            ("Pulsar-Go-v0.0.0-20260101000000-0123456789ab", true, false, true),
            ("Pulsar-Go-", true, false, true),
            ("Pulsar Go v0.9.0", true, false, false),
            ("weir-0.1.0", false, true, true),
            ("2.0.1-incubating", false, false, false),
            ("", false, false, false),
        ] {
            let found = [false, true].map(|is_reader| is_masked(version, has_flag, None, is_reader));
            assert_eq!(found, [Ok(consumer), Ok(reader)], "{version}");
            assert_eq!(is_masked(version, has_flag, Some("True"), false), Ok(true), "{version}");
            assert_eq!(is_masked(version, has_flag, Some("false"), false), Ok(consumer), "{version}");
        }
        for (property, expected) in [(None, true), (Some("false"), false)] {
            assert_eq!(is_masked("Pulsar-Java-v4.2.3", true, property, false), Ok(expected));
        }
        let error = is_masked("", false, Some("yes"), false).unwrap_err();
        assert_eq!(error.text, "the consumer property weir.batch-index-ack must be true or false");
    }

    #[test]
    fn only_go_before_0_20_misses_an_early_close() {
        for (version, misses) in [
            ("Pulsar Go v0.9.0", true),
            ("Pulsar-Go-v0.19.0", true),
            ("Pulsar-Go-v0.20.0", false),
            ("Pulsar-Go-v0.0.0", false),
            ("Pulsar-Go-version-unknown", false),
            ("Pulsar-Java-v4.2.4", false),
        ] {
            let connect = CommandConnect { client_version: version.to_owned(), ..Default::default() };
            assert_eq!(ClientKind::of(&connect).misses_early_close(), misses, "{version}");
        }
    }

    #[test]
    fn fuzz_any_client_version_is_accepted() {
        weir_fuzz::fuzz(&["Pulsar-Java-v4.2.4-x".into(), "2.10.6".into()], |bytes, _| {
            assert_eq!(is_masked(&String::from_utf8_lossy(bytes), true, Some("true"), false), Ok(true));
        });
    }
}
