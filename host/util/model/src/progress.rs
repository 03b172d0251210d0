//! Progress reports of a long admin request.

use serde::{Deserialize, Serialize};

/// The request header that asks for progress reports, and the response header that announces them.
///
/// Such a response has status 200. Its body is lines of [`RequestProgress`], and then the body of the result.
pub const PROGRESS_HEADER: &str = "weir-progress";

/// A line of a response with [`PROGRESS_HEADER`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct RequestProgress {
    /// What the server is doing.
    pub stage: String,
    /// The time since the request arrived.
    pub seconds: u64,
    /// The HTTP status of the result. Only the last line has it.
    pub status: Option<u16>,
    /// The result's [`WARNING_HEADER`](crate::WARNING_HEADER).
    pub warning: Option<String>,
}
