//! Errors of creating and building projects.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

/// Why a project could not be created or built.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request or the project's content is not valid.
    #[error("{0}")]
    Invalid(String),
    /// A tool that weir cannot install is missing or too old.
    #[error("the build needs {tool}: {install}")]
    MissingTool {
        /// The tool and its minimum version.
        tool: String,
        /// How to install it.
        install: String,
    },
    /// A tool failed, after printing its own diagnostics.
    #[error("{program} failed ({status}); see its output above")]
    ToolFailed {
        /// The program's file name.
        program: String,
        /// How it ended.
        status: ExitStatus,
    },
    /// A tool or a library could not be fetched.
    #[error("{reason}")]
    Download {
        /// What has failed, and why.
        reason: String,
        /// The HTTP status, if a server is known to have answered with an error.
        status: Option<u16>,
    },
    /// A strict build had warnings, which it has reported.
    #[error("no artifact was written, because --strict allows no warnings: {}", .0.join("; "))]
    Strict(Vec<String>),
    /// A file could not be accessed.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// What was attempted, such as `read`.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

impl Error {
    /// Returns a function for `map_err` that adds the action and the file to an I/O error.
    pub(crate) fn io(action: &'static str, path: impl AsRef<Path>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action, path: path.as_ref().to_owned(), source }
    }

    pub(crate) fn missing_tool(tool: impl Into<String>, install: impl Into<String>) -> Self {
        Self::MissingTool { tool: tool.into(), install: install.into() }
    }
}
