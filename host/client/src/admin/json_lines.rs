//! Streaming responses in JSON Lines format, which can stay open indefinitely.

use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use reqwest::{Method, Response};
use serde::de::DeserializeOwned;

use super::{Admin, AdminError, Call, MAX_RESPONSE_BYTES, read};

/// Maximum time without data from the server, which sends a blank keep-alive line every 15 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Total timeout of a streaming request: effectively unlimited.
pub(super) const STREAM_TIMEOUT: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Maximum length of a line, in bytes.
const MAX_LINE_BYTES: usize = 1 << 20;

/// A streaming response with one JSON value per line.
pub struct Lines<T> {
    method: Method,
    path: String,
    response: Response,
    /// Bytes that have been received but not yet parsed.
    buffer: Vec<u8>,
    item: PhantomData<fn() -> T>,
}

impl Admin {
    /// Sends a request that has a streaming response. Its timeout applies only until the response starts.
    pub(super) async fn lines<T: DeserializeOwned>(&self, mut call: Call) -> Result<Lines<T>, AdminError> {
        let response_timeout = std::mem::replace(&mut call.timeout, STREAM_TIMEOUT);
        let (method, path) = (call.method.clone(), call.url.path().to_owned());
        let started = tokio::time::timeout(response_timeout, self.start_request(call)).await;
        let response = started.map_err(|_elapsed| idle_error(&method, &path, response_timeout))??;
        let status = response.status();
        if status.is_success() {
            self.warn(response.headers().get(weir_model::WARNING_HEADER).and_then(|text| text.to_str().ok()));
            return Ok(Lines::new(method, path, response));
        }
        let body = tokio::time::timeout(IDLE_TIMEOUT, read(response)).await;
        let body = body.map_err(|_elapsed| idle_error(&method, &path, IDLE_TIMEOUT))?;
        let body = body.map_err(|error| AdminError::transport(&method, &path, error))?;
        Err(super::refusal::error(method, path, status, None, &body.unwrap_or_default()))
    }
}

impl<T: DeserializeOwned> Lines<T> {
    pub(super) fn new(method: Method, path: String, response: Response) -> Self {
        Self { method, path, response, buffer: Vec::new(), item: PhantomData }
    }

    /// Returns the next value, or `None` when the server has ended the stream. Waits for as long as the
    /// server sends keep-alive lines.
    ///
    /// # Errors
    /// Fails if the connection breaks, the server sends nothing for a minute, or a line is malformed.
    pub async fn next(&mut self) -> Result<Option<T>, AdminError> {
        loop {
            while let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                if line.iter().all(u8::is_ascii_whitespace) {
                    continue;
                }
                return serde_json::from_slice(&line)
                    .map(Some)
                    .map_err(|error| self.invalid_response(error.to_string()));
            }
            if self.buffer.len() > MAX_LINE_BYTES {
                return Err(self.invalid_response(format!("a line exceeds {MAX_LINE_BYTES} bytes")));
            }
            match self.chunk().await? {
                Some(bytes) => self.buffer.extend_from_slice(&bytes),
                None if self.buffer.iter().all(u8::is_ascii_whitespace) => return Ok(None),
                None => {
                    return Err(self.invalid_response("the stream ended in the middle of a line".to_owned()));
                }
            }
        }
    }

    /// Returns all that follows the last line that was read.
    pub(super) async fn rest(mut self) -> Result<Vec<u8>, AdminError> {
        while let Some(bytes) = self.chunk().await? {
            if self.buffer.len() + bytes.len() > MAX_RESPONSE_BYTES {
                return Err(self.invalid_response(format!("the body exceeds {MAX_RESPONSE_BYTES} bytes")));
            }
            self.buffer.extend_from_slice(&bytes);
        }
        Ok(self.buffer)
    }

    async fn chunk(&mut self) -> Result<Option<Bytes>, AdminError> {
        let chunk = tokio::time::timeout(IDLE_TIMEOUT, self.response.chunk()).await;
        let chunk = chunk.map_err(|_elapsed| idle_error(&self.method, &self.path, IDLE_TIMEOUT))?;
        chunk.map_err(|error| AdminError::transport(&self.method, &self.path, error))
    }

    pub(super) fn invalid_response(&self, reason: String) -> AdminError {
        AdminError::Answer { method: self.method.clone(), path: self.path.clone(), reason }
    }
}

pub(super) fn idle_error(method: &Method, path: &str, waited: Duration) -> AdminError {
    let reason = format!("the server sent nothing for {} s", waited.as_secs());
    AdminError::Answer { method: method.clone(), path: path.to_owned(), reason }
}
