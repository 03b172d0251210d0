//! Offset message IDs: a broker's address and a physical offset, as upper-case hexadecimal digits.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// A broker-assigned message ID, which identifies where the message is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct MessageId {
    /// The broker that stores the message.
    pub store_host: SocketAddr,
    /// The position of the message in that broker's store.
    pub physical_offset: i64,
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.store_host.ip() {
            IpAddr::V4(address) => write!(f, "{:08X}", address.to_bits())?,
            IpAddr::V6(address) => write!(f, "{:032X}", address.to_bits())?,
        }
        write!(f, "{:08X}{:016X}", self.store_host.port(), self.physical_offset)
    }
}

impl MessageId {
    /// Parses 32 hexadecimal digits, or 56 for a broker with an IPv6 address.
    pub fn parse(text: &str) -> Option<Self> {
        if !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }
        let (address, rest) = text.split_at_checked(text.len().checked_sub(24)?)?;
        let ip = match address.len() {
            8 => IpAddr::V4(Ipv4Addr::from_bits(u32::from_str_radix(address, 16).ok()?)),
            32 => IpAddr::V6(Ipv6Addr::from_bits(u128::from_str_radix(address, 16).ok()?)),
            _ => return None,
        };
        let (port, offset) = rest.split_at(8);
        let port = u16::try_from(u32::from_str_radix(port, 16).ok()?).ok()?;
        let physical_offset = u64::from_str_radix(offset, 16).ok()?.cast_signed();
        Some(Self { store_host: SocketAddr::new(ip, port), physical_offset })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(host: &str, physical_offset: i64, text: &str) {
        let id = MessageId { store_host: host.parse().unwrap(), physical_offset };
        assert_eq!(id.to_string(), text);
        assert_eq!(MessageId::parse(text), Some(id));
    }

    #[test]
    fn id_format_matches_rocketmq() {
        check("127.0.0.1:20911", 386, "7F000001000051AF0000000000000182");
        check("[::1]:10911", 0, "0000000000000000000000000000000100002A9F0000000000000000");
    }

    #[test]
    fn malformed_ids_are_rejected() {
        let long = "0".repeat(200);
        for text in [
            "",
            "7F000001",
            "7F000001000051AF000000000000018G",
            "7F000001FFFF51AF0000000000000182",
            "é",
            &long,
        ] {
            assert_eq!(MessageId::parse(text), None, "{text}");
        }
    }
}
