//! Object store addresses, and the blocking interface that all backends implement.

use std::fmt;
use std::io::Write;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use super::cloud::Cloud;
use super::folder::Folder;
use crate::store::StoreError;
use crate::traffic::Traffic;

/// Operations of an object store backend. All methods block.
pub(crate) trait Keeps: Send + Sync {
    /// Returns the length of an object in bytes.
    fn length(&self, name: &str) -> Result<u64, PlaceError>;

    /// Reads a byte range of an object.
    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, PlaceError>;

    /// Deletes an object. A missing object is not an error.
    fn delete(&self, name: &str) -> Result<(), PlaceError>;

    /// Calls `visit` with the name of each object, until it returns false.
    fn list(&self, each: &mut dyn FnMut(&str) -> Result<bool, StoreError>) -> Result<(), StoreError>;

    /// Starts uploading an object of about `bytes` bytes. The object appears atomically when the upload is
    /// finished, and does not exist before that.
    ///
    /// A backend that uses a multipart upload retains the parts until the upload is
    /// [aborted](Self::abort_upload). It passes the upload ID to `on_upload_id` before it sends the first
    /// part.
    fn begin<'a>(
        &'a self,
        name: &str,
        bytes: u64,
        note: Note<'a>,
    ) -> Result<Box<dyn Unfinished + 'a>, PlaceError>;

    /// Aborts a multipart upload. An upload that has already finished is not an error.
    fn give_up(&self, name: &str, upload: &str) -> Result<(), PlaceError>;

    /// Calls `visit` with the object name and upload ID of each multipart upload that is neither finished nor
    /// aborted.
    fn list_unfinished(
        &self,
        each: &mut dyn FnMut(&str, &str) -> Result<(), StoreError>,
    ) -> Result<(), StoreError>;
}

/// Callback that durably stores the ID of a multipart upload.
pub(crate) type Note<'a> = &'a (dyn Fn(&str) -> Result<(), StoreError> + Sync);

/// An upload in progress.
pub(crate) trait Unfinished: Write + Send {
    /// Writes the remaining data and makes the object durable.
    fn finish(self: Box<Self>) -> Result<(), PlaceError>;
}

/// An object store, restricted to this store's own directory in it.
pub(crate) struct Place {
    address: Address,
    keeps: Box<dyn Keeps>,
}

/// An error returned by an object store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlaceError {
    /// The object does not exist.
    #[error("object {0} does not exist")]
    Missing(String),
    /// Any other failure, with the object store's message.
    #[error("{0}")]
    Failed(String),
}

/// An invalid or unusable object store address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{to:?} cannot be used as an object store: {reason}")]
pub struct AddressError {
    /// The address.
    pub to: String,
    /// The problem, and what was expected.
    pub reason: String,
}

/// Location for offloaded objects: a local directory or a prefix in a bucket. It contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    text: String,
    pub(super) kind: Kind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Folder(PathBuf),
    S3 { folder: String },
    Google { folder: String },
    Azure { folder: String },
}

impl std::str::FromStr for Address {
    type Err = AddressError;

    /// Parses `s3://bucket/prefix`, `gs://bucket/prefix`, `azure://container/prefix` or a directory path.
    fn from_str(text: &str) -> Result<Self, AddressError> {
        // The text before an `@` may be a secret.
        let shown = text.rsplit_once('@').map_or_else(|| text.to_owned(), |(_, rest)| format!("…@{rest}"));
        let refuse = |reason: String| AddressError { to: shown.clone(), reason };
        let address = |kind| Self { text: text.to_owned(), kind };
        let Some((scheme, rest)) = text.split_once("://").filter(|(scheme, _)| *scheme != "file") else {
            if ["s3:", "gs:", "azure:"].iter().any(|scheme| text.starts_with(scheme)) {
                return Err(refuse("expected scheme://bucket/prefix".to_owned()));
            }
            return Ok(address(Kind::Folder(text.strip_prefix("file://").unwrap_or(text).into())));
        };
        let (bucket, folder) = rest.split_once('/').unwrap_or((rest, ""));
        let folder = folder.trim_matches('/').to_owned();
        let kind = match scheme {
            "s3" => Kind::S3 { folder },
            "gs" => Kind::Google { folder },
            "azure" => Kind::Azure { folder },
            _ => {
                let expected = "expected s3://, gs://, azure:// or a directory";
                return Err(refuse(format!("unknown scheme {scheme}://; {expected}")));
            }
        };
        if bucket.is_empty() || rest.contains('@') {
            let expected = "expected scheme://bucket/prefix; credentials are not allowed in the address";
            return Err(refuse(expected.to_owned()));
        }
        Ok(address(kind))
    }
}

impl Address {
    /// Returns whether objects of the store with this ID can exist at this address. For a local address, the
    /// store's directory must exist.
    pub(super) fn has_store(&self, number: u64) -> bool {
        match &self.kind {
            Kind::Folder(path) => path.join(folder_of(number)).is_dir(),
            Kind::S3 { .. } | Kind::Google { .. } | Kind::Azure { .. } => true,
        }
    }
}

/// Returns a string that identifies the location, including the endpoint or account from `variables`. A
/// bucket with the same name can exist on another server or account.
pub(super) fn name(address: &Address, variables: &[(String, String)]) -> String {
    let of: &[&str] = match address.kind {
        Kind::Folder(_) => &[],
        Kind::S3 { .. } => &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"],
        Kind::Google { .. } => &["GOOGLE_BASE_URL"],
        Kind::Azure { .. } => &["AZURE_ENDPOINT", "AZURE_STORAGE_ENDPOINT", "AZURE_STORAGE_ACCOUNT_NAME"],
    };
    let value = |name: &&str| variables.iter().rfind(|(known, value)| known == name && !value.is_empty());
    of.iter()
        .find_map(value)
        .map_or_else(|| address.to_string(), |(_, server)| format!("{address} at {server}"))
}

/// Returns the name of a store's own directory.
fn folder_of(number: u64) -> String {
    format!("{number:016x}")
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Place {
    /// Opens the object store at `address` for the store with ID `store_id`, whose objects have their own
    /// directory there. A local directory is created; a cloud store is not contacted yet.
    ///
    /// `variables` are the environment variables of the cloud providers' own tools (`AWS_ACCESS_KEY_ID`,
    /// `AWS_REGION`, `AWS_ENDPOINT`, `GOOGLE_APPLICATION_CREDENTIALS`, `AZURE_STORAGE_ACCOUNT_NAME`, …).
    /// Later values take precedence, and unknown variables are ignored. Writes are paced by `throttle`.
    ///
    /// # Errors
    /// Fails if a setting that the object store needs is missing.
    pub(super) fn open(
        address: &Address,
        number: u64,
        variables: &[(String, String)],
        traffic: &Arc<Traffic>,
    ) -> Result<Self, AddressError> {
        let folder = folder_of(number);
        let keeps: Result<Box<dyn Keeps>, String> = match &address.kind {
            Kind::Folder(path) => Folder::open(path.join(folder), Arc::clone(traffic))
                .map(|folder| Box::new(folder) as _)
                .map_err(|error| format!("cannot create the directory: {error}")),
            _ => Cloud::open(address, &folder, variables, traffic).map(|cloud| Box::new(cloud) as _),
        };
        let refuse = |reason| AddressError { to: address.to_string(), reason };
        Ok(Self { address: address.clone(), keeps: keeps.map_err(refuse)? })
    }

    #[cfg(test)]
    pub(crate) fn on(keeps: Box<dyn Keeps>) -> Self {
        let address = Address { text: "test".to_owned(), kind: Kind::Folder(PathBuf::new()) };
        Self { address, keeps }
    }

    pub(super) fn address(&self) -> &Address {
        &self.address
    }

    /// Returns whether the object store responds. After a failure for one object, use this to decide whether
    /// to try others.
    pub(super) fn answers(&self) -> bool {
        matches!(self.length("none.ledger"), Ok(_) | Err(PlaceError::Missing(_)))
    }
}

impl std::ops::Deref for Place {
    type Target = dyn Keeps;

    fn deref(&self) -> &Self::Target {
        &*self.keeps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn refused(to: &str, reason: &str) {
        let error = to.parse::<Address>().unwrap_err().to_string();
        assert!(error.starts_with(&format!("{to:?} cannot be used as an object store: {reason}")), "{error}");
    }

    #[test]
    fn invalid_address_reports_the_expected_form() {
        refused("ftp://host/folder", "unknown scheme ftp://; expected s3://, gs://, azure:// or a directory");
        refused("s3://", "expected scheme://bucket/prefix");
        refused("s3:/bucket", "expected scheme://bucket/prefix");
        for secret in ["secret", "sec/ret"] {
            let error = format!("s3://id:{secret}@bucket/folder").parse::<Address>().unwrap_err().to_string();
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
            let place = Place::open(&to.parse().unwrap(), 7, &variables.collect::<Vec<_>>(), &Arc::default())
                .unwrap();
            assert_eq!(place.address().to_string(), to);
        }
        let error =
            Place::open(&"azure://container".parse().unwrap(), 7, &[], &Arc::default()).err().unwrap();
        assert!(error.to_string().starts_with("\"azure://container\" cannot be used"), "{error}");
    }
}
