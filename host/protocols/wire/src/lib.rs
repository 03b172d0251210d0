//! Wire protocol codecs for Pulsar and RocketMQ, with no I/O, no tokio and no topic semantics.
//!
//! There is one module per protocol. Nothing here blocks, locks or logs, so every function can be called from
//! any context.

pub mod pulsar;
pub mod rocketmq;

/// Returns the name of the protocol if the stream starts like HTTP or TLS.
fn other_protocol(start: &[u8]) -> Option<&'static str> {
    const HTTP: [&[u8]; 7] = [b"HTTP", b"GET ", b"PUT ", b"POST", b"HEAD", b"DELE", b"OPTI"];
    if HTTP.iter().any(|method| start.starts_with(method)) {
        return Some("HTTP");
    }
    // A handshake record of any TLS version.
    start.starts_with(&[0x16, 0x03]).then_some("TLS")
}

#[inline]
fn be_u32(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().map(|chunk| u32::from_be_bytes(*chunk))
}
