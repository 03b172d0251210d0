//! Object store addresses.

use std::fmt;
use std::path::PathBuf;

use crate::error::AddressError;

/// Location for offloaded objects: a local directory or a prefix in a bucket. It contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffloadAddress {
    text: String,
    pub(crate) kind: AddressKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AddressKind {
    Directory(PathBuf),
    S3 { prefix: String },
    Google { prefix: String },
    Azure { prefix: String },
}

impl std::str::FromStr for OffloadAddress {
    type Err = AddressError;

    /// Parses `s3://bucket/prefix`, `gs://bucket/prefix`, `azure://container/prefix` or a directory path.
    fn from_str(text: &str) -> Result<Self, AddressError> {
        // The text before an `@` may be a secret.
        let redacted = text.rsplit_once('@').map_or_else(|| text.to_owned(), |(_, rest)| format!("…@{rest}"));
        let reject = |reason: String| AddressError { to: redacted.clone(), reason };
        let address = |kind| Self { text: text.to_owned(), kind };
        let Some((scheme, rest)) = text.split_once("://").filter(|(scheme, _)| *scheme != "file") else {
            if ["s3:", "gs:", "azure:"].iter().any(|scheme| text.starts_with(scheme)) {
                return Err(reject("expected scheme://bucket/prefix".to_owned()));
            }
            return Ok(address(AddressKind::Directory(text.trim_prefix("file://").into())));
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let prefix = prefix.trim_matches('/').to_owned();
        let kind = match scheme {
            "s3" => AddressKind::S3 { prefix },
            "gs" => AddressKind::Google { prefix },
            "azure" => AddressKind::Azure { prefix },
            _ => {
                let expected = "expected s3://, gs://, azure:// or a directory";
                return Err(reject(format!("unknown scheme {scheme}://; {expected}")));
            }
        };
        if bucket.is_empty() || rest.contains('@') {
            let expected = "expected scheme://bucket/prefix; credentials are not allowed in the address";
            return Err(reject(expected.to_owned()));
        }
        Ok(address(kind))
    }
}

impl OffloadAddress {
    /// Returns whether objects of the store with this ID can exist at this address. For a local address, the
    /// store's directory must exist.
    pub fn has_store(&self, store_id: u64) -> bool {
        match &self.kind {
            AddressKind::Directory(path) => path.join(store_dir_name(store_id)).is_dir(),
            AddressKind::S3 { .. } | AddressKind::Google { .. } | AddressKind::Azure { .. } => true,
        }
    }
}

/// Returns a string that identifies the location, including the endpoint or account from `variables`. A
/// bucket with the same name can exist on another server or account.
pub fn location_name(address: &OffloadAddress, variables: &[(String, String)]) -> String {
    let endpoint_variables: &[&str] = match address.kind {
        AddressKind::Directory(_) => &[],
        AddressKind::S3 { .. } => &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"],
        AddressKind::Google { .. } => &["GOOGLE_BASE_URL"],
        AddressKind::Azure { .. } => {
            &["AZURE_ENDPOINT", "AZURE_STORAGE_ENDPOINT", "AZURE_STORAGE_ACCOUNT_NAME"]
        }
    };
    let value = |name: &&str| variables.iter().rfind(|(known, value)| known == name && !value.is_empty());
    endpoint_variables
        .iter()
        .find_map(value)
        .map_or_else(|| address.to_string(), |(_, server)| format!("{address} at {server}"))
}

pub(crate) fn store_dir_name(store_id: u64) -> String {
    format!("{store_id:016x}")
}

impl fmt::Display for OffloadAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::open;

    #[track_caller]
    fn assert_rejected(to: &str, reason: &str) {
        let error = to.parse::<OffloadAddress>().unwrap_err().to_string();
        assert!(error.starts_with(&format!("{to:?} cannot be used as an object store: {reason}")), "{error}");
    }

    #[test]
    fn invalid_address_reports_the_expected_form() {
        assert_rejected(
            "ftp://host/folder",
            "unknown scheme ftp://; expected s3://, gs://, azure:// or a directory",
        );
        assert_rejected("s3://", "expected scheme://bucket/prefix");
        assert_rejected("s3:/bucket", "expected scheme://bucket/prefix");
        for secret in ["secret", "sec/ret"] {
            let error =
                format!("s3://id:{secret}@bucket/folder").parse::<OffloadAddress>().unwrap_err().to_string();
            assert!(
                error.contains("credentials are not allowed in the address") && !error.contains("sec"),
                "{error}"
            );
        }
    }

    #[test]
    fn cloud_backends_need_only_their_variables() {
        for (to, variables) in [
            ("s3://bucket/folder", &[("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")][..]),
            (
                "azure://container/a/b",
                &[("AZURE_STORAGE_ACCOUNT_NAME", "name"), ("AZURE_STORAGE_ACCOUNT_KEY", "c2VjcmV0")],
            ),
            ("gs://bucket", &[("GOOGLE_SKIP_SIGNATURE", "true")]),
        ] {
            let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let opened = open(&to.parse().unwrap(), 7, &variables.collect::<Vec<_>>(), &Arc::default());
            assert_eq!(opened.err(), None, "{to}");
            assert_eq!(to.parse::<OffloadAddress>().unwrap().to_string(), to);
        }
        let error = open(&"azure://container".parse().unwrap(), 7, &[], &Arc::default()).err().unwrap();
        assert!(error.to_string().starts_with("\"azure://container\" cannot be used"), "{error}");
    }
}
