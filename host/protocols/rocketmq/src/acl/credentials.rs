//! The gateway's own access key and secret key.

use std::path::Path;
use std::sync::Arc;

use weir_net::{FileError, Reloading};
use weir_wire::rocketmq::Frame;

use super::document::Section;
use super::signature::Key;

/// The contents of `gateway.rocketmq-credentials-file`, which follow the file. Cheap to clone.
#[derive(Clone)]
pub struct Credentials(Arc<Reloading<Key>>);

impl Credentials {
    /// Loads the file. Returns `None` if `path` is empty.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid.
    pub fn open(path: &Path) -> Result<Option<Self>, FileError> {
        if path.as_os_str().is_empty() {
            return Ok(None);
        }
        let key = Reloading::open([("gateway.rocketmq-credentials-file", path)], |[file]| {
            let file = file.expect("the path is set");
            parse(&file.text()?).map_err(|reason| file.error(reason))
        })?;
        Ok(Some(Self(Arc::new(key))))
    }

    /// Signs a request, replacing any credentials that it has.
    pub(crate) fn sign(&self, request: &mut Frame) {
        self.0.get().sign(request);
    }
}

fn parse(text: &str) -> Result<Key, String> {
    let document = Section::parse(text)?;
    document.allow_only(&["access-key", "secret-key"])?;
    document.key()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = "access-key = \"gateway\"\nsecret-key = \"hunter22\"\n";

    #[test]
    fn file_has_exactly_two_keys() {
        assert_eq!(parse(SAMPLE).unwrap().access_key, "gateway");
        for (text, expected) in [
            ("access-key = 'gateway'", "line 1: secret-key is missing"),
            ("access-key = 'a'\nhunter22 = 1", "line 2: unknown key; expected access-key, secret-key"),
        ] {
            assert_eq!(parse(text).err().as_deref(), Some(expected));
        }
    }

    #[test]
    fn fuzz_errors_do_not_quote_the_secret() {
        weir_fuzz::fuzz(&[SAMPLE.into()], |bytes, _| {
            let error = parse(&String::from_utf8_lossy(bytes)).err().unwrap_or_default();
            assert!(!error.contains("hunter"), "{error}");
        });
    }
}
