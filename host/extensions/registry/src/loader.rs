//! The artifact loader, which checks the size, checksums, form and signature of an artifact and loads it as a version.

use std::fs::{File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::OFlags;
use weir_text::{Reason, reason};
use weir_types::{ClassName, Form, Key, Scope};

use crate::checksums::{Checksums, digest_of};
use crate::errors::RegisterError;
use crate::load_permits::LoadPermits;
use crate::opener::Opener;
use crate::options::Options;
use crate::persistence::RegistryStore;
use crate::records::{Origin, VersionRecord};
use crate::reference::Reference;
use crate::signatures::{bundle_path, read_bundle};
use crate::source::IncomingArtifact;
use crate::version::Version;

pub(crate) struct ArtifactLoader {
    pub options: Arc<Options>,
    pub store: RegistryStore,
    pub opener: Arc<dyn Opener>,
    pub permits: LoadPermits,
}

impl ArtifactLoader {
    pub(crate) fn new(options: Options, store: RegistryStore, opener: Arc<dyn Opener>) -> Self {
        let permits = LoadPermits::new(options.concurrent_loads);
        Self { options: Arc::new(options), store, opener, permits }
    }

    /// Loads a stored version from disk.
    pub(crate) fn reopen(&self, key: &Key, record: &VersionRecord) -> Result<Version, Reason> {
        self.reopen_under(&self.options, key, record)
    }

    /// Like [`reopen`](Self::reopen), with the limits that `options` give the class.
    pub(crate) fn reopen_under(
        &self,
        options: &Options,
        key: &Key,
        record: &VersionRecord,
    ) -> Result<Version, Reason> {
        let (class, VersionRecord { checksums, form, origin, signature, .. }) = (&key.class, record);
        let sha256 = &checksums.sha256;
        let bytes = self.store.artifact(sha256);
        let bytes = bytes.map_err(|error| format!("cannot read the stored artifact {sha256}: {error}"))?;
        if Checksums::of(&bytes) != *checksums {
            return Err(reason!("the stored artifact {sha256} is corrupt: its digest does not match"));
        }
        self.check_signature(&bytes, *form, signature.as_deref(), origin, &key.scope)
            .map_err(|error| Reason::of(&error))?;
        let version = self
            .open_under(options, &bytes, sha256, *form, origin, Some(class))
            .map_err(|error| Reason::of(&error))?;
        if version.class() == class {
            Ok(version)
        } else {
            Err(reason!("the stored artifact now declares class {}", version.class()))
        }
    }

    /// Computes the checksums of an upload and verifies them and its size against the request and the limit.
    pub(crate) fn verify_upload(
        &self,
        bytes: &[u8],
        crc32: Option<u32>,
        sha256: Option<&str>,
    ) -> Result<Checksums, RegisterError> {
        let limit = self.options.max_artifact_size;
        if bytes.len() as u64 > limit {
            return Err(RegisterError::TooLarge { size: bytes.len() as u64, limit });
        }
        let checksums = Checksums::of(bytes);
        let mismatch =
            |which, declared, actual| Err(RegisterError::ChecksumMismatch { which, declared, actual });
        if let Some(declared) = crc32
            && declared != checksums.crc32
        {
            return mismatch("crc32", format!("{declared:08x}"), format!("{:08x}", checksums.crc32));
        }
        match sha256 {
            Some(declared) if !declared.eq_ignore_ascii_case(&checksums.sha256) => {
                mismatch("sha256", declared.chars().take(64).collect(), checksums.sha256)
            }
            _ => Ok(checksums),
        }
    }

    /// Returns the form of an artifact if its origin and its signature allow it to be loaded.
    pub(crate) fn check_incoming(&self, incoming: &IncomingArtifact) -> Result<Form, RegisterError> {
        let IncomingArtifact { scope, bytes, origin, signature, .. } = incoming;
        let form = self.form(bytes, origin, scope)?;
        self.check_signature(bytes, form, signature.as_deref(), origin, scope)?;
        Ok(form)
    }

    /// Checks the signature if one is required. A reference needs none, because it has no code.
    pub(crate) fn check_signature(
        &self,
        bytes: &[u8],
        form: Form,
        signature: Option<&str>,
        origin: &Origin,
        scope: &Scope,
    ) -> Result<(), RegisterError> {
        let Some(verifier) = self.options.verifier.as_ref().filter(|_| form != Form::Reference) else {
            return Ok(());
        };
        if let Some(signature) = signature {
            return verifier.verify(bytes, signature).map_err(RegisterError::BadSignature);
        }
        Err(RegisterError::Unsigned(match (scope, origin) {
            (Scope::Group(_), _) => {
                "a RocketMQ consumer cannot send one, so install the signed component and send weir:class=NAME".to_owned()
            }
            (_, Origin::File(path)) => {
                format!("put its cosign bundle in {}", bundle_path(path).display())
            }
            _ => "sign it with cosign, and register it from oci:// or with --signature BUNDLE".to_owned(),
        }))
    }

    /// Detects the artifact form and checks that it is allowed from this origin.
    pub(crate) fn form(&self, bytes: &[u8], origin: &Origin, scope: &Scope) -> Result<Form, RegisterError> {
        const ELF: &[u8] = b"\x7fELF";
        // Report an uploaded native library as such, even if it is also malformed.
        if matches!(origin, Origin::Upload(_)) && bytes.starts_with(ELF) {
            return Err(RegisterError::NativeOverSocket);
        }
        if *scope != Scope::Installed && Reference::is_reference(bytes) {
            return Ok(Form::Reference);
        }
        self.opener.sniff(bytes).map_err(RegisterError::NotAnArtifact)
    }

    /// Loads an artifact with the limits of its class and validates its description. To run, it must first pass
    /// [`check_incoming`](Self::check_incoming).
    pub(crate) fn open(
        &self,
        bytes: &[u8],
        sha256: &str,
        form: Form,
        origin: &Origin,
        expected: Option<&ClassName>,
    ) -> Result<Version, RegisterError> {
        self.open_under(&self.options, bytes, sha256, form, origin, expected)
    }

    fn open_under(
        &self,
        options: &Options,
        bytes: &[u8],
        sha256: &str,
        form: Form,
        origin: &Origin,
        expected: Option<&ClassName>,
    ) -> Result<Version, RegisterError> {
        let limits = options.limits_of(expected);
        let mut advisory_limits = None;
        let (loaded, class) = match form {
            Form::Reference => {
                let text = std::str::from_utf8(bytes)
                    .map_err(|error| format!("the reference is not valid UTF-8: {error}"));
                let reference = text.and_then(Reference::parse).map_err(RegisterError::rejected)?;
                let class = expected.expect("a reference is always registered with a class name").clone();
                return Version::of_reference(class, reference, sha256).map_err(RegisterError::rejected);
            }
            Form::Component => {
                let tenant = expected.and_then(ClassName::tenant);
                let loaded = self.opener.component(tenant, bytes, sha256, limits)?;
                let class = registered_name(&loaded.description().class, expected)?;
                let class_limits = options.limits_of(Some(&class));
                // The class is known only now. Reloading with its limits is cheap, because the code is
                // cached.
                if class_limits == limits {
                    (loaded, class)
                } else {
                    let reloaded = self.opener.component(tenant, bytes, sha256, class_limits)?;
                    reloaded.cost().add_compile_time_of(&loaded.cost());
                    (reloaded, class)
                }
            }
            Form::Native | Form::BuiltIn => {
                self.check_allowed(sha256)?;
                let (Origin::File(from) | Origin::Detached(from)) = origin else {
                    return Err(RegisterError::NativeOverSocket);
                };
                let siblings = weir_runtime::siblings(from, bytes, |path| {
                    self.read_sibling(path)
                        .map_err(|error| RegisterError::Sibling(path.to_owned(), error.into()))
                })?;
                let loaded = self.opener.native(bytes, sha256, from, &siblings)?;
                let class = registered_name(&loaded.description().class, None)?;
                advisory_limits = Some(options.limits_of(Some(&class)));
                (loaded, class)
            }
        };
        let version = Version::new(loaded, sha256, advisory_limits).map_err(RegisterError::rejected)?;
        Ok(version.registered_as(class))
    }

    fn check_allowed(&self, sha256: &str) -> Result<(), RegisterError> {
        match self.options.native_sha256.as_ref().is_none_or(|allowed| allowed.contains(sha256)) {
            true => Ok(()),
            false => Err(RegisterError::NativeNotAllowed(sha256.to_owned())),
        }
    }

    /// Reads a library that another one needs, if it exists. It must meet the same requirements, except for its size.
    fn read_sibling(&self, path: &Path) -> Result<Option<Vec<u8>>, RegisterError> {
        if !path.is_file() {
            return Ok(None);
        }
        let bytes = read_artifact(path, u64::MAX - 1)?;
        self.opener.sniff(&bytes).map_err(RegisterError::NotAnArtifact)?;
        self.check_allowed(&digest_of(&bytes))?;
        let signature = self.options.verifier.as_ref().map(|_| read_bundle(path)).transpose()?.flatten();
        let origin = Origin::File(path.to_owned());
        self.check_signature(&bytes, Form::Native, signature.as_deref(), &origin, &Scope::Installed)?;
        Ok(Some(bytes))
    }
}

/// Returns the name under which an artifact that declares `declared` is registered. Only a request can name a tenant.
pub(crate) fn registered_name(
    declared: &ClassName,
    expected: Option<&ClassName>,
) -> Result<ClassName, RegisterError> {
    if declared.tenant().is_some() {
        return Err(RegisterError::DeclaresTenant(declared.clone()));
    }
    match expected.filter(|expected| expected.tenant().is_some()) {
        None => Ok(declared.clone()),
        Some(expected) if expected.base() == declared.as_str() => Ok(expected.clone()),
        Some(expected) => {
            Err(RegisterError::ClassMismatch { declared: expected.clone(), found: declared.clone() })
        }
    }
}

/// Reads a whole file after checking its size. It must be a regular file or a link to one, because reading a
/// pipe would block. A file that is open for writing may be a mixture of two versions.
pub(crate) fn read_artifact(path: &Path, limit: u64) -> Result<Vec<u8>, RegisterError> {
    let unreadable = RegisterError::Read;
    let nonblocking = OFlags::NONBLOCK.bits().cast_signed();
    let file = File::options().read(true).custom_flags(nonblocking).open(path).map_err(unreadable)?;
    // A writer that has finished may not have closed the file yet.
    let is_being_written = || weir_runtime::is_open_for_writing(&file) == Some(true);
    for _ in (0..10).take_while(|_| is_being_written()) {
        std::thread::park_timeout(Duration::from_millis(20));
    }
    if is_being_written() {
        return Err(RegisterError::BeingWritten);
    }
    let metadata = file.metadata().map_err(unreadable)?;
    if !metadata.is_file() {
        return Err(unreadable(io::Error::new(io::ErrorKind::InvalidInput, "not a regular file")));
    }
    if metadata.len() > limit {
        return Err(RegisterError::TooLarge { size: metadata.len(), limit });
    }
    let mut bytes = Vec::with_capacity(usize::try_from(metadata.len()).unwrap_or(0));
    // The file may grow during the read, so bound the read too.
    (&file).take(limit + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if is_being_written() {
        return Err(RegisterError::BeingWritten);
    }
    let after = file.metadata().map_err(unreadable)?;
    let times = |metadata: &Metadata| (metadata.ctime(), metadata.ctime_nsec());
    if bytes.len() as u64 != metadata.len() || times(&after) != times(&metadata) {
        return Err(unreadable(io::Error::other("the file changed while it was being read")));
    }
    Ok(bytes)
}
