//! Long requests, whose response starts with progress reports.

use std::sync::Arc;

use reqwest::{Method, StatusCode};

use super::json_lines::{Lines, STREAM_TIMEOUT, idle_error};
use super::model::{PROGRESS_HEADER, RequestProgress};
use super::{Admin, AdminError, Call};

pub(super) type ProgressHandler = Arc<dyn Fn(&RequestProgress) + Send + Sync>;

impl Call {
    /// Returns whether the server's work can grow with the size of the request or of its state.
    pub(super) fn may_take_long(&self) -> bool {
        let route = self.url.path().split_once("/weir/v1/");
        route.is_some_and(|(_, route)| self.method != Method::GET || ["manifest", "audit"].contains(&route))
    }
}

impl Admin {
    /// Sets a function that is told every few seconds what the server is doing for a long change, preview or export.
    /// Such a call then has no time limit while the server reports.
    #[must_use]
    pub fn on_progress(self, handler: impl Fn(&RequestProgress) + Send + Sync + 'static) -> Self {
        Self { on_progress: Some(Arc::new(handler)), ..self }
    }

    pub(super) async fn send_with_progress(
        &self,
        mut call: Call,
        handler: &ProgressHandler,
    ) -> Result<Vec<u8>, AdminError> {
        let (method, path) = (call.method.clone(), call.url.path().to_owned());
        let limit = std::mem::replace(&mut call.timeout, STREAM_TIMEOUT);
        let silence = |_elapsed| idle_error(&method, &path, limit);
        call.headers.push((PROGRESS_HEADER, "true".to_owned()));
        let response = tokio::time::timeout(limit, self.start_request(call)).await.map_err(silence)??;
        if !response.headers().contains_key(PROGRESS_HEADER) {
            let body = self.receive(method.clone(), path.clone(), response);
            return tokio::time::timeout(limit, body).await.map_err(silence)?;
        }
        let mut lines = Lines::<RequestProgress>::new(method.clone(), path.clone(), response);
        while let Some(line) = lines.next().await? {
            let Some(status) = line.status else {
                handler(&line);
                continue;
            };
            let status =
                StatusCode::from_u16(status).map_err(|error| lines.invalid_response(error.to_string()))?;
            let outcome = self.outcome(method, path, status, None, lines.rest().await?);
            self.warn(line.warning.as_deref());
            return outcome;
        }
        Err(lines.invalid_response("the response ended before its result".to_owned()))
    }
}
