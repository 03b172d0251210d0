//! Admin token that authenticates registrations over the network.
//!
//! A token is required if the admin address is reachable from other hosts, or if one is configured. It comes
//! from the configuration or a file, or is generated on first startup. A generated token is 32 random bytes,
//! is stored in the data directory with owner-only permissions, and is printed once.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;

/// Where the token is configured. An empty value is not set.
#[derive(Clone, Copy)]
pub struct TokenSource<'a> {
    /// `listen.token`.
    pub token: &'a str,
    /// `listen.token-file`.
    pub token_file: &'a Path,
}

/// The admin token.
#[derive(Clone)]
pub struct Token {
    secret: String,
    /// The file written, if this startup generated the token.
    pub generated_file: Option<PathBuf>,
}

/// An error reading or creating the token file.
#[derive(Debug, thiserror::Error)]
#[error("token file {file} cannot be {action}: {source}")]
pub struct TokenError {
    file: PathBuf,
    action: &'static str,
    source: std::io::Error,
}

/// Name of the token file in the data directory.
pub const FILE_NAME: &str = "token";
const RANDOM_BYTES: usize = 32;

/// Result of looking for an existing token.
#[derive(Debug)]
pub enum TokenLookup {
    /// No token is required.
    NotNeeded,
    /// A token already exists.
    Existing(Token),
    /// A token must be generated and written to this file.
    Missing(PathBuf),
}

impl Token {
    /// Returns the token, generating it if necessary, or `None` if no token is required.
    ///
    /// A generated token is printed only by this startup, so call this after every other step that can fail.
    ///
    /// # Errors
    /// Fails if the token file cannot be read or created.
    pub fn obtain(source: TokenSource<'_>, data: &Path, loopback: bool) -> Result<Option<Self>, TokenError> {
        match Self::find(source, data, loopback)? {
            TokenLookup::NotNeeded => Ok(None),
            TokenLookup::Existing(token) => Ok(Some(token)),
            TokenLookup::Missing(file) => Self::generate(file).map(Some),
        }
    }

    /// Looks for an existing token without generating one.
    ///
    /// # Errors
    /// Fails if the token file is unreadable or empty.
    pub fn find(source: TokenSource<'_>, data: &Path, loopback: bool) -> Result<TokenLookup, TokenError> {
        if !source.token.is_empty() {
            return Ok(TokenLookup::Existing(Self { secret: source.token.to_owned(), generated_file: None }));
        }
        let configured = !source.token_file.as_os_str().is_empty();
        if !configured && loopback {
            return Ok(TokenLookup::NotNeeded);
        }
        let file = if configured { source.token_file.to_owned() } else { data.join(FILE_NAME) };
        match weir_text::read(&file) {
            Ok(text) => {
                let reason = match text.trim() {
                    "" => "it is empty",
                    secret if secret.bytes().all(|b| b == b' ' || b.is_ascii_graphic()) => {
                        return Ok(TokenLookup::Existing(Self {
                            secret: secret.to_owned(),
                            generated_file: None,
                        }));
                    }
                    _ => "it contains several lines or a non-ASCII character, which clients cannot send",
                };
                let source = std::io::Error::new(std::io::ErrorKind::InvalidData, reason);
                Err(TokenError { file, action: "used", source })
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && !configured => {
                Ok(TokenLookup::Missing(file))
            }
            Err(source) => Err(TokenError { file, action: "read", source }),
        }
    }

    fn generate(file: PathBuf) -> Result<Self, TokenError> {
        let error_for = |action| {
            let file = file.clone();
            move |source| TokenError { file, action, source }
        };
        let secret = random().map_err(error_for("generated"))?;
        write(&file, &secret).map_err(error_for("written"))?;
        Ok(Self { secret, generated_file: Some(file) })
    }

    /// Returns whether `offered` is the token. The comparison time does not depend on the position of the
    /// first difference.
    pub fn matches(&self, offered: &str) -> bool {
        let (expected, actual) = (self.secret.as_bytes(), offered.as_bytes());
        expected.len() == actual.len()
            && expected.iter().zip(actual).fold(0, |sum, (a, b)| sum | (a ^ b)) == 0
    }

    /// Returns the secret, for the startup banner.
    pub fn reveal(&self) -> &str {
        &self.secret
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token(…)")
    }
}

fn random() -> std::io::Result<String> {
    let mut bytes = [0; RANDOM_BYTES];
    getrandom::fill(&mut bytes).map_err(std::io::Error::other)?;
    Ok(HEXLOWER.encode(&bytes))
}

fn write(file: &Path, secret: &str) -> std::io::Result<()> {
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(file)?;
    writeln!(file, "{secret}")?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn source<'a>(token: &'a str, token_file: &'a Path) -> TokenSource<'a> {
        TokenSource { token, token_file }
    }

    #[test]
    fn loopback_requires_no_token_unless_configured() {
        let data = tempfile::tempdir().unwrap();
        let none = Path::new("");
        assert!(Token::obtain(source("", none), data.path(), true).unwrap().is_none());
        let token = Token::obtain(source("s", none), data.path(), true).unwrap().unwrap();
        assert!(token.matches("s") && !token.matches("t") && !token.matches("") && !token.matches("ss"));
    }

    #[test]
    fn token_is_generated_once_and_reused() {
        let data = tempfile::tempdir().unwrap();
        let lookup = Token::find(source("", Path::new("")), data.path(), false).unwrap();
        assert!(matches!(lookup, TokenLookup::Missing(file) if !file.exists()));
        let first = Token::obtain(source("", Path::new("")), data.path(), false).unwrap().unwrap();
        let file = first.generated_file.clone().unwrap();
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(first.reveal().len(), 2 * RANDOM_BYTES);

        let second = Token::obtain(source("", Path::new("")), data.path(), false).unwrap().unwrap();
        assert!(second.generated_file.is_none() && second.matches(first.reveal()));
    }

    #[test]
    fn configured_file_must_exist_and_contain_a_valid_token() {
        let data = tempfile::tempdir().unwrap();
        let file = data.path().join("mine");
        let error = Token::obtain(source("", &file), data.path(), true).unwrap_err().to_string();
        assert!(error.contains("mine") && error.contains("cannot be read"), "{error}");
        std::fs::write(&file, "\n").unwrap();
        let error = Token::obtain(source("", &file), data.path(), true).unwrap_err().to_string();
        assert!(error.contains("it is empty"), "{error}");
        for saved in [&b"abc\n"[..], b"\xef\xbb\xbf\r\nabc\r\n\r\n", b"\xff\xfea\0b\0c\0\r\0\n\0"] {
            std::fs::write(&file, saved).unwrap();
            assert!(Token::obtain(source("", &file), data.path(), true).unwrap().unwrap().matches("abc"));
        }
        std::fs::write(&file, "# the token\nabc\n").unwrap();
        let error = Token::obtain(source("", &file), data.path(), true).unwrap_err().to_string();
        assert!(error.contains("several lines") && !error.contains("abc"), "{error}");
    }
}
