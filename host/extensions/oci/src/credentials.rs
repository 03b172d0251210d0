//! Credentials for a registry, from the `auths` of Docker's `config.json`. Credential helpers are not run.

use std::path::{Path, PathBuf};
use std::{env, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::error::OciError;
use crate::reference::canonical_host;

/// A user name and password. It has no `Debug`, so that it cannot be printed.
pub(crate) struct Credentials {
    pub user: String,
    pub password: String,
    /// An OAuth refresh token, which a token service takes in their place.
    pub identity_token: Option<String>,
}

/// Returns where `docker login` stores credentials: in `$DOCKER_CONFIG`, or else in `~/.docker`.
pub fn docker_config_path() -> Option<PathBuf> {
    let named = env::var_os("DOCKER_CONFIG").filter(|directory| !directory.is_empty()).map(PathBuf::from);
    Some(named.or_else(|| Some(env::home_dir()?.join(".docker")))?.join("config.json"))
}

impl Credentials {
    /// Returns the credentials for `registry`, a host with an optional port. A missing or empty file has none.
    pub(crate) fn read(path: &Path, registry: &str) -> Result<Option<Self>, OciError> {
        let found = match weir_text::read(path) {
            Ok(config) if config.trim().is_empty() => Ok(None),
            Ok(config) => Self::find(config.as_bytes(), registry),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.to_string()),
        };
        found.map_err(|reason| OciError::Credentials { path: path.display().to_string(), reason })
    }

    fn find(config: &[u8], registry: &str) -> Result<Option<Self>, String> {
        // A syntax error gives a position, and never quotes the file.
        let config: Value = serde_json::from_slice(config).map_err(|error| error.to_string())?;
        // Older entries are URLs.
        let is_for_registry = |key: &str| {
            let rest = key.split_once("://").map_or(key, |(_, rest)| rest);
            rest.split('/').next().is_some_and(|host| canonical_host(&host.to_ascii_lowercase()) == registry)
        };
        let mut auths = config["auths"].as_object().into_iter().flatten();
        let entry =
            config["auths"].get(registry).or_else(|| Some(auths.find(|(key, _)| is_for_registry(key))?.1));
        let text = |name: &str| entry?[name].as_str().filter(|text| !text.is_empty());
        let pair = |(user, password): (&str, &str)| Self {
            user: user.to_owned(),
            password: password.to_owned(),
            identity_token: text("identitytoken").map(str::to_owned),
        };
        let Some(auth) = text("auth") else {
            return Ok(text("username")
                .zip(text("password"))
                .or(text("identitytoken").map(|_| ("", "")))
                .map(pair));
        };
        let decoded = STANDARD.decode(auth).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        match decoded.as_deref().and_then(|decoded| decoded.split_once(':')) {
            Some(found) => Ok(Some(pair(found))),
            None => Err(format!("the auth of {registry} is not USER:PASSWORD in base64")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = r#"{"credsStore": "desktop", "auths": {
        "a.example:5000": {"auth": "bWU6cDp3"},
        "https://b.example/v1/": {"username": "you", "password": "pw"},
        "c.example": {},
        "https://index.docker.io/v1/": {"username": "hub", "password": "pw"},
        "d.example": {"auth": "secret"}
    }}"#;

    #[test]
    fn credentials_are_found_by_host_and_port() {
        let find = |registry| {
            Credentials::find(CONFIG.as_bytes(), registry).map(|found| found.map(|it| (it.user, it.password)))
        };
        assert_eq!(find("a.example:5000"), Ok(Some(("me".to_owned(), "p:w".to_owned()))));
        assert_eq!(find("b.example"), Ok(Some(("you".to_owned(), "pw".to_owned()))));
        assert_eq!(find("docker.io"), Ok(Some(("hub".to_owned(), "pw".to_owned()))));
        for registry in ["a.example", "b.example:5000", "example", "c.example"] {
            assert_eq!(find(registry), Ok(None), "{registry}");
        }
        assert_eq!(find("d.example"), Err("the auth of d.example is not USER:PASSWORD in base64".to_owned()));
    }

    #[test]
    fn fuzz_docker_config() {
        weir_fuzz::fuzz(&[CONFIG.into()], |bytes, _| {
            let error = Credentials::find(bytes, "d.example").err().unwrap_or_default();
            assert!(!error.contains("secret"), "{error}");
        });
    }
}
