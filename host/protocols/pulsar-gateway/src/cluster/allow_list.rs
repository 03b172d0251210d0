//! Allow list of the brokers that the gateway may connect to.
//!
//! Clients and redirects name the broker that they want. Without this list, anyone who reaches the gateway
//! could use it to connect to any address that it can reach (CVE-2022-24280 in Pulsar Proxy).

use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use ipnet::IpNet;

/// Host names and networks, each with an optional port.
#[derive(Clone, Debug, Default)]
pub struct AllowList(Vec<AllowedBroker>);

/// One item of an [`AllowList`], such as `broker-1:6650`, `*.pulsar.svc`, `10.0.0.0/8` or `[fd00::/8]:6650`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowedBroker {
    host: Host,
    port: Option<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Host {
    /// A name in lower case.
    Name(String),
    /// The end of a name in lower case, starting with a dot.
    Suffix(String),
    Network(IpNet),
}

/// The reason why an address cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddressError {
    #[error("{0:?} is not a broker address; expected host:port")]
    Malformed(String),
    #[error("the broker {0} is not in gateway.pulsar-allowed-brokers")]
    NotAllowed(String),
    #[error("cannot resolve {address}: {cause}")]
    Unresolved { address: String, cause: std::io::Error },
}

impl FromIterator<AllowedBroker> for AllowList {
    fn from_iter<T: IntoIterator<Item = AllowedBroker>>(items: T) -> Self {
        Self(items.into_iter().collect())
    }
}

impl AllowList {
    /// Resolves `host:port` and returns those of its addresses that are allowed; there is at least one. The
    /// caller must connect to these and not resolve the name again, because it may then resolve differently.
    pub(crate) async fn resolve(&self, address: &str) -> Result<Vec<SocketAddr>, AddressError> {
        let excerpt = || address.chars().take(MAX_NAME_BYTES).collect();
        let (host, port) = match split_port(address) {
            Some((host, Some(port))) if is_name(host) || host.parse::<IpAddr>().is_ok() => (host, port),
            _ => return Err(AddressError::Malformed(excerpt())),
        };
        let name = host.to_ascii_lowercase();
        let hosts =
            || self.0.iter().filter(|item| item.port.is_none_or(|only| only == port)).map(|item| &item.host);
        let is_named = hosts().any(|host| match host {
            Host::Name(allowed) => name == *allowed,
            Host::Suffix(suffix) => name.ends_with(suffix),
            Host::Network(_) => false,
        });
        let networks = || {
            hosts().filter_map(|host| if let Host::Network(network) = host { Some(network) } else { None })
        };
        let mut allowed = Vec::new();
        if is_named || networks().next().is_some() {
            let resolved = tokio::net::lookup_host((host, port)).await;
            let resolved =
                resolved.map_err(|cause| AddressError::Unresolved { address: excerpt(), cause })?;
            let is_inside = |ip: IpAddr| networks().any(|network| network.contains(&ip.to_canonical()));
            allowed.extend(resolved.filter(|found| is_named || is_inside(found.ip())));
        }
        if allowed.is_empty() { Err(AddressError::NotAllowed(excerpt())) } else { Ok(allowed) }
    }
}

impl AllowedBroker {
    /// Returns whether it allows any port or any host.
    pub fn is_wide(&self) -> bool {
        self.port.is_none() || matches!(self.host, Host::Network(network) if network.prefix_len() == 0)
    }
}

impl FromStr for AllowedBroker {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected a host name, *.domain, an IP address or a network, with an optional \
                                port, such as \"10.0.0.0/8\" or \"*.pulsar.svc:6650\"";
        let (host, port) = split_port(text.trim()).ok_or(EXPECTED)?;
        let host = match (
            host.parse().or_else(|_| host.parse::<IpAddr>().map(IpNet::from)),
            host.strip_prefix("*."),
        ) {
            (Ok(network), _) => Host::Network(network),
            (_, Some(domain)) if is_name(domain) => Host::Suffix(host[1..].to_ascii_lowercase()),
            (_, None) if is_name(host) => Host::Name(host.to_ascii_lowercase()),
            _ => return Err(EXPECTED),
        };
        Ok(Self { host, port })
    }
}

/// Maximum length of a DNS name.
const MAX_NAME_BYTES: usize = 253;

/// Splits off the port, and removes the brackets around an IPv6 host.
pub(crate) fn split_port(text: &str) -> Option<(&str, Option<u16>)> {
    let (host, port) = match text.strip_prefix('[') {
        Some(rest) => match rest.split_once(']')? {
            (host, "") => (host, None),
            (host, port) => (host, Some(port.strip_prefix(':')?)),
        },
        None => match text.split_once(':') {
            Some((host, port)) if !port.contains(':') => (host, Some(port)),
            _ => (text, None),
        },
    };
    let port = port.map(str::parse::<std::num::NonZeroU16>).transpose().ok()?;
    Some((host, port.map(u16::from)))
}

/// Returns whether `text` is a host name. One that ends in a numeric label is a mistyped IP address.
pub(crate) fn is_name(text: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let mut labels = text.trim_suffix('.').rsplit('.');
    let is_last = |label: &str| is_label(label) && !label.bytes().all(|byte| byte.is_ascii_digit());
    text.len() <= MAX_NAME_BYTES && labels.next().is_some_and(is_last) && labels.all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn allows_only_listed_hosts_and_ports() {
        for (item, address, is_allowed) in [
            ("10.0.0.0/8", "10.1.2.3:6650", true),
            ("10.0.0.0/8", "11.1.2.3:6650", false),
            ("10.0.0.0/8:6650", "10.1.2.3:6650", true),
            ("10.0.0.0/8:6650", "10.1.2.3:22", false),
            ("10.1.2.3", "10.1.2.3:1", true),
            ("10.1.2.3", "10.1.2.4:1", false),
            ("10.0.0.0/8", "[::ffff:10.1.2.3]:6650", true),
            ("fd00::/8", "[fd00::1]:6650", true),
            ("[fd00::/8]:6650", "[fd00::1]:6651", false),
            ("LocalHost:6650", "localhost:6650", true),
            ("localhost", "127.0.0.1:6650", false),
            ("127.0.0.0/8", "localhost:6650", true),
            ("10.0.0.0/8", "localhost:6650", false),
            ("*.localhost", "localhost:6650", false),
            ("*.host", "localhost:6650", false),
        ] {
            let list: AllowList = [item.parse().unwrap()].into_iter().collect();
            match list.resolve(address).await {
                Ok(_) => assert!(is_allowed, "{item} allows {address}"),
                Err(AddressError::NotAllowed(_)) => assert!(!is_allowed, "{item} refuses {address}"),
                Err(error) => panic!("{item}, {address}: {error}"),
            }
        }
    }

    #[test]
    fn rejects_malformed_items() {
        for text in [
            "",
            "*",
            "10.0.0.0/33",
            "10.0.0",
            "10.*",
            "a:0",
            "a:65536",
            "a:",
            "pulsar://a:6650",
            "[::1]6650",
            "a b",
        ] {
            assert!(text.parse::<AllowedBroker>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn fuzz_items() {
        let seeds =
            ["10.0.0.0/8:6650", "*.pulsar.svc", "[fd00::/8]:6650"].map(|seed| seed.as_bytes().to_vec());
        weir_fuzz::fuzz(&seeds, |bytes, _| {
            if let Ok(AllowedBroker { host: Host::Suffix(suffix), .. }) =
                String::from_utf8_lossy(bytes).parse()
            {
                assert!(suffix.starts_with('.') && suffix.len() > 1, "{suffix:?}");
            }
        });
    }
}
