//! Opening of a shared library, and the check of its types against the contract.

use std::path::Path;

use abi_stable::library::{AbiHeaderRef, LibHeader, LibraryError, ROOT_MODULE_LOADER_NAME_WITH_NUL};
use abi_stable::std_types::{RResult, RStr, RString};
use libloading::os::unix::{self, RTLD_LOCAL, RTLD_NOW};
use tracing::debug;
use weir_plugin_api::native::{Failure, FilterBox, Host, ListerBox, v1_0, v1_2, v1_3};

use crate::artifact::OpenError;

/// The root module functions of a loaded weir library.
pub(crate) struct Library {
    pub(super) version: String,
    pub(super) start: extern "C" fn(Host),
    pub(super) describe: extern "C" fn() -> RString,
    pub(super) filter: extern "C" fn(RStr<'_>) -> RResult<FilterBox, Failure>,
    pub(super) lister: extern "C" fn(RStr<'_>) -> RResult<ListerBox, Failure>,
    /// Since version 1.2.
    pub(super) transform: Option<extern "C" fn(RStr<'_>) -> RResult<v1_2::TransformBox, Failure>>,
    /// Since version 1.3.
    pub(super) start_tables: Option<extern "C" fn(v1_3::Tables)>,
}

#[derive(Debug)]
pub(crate) struct LibraryRejection {
    /// The message for the user.
    pub(super) message: String,
    /// The `abi_stable` report on mismatched types, which is tens of kilobytes long.
    pub(super) report: Option<String>,
}

impl From<LibraryRejection> for OpenError {
    fn from(rejection: LibraryRejection) -> Self {
        if let Some(report) = rejection.report {
            debug!(report, "the types of a native library do not match the host's");
        }
        Self::Rejected(rejection.message.into())
    }
}

impl From<String> for LibraryRejection {
    fn from(message: String) -> Self {
        Self { message, report: None }
    }
}

impl Library {
    /// Checks the library's contract version, and its types against the host's.
    pub(super) fn from_header(header: &'static LibHeader) -> Result<Self, LibraryRejection> {
        let version = header.version_strings().version.to_string();
        let (major, minor) = version.split_once('.').unwrap_or((&version, "0"));
        if major != "1" {
            let message =
                format!("the library was built for contract version {version}, but this host supports 1.x");
            return Err(message.into());
        }
        match minor.split('.').next() {
            #[cfg(test)]
            Some("1") => super::tests::open_as_next_minor(header, version),
            Some(minor) if minor.parse::<u32>().is_ok_and(|minor| minor < 2) => {
                Self::from_v1_0(header, version)
            }
            Some("2") => Self::from_v1_2(header, version),
            // Load a later minor version as the latest known one, because minor versions only extend the
            // types.
            _ => Self::from_v1_3(header, version),
        }
    }

    fn from_v1_3(header: &'static LibHeader, version: String) -> Result<Self, LibraryRejection> {
        let root: v1_3::RootRef = header.init_root_module().map_err(|error| describe_error(&error))?;
        Ok(Self {
            version,
            start: root.start(),
            describe: root.describe(),
            filter: root.filter(),
            lister: root.lister(),
            transform: root.transform(),
            start_tables: root.start_tables(),
        })
    }

    fn from_v1_2(header: &'static LibHeader, version: String) -> Result<Self, LibraryRejection> {
        let root: v1_2::RootRef = header.init_root_module().map_err(|error| describe_error(&error))?;
        Ok(Self {
            version,
            start: root.start(),
            describe: root.describe(),
            filter: root.filter(),
            lister: root.lister(),
            transform: root.transform(),
            start_tables: None,
        })
    }

    pub(super) fn from_v1_0(header: &'static LibHeader, version: String) -> Result<Self, LibraryRejection> {
        let root: v1_0::RootRef = header.init_root_module().map_err(|error| describe_error(&error))?;
        Ok(Self {
            version,
            start: root.start(),
            describe: root.describe(),
            filter: root.filter(),
            lister: root.lister(),
            transform: None,
            start_tables: None,
        })
    }
}

/// Maps a library permanently, which runs its constructors, and returns its header. A library without a
/// valid header is unloaded again.
///
/// All symbols are bound now. With lazy binding, a missing one would end the process at its first use.
#[expect(unsafe_code, reason = "loads a trusted native library")]
pub(super) fn header(path: &Path) -> Result<&'static LibHeader, LibraryRejection> {
    // SAFETY: This runs the library's constructors. Native libraries are trusted: they come only from the
    // plugin directory, and weir loads one only after a child process has survived doing so.
    let library = unsafe { unix::Library::open(Some(path), RTLD_NOW | RTLD_LOCAL) }.map_err(|error| {
        let cause = std::error::Error::source(&error).unwrap_or(&error);
        // The path of the private copy means nothing to the user, and could push the cause past the limit.
        let cause = cause.to_string().replace(&format!("{}: ", path.display()), "");
        format!("the system cannot load the library: {}", first_line(&cause))
    })?;
    // SAFETY: `abi_stable` exports a static that starts with an `AbiHeader` under this name, and an
    // `AbiHeaderRef` is a pointer to that. `upgrade` checks its magic string and version before reading more.
    // The reference outlives this function only if the library is never closed.
    let symbol = unsafe { library.get::<AbiHeaderRef>(ROOT_MODULE_LOADER_NAME_WITH_NUL.as_bytes()) };
    let Ok(symbol) = symbol else {
        let message = "the native library does not export weir's root module; add the SDK's export! macro to \
             its crate";
        return Err(message.to_owned().into());
    };
    let header = symbol.upgrade().map_err(|error| describe_error(&error))?;
    // Give up the handle without closing it.
    library.into_raw();
    Ok(header)
}

/// Converts an `abi_stable` error into a short message.
pub(super) fn describe_error(error: &LibraryError) -> LibraryRejection {
    let message = match error {
        LibraryError::IncompatibleVersionNumber { expected_version, actual_version, .. } => {
            format!(
                "the library was built for contract version {actual_version}, but this host supports \
                 {expected_version}"
            )
        }
        LibraryError::InvalidAbiHeader(_) | LibraryError::InvalidCAbi { .. } => {
            "the library was built with a different version of abi_stable; rebuild it with this \
                 host's SDK"
                .into()
        }
        LibraryError::AbiInstability(report) => {
            let message = "the library's types do not match the contract version that it declares; rebuild it with \
                 the unmodified SDK (the full report is logged at debug level)";
            return LibraryRejection { message: message.into(), report: Some(report.to_string()) };
        }
        LibraryError::RootModule { err, .. } => {
            format!("cannot initialize the library's root module: {}", first_line(err))
        }
        other => format!("cannot load the library: {}", first_line(other)),
    };
    message.into()
}

fn first_line(error: &impl std::fmt::Display) -> String {
    let text = error.to_string();
    text.lines().find(|line| !line.trim().is_empty()).unwrap_or("").trim().chars().take(300).collect()
}
