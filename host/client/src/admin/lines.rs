//! Streaming responses in JSON Lines format, which can stay open indefinitely.

use std::marker::PhantomData;
use std::time::Duration;

use reqwest::{Method, Response};
use serde::de::DeserializeOwned;

use super::{Admin, AdminError, Call, read, reason};

/// Maximum time without data from the server, which sends a blank keep-alive line every 15 seconds.
const SILENCE: Duration = Duration::from_secs(60);

/// Total timeout of a streaming request: effectively unlimited.
const LONGEST: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Maximum length of a line, in bytes.
const MAX_LINE: usize = 1 << 20;

/// A streaming response with one JSON value per line.
pub struct Lines<T> {
    method: Method,
    path: String,
    response: Response,
    /// Bytes that have been received but not yet parsed.
    rest: Vec<u8>,
    of: PhantomData<fn() -> T>,
}

impl Admin {
    /// Sends a request that has a streaming response.
    pub(super) async fn lines<T: DeserializeOwned>(&self, call: Call) -> Result<Lines<T>, AdminError> {
        self.lines_after(call, SILENCE).await
    }

    /// Like [`lines`](Self::lines), but waits up to `response_timeout` for the response to start.
    pub(super) async fn lines_after<T: DeserializeOwned>(
        &self,
        mut call: Call,
        silence: Duration,
    ) -> Result<Lines<T>, AdminError> {
        call.timeout = LONGEST;
        let (method, path) = (call.method.clone(), call.url.path().to_owned());
        let began = tokio::time::timeout(silence, self.begin(call)).await;
        let silent = || silent(&method, &path);
        let response = began.map_err(|_elapsed| silent())??;
        let status = response.status();
        if status.is_success() {
            return Ok(Lines { method, path, response, rest: Vec::new(), of: PhantomData });
        }
        let body = tokio::time::timeout(SILENCE, read(response)).await.map_err(|_elapsed| silent())?;
        let body = body.map_err(|error| AdminError::transport(&method, &path, error))?;
        let reason = reason(status, &body.unwrap_or_default());
        Err(AdminError::Refused { reason, method, path, status })
    }
}

impl<T: DeserializeOwned> Lines<T> {
    /// Returns the next value, or `None` when the server has ended the stream. Waits for as long as the
    /// server sends keep-alive lines.
    ///
    /// # Errors
    /// Fails if the connection breaks, the server sends nothing for a minute, or a line is malformed.
    pub async fn next(&mut self) -> Result<Option<T>, AdminError> {
        loop {
            while let Some(end) = self.rest.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.rest.drain(..=end).collect();
                if line.iter().all(u8::is_ascii_whitespace) {
                    continue;
                }
                return serde_json::from_slice(&line)
                    .map(Some)
                    .map_err(|error| self.wrong(error.to_string()));
            }
            if self.rest.len() > MAX_LINE {
                return Err(self.wrong(format!("a line exceeds {MAX_LINE} bytes")));
            }
            let chunk = tokio::time::timeout(SILENCE, self.response.chunk()).await;
            let chunk = chunk.map_err(|_elapsed| silent(&self.method, &self.path))?;
            match chunk.map_err(|error| AdminError::transport(&self.method, &self.path, error))? {
                Some(bytes) => self.rest.extend_from_slice(&bytes),
                None if self.rest.iter().all(u8::is_ascii_whitespace) => return Ok(None),
                None => return Err(self.wrong("the stream ended in the middle of a line".to_owned())),
            }
        }
    }

    fn wrong(&self, reason: String) -> AdminError {
        AdminError::Answer { method: self.method.clone(), path: self.path.clone(), reason }
    }
}

fn silent(method: &Method, path: &str) -> AdminError {
    let reason = format!("the server sent nothing for {} s", SILENCE.as_secs());
    AdminError::Answer { method: method.clone(), path: path.to_owned(), reason }
}
