//! The keyed hash of `weir.Redact`.
//!
//! A hash is 32 hex digits of HMAC-SHA-256 over `TENANT/VALUE`, followed by 16 digits of that over the first 32. The
//! tenant keeps one tenant from testing guesses at another's values. The last digits identify a hash, which is not
//! hashed again when a client publishes its copy to a retry topic.

use ring::hmac;

/// A shorter key could be guessed from one known value and its hash.
const MIN_KEY_BYTES: usize = 16;
const VALUE_DIGITS: usize = 32;
const CHECK_DIGITS: usize = 16;
const HEX_DIGITS: &[u8; 16] = b"0123456789abcdef";

/// The secret of the action `hash`.
#[derive(Clone, Debug)]
pub struct HashKey(hmac::Key);

impl HashKey {
    /// Takes the content of a key file. White space at its end, such as a line break, is ignored.
    ///
    /// # Errors
    /// Fails if the key is too short.
    pub fn new(content: &[u8]) -> Result<Self, String> {
        match content.trim_ascii_end() {
            key if key.len() >= MIN_KEY_BYTES => Ok(Self(hmac::Key::new(hmac::HMAC_SHA256, key))),
            key => Err(format!(
                "the key has {} bytes, and needs at least {MIN_KEY_BYTES}; create one with `openssl rand -hex 32`",
                key.len()
            )),
        }
    }

    /// Returns a text that is equal for equal keys, and reveals nothing about them.
    pub fn fingerprint(&self) -> String {
        self.digits(&["fingerprint"], CHECK_DIGITS)
    }

    pub(super) fn hash(&self, topic: &str, value: &str) -> String {
        let is_hash = value.len() == VALUE_DIGITS + CHECK_DIGITS
            && value
                .split_at_checked(VALUE_DIGITS)
                .is_some_and(|(it, check)| self.digits(&[it], CHECK_DIGITS) == check);
        if is_hash {
            return value.to_owned();
        }
        let tenant = topic.split('/').nth(2).unwrap_or_default();
        let digits = self.digits(&[tenant, "/", value], VALUE_DIGITS);
        let check = self.digits(&[&digits], CHECK_DIGITS);
        digits + &check
    }

    fn digits(&self, parts: &[&str], count: usize) -> String {
        let mut context = hmac::Context::with_key(&self.0);
        parts.iter().for_each(|part| context.update(part.as_bytes()));
        let mut digits = String::with_capacity(VALUE_DIGITS + CHECK_DIGITS);
        for byte in &context.sign().as_ref()[..count / 2] {
            digits.push(HEX_DIGITS[usize::from(byte >> 4)].into());
            digits.push(HEX_DIGITS[usize::from(byte & 15)].into());
        }
        digits
    }
}
