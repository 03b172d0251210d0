//! The client that makes a request, as rules and listers see it.

/// The client that makes a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Client {
    /// The connection ID, unique among open connections.
    pub connection: u64,
    /// The client's host. A client may list on one connection and watch on another.
    pub peer: String,
    /// The version string that the client reports.
    pub version: String,
    /// The authenticated role, if any.
    pub role: Option<std::sync::Arc<str>>,
}

impl Client {
    /// Returns whether the client library sends properties with listings: Java from 4.2.0 (PIP-452), and
    /// weir's own client.
    pub fn can_send_properties(&self) -> bool {
        if let Some(version) = self.version.strip_prefix("weir-") {
            return version.starts_with(|first: char| first.is_ascii_digit());
        }
        self.lists_with_consumer_properties()
    }

    /// Returns whether the client library is known to send no properties with listings: Java before 4.2.0, and C++.
    pub fn never_sends_properties(&self) -> bool {
        ["Pulsar-Java-v", "Pulsar-CPP"].iter().any(|name| self.version.starts_with(name))
            && !self.can_send_properties()
    }

    /// Returns whether the client library lists a pattern with all properties of its consumer: Java from 4.2.0.
    pub(crate) fn lists_with_consumer_properties(&self) -> bool {
        let Some(version) = self.version.strip_prefix("Pulsar-Java-v") else { return false };
        let mut numbers = version.split('.').map(|number| number.parse::<u32>().unwrap_or(0));
        (numbers.next(), numbers.next()) >= (Some(4), Some(2))
    }

    /// Returns whether this client's listing may be that of a consumer whose connection reports `version`. With an HTTP
    /// service URL, the Go client lists under another name.
    pub(crate) fn lists_for(&self, version: &str) -> bool {
        self.version == version
            || (self.version.starts_with("Pulsar-httpClient-Go")
                && (version.starts_with("Pulsar-Go") || version.starts_with("Pulsar Go")))
    }

    /// Returns whether the client library can give its subscriptions properties.
    pub(crate) fn can_have_subscription_properties(&self) -> bool {
        !self.version.starts_with("Pulsar-CPP")
    }

    /// Returns whether the client library relies on a watch to name the new topics: Java from 2.11, which reports
    /// only its number, up to 4.1.
    pub(crate) fn needs_watch_updates(&self) -> bool {
        let is_java = self.version.starts_with("Pulsar-Java-v") || self.version.starts_with("2.11.");
        is_java && !self.can_send_properties()
    }
}
