//! The digest of the source that a component was built from. It is the component's last custom section, so it goes
//! wherever the component goes. A RocketMQ consumer resends its source, which then identifies the stored version.
//! `weir build` writes the same section for Python and TypeScript, whose builds differ, so that a rollback covers all of them.

/// A custom section of 76 bytes named `weir-source`, without its content: a SHA-256 in hex.
const HEADER: &[u8] = b"\0\x4c\x0bweir-source";
const DIGEST_BYTES: usize = 64;

/// Appends the SHA-256 of its source to a component.
pub fn with_source_digest(component: &[u8], digest: &str) -> Vec<u8> {
    debug_assert_eq!(digest.len(), DIGEST_BYTES, "the header has the section's length");
    [component, HEADER, digest.as_bytes()].concat()
}

/// Returns the digest that [`with_source_digest`] has appended to an artifact.
pub fn source_digest(artifact: &[u8]) -> Option<&str> {
    let (rest, digest) = artifact.split_last_chunk::<DIGEST_BYTES>()?;
    str::from_utf8(digest).ok().filter(|_| rest.ends_with(HEADER) && digest.iter().all(u8::is_ascii_hexdigit))
}
