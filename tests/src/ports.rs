//! Loopback ports for servers that cannot listen on port 0.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::wait::until;

/// Port range for the servers. It is below the ephemeral range, where an outgoing connection could take a
/// port before the server has started. weir's default ports are below it, and those of `tests/pulsar` above.
const PORTS: std::ops::Range<u32> = 11_000..20_000;

/// Returns a free address that no other test of this process gets. The ports `port - 2` and `port + 1` are free too,
/// because a RocketMQ broker also listens on them.
#[must_use]
pub fn free() -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    until("free ports", || {
        // Each test process starts at a different position in the range.
        let index = std::process::id() * 100 + NEXT.fetch_add(1, Ordering::Relaxed);
        let slots = (PORTS.end - PORTS.start) / 4;
        let port =
            u16::try_from(PORTS.start + 2 + index % slots * 4).expect("the range contains only valid ports");
        let bound = [port, port - 2, port + 1].map(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)));
        bound.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok::<_, std::io::Error>(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
    })
}
