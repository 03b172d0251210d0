//! HTTP transport for `object_store`, on the HTTP client that the rest of weir uses. The built-in transport
//! would add a second client, with HTTP/2.

use std::error::Error as _;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io, iter};

use async_trait::async_trait;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService,
};
use object_store::{BackoffConfig, ClientConfigKey, ClientOptions, RetryConfig};
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep, timeout_at};

use super::MIN_PART_BYTES;
use super::options::HttpOptions;
use crate::io_throttle::IoThrottle;

/// How long a failing request is retried.
const RETRY_PERIOD: Duration = Duration::from_secs(20);
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// A request times out when it has neither sent nor received anything for this long.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum upload rate in bytes per second. A request's total timeout is [`IDLE_TIMEOUT`] plus its body size
/// divided by this rate. The rate is low because several parts share a link that may be slow.
const MIN_BYTES_PER_SECOND: u64 = 32 << 10;

/// Delay between two buffers of a request body while appends have priority. This limits each part to about 6
/// MB/s.
const THROTTLE_DELAY: Duration = Duration::from_millis(2);

/// Returns the retry configuration of `object_store`. Retries are limited by time, never by their number.
pub(super) fn retry_config() -> RetryConfig {
    RetryConfig {
        backoff: BackoffConfig { init_backoff: INITIAL_BACKOFF, max_backoff: MAX_BACKOFF, base: 3.0 },
        max_retries: (RETRY_PERIOD.as_millis() / INITIAL_BACKOFF.as_millis()) as usize,
        retry_timeout: RETRY_PERIOD,
    }
}

/// The header that only a request for the token of an Azure managed identity has.
const AZURE_TOKEN_REQUEST_HEADER: &str = "metadata";

const AZURE_SECRET_HEADER: &str = "x-identity-header";

#[derive(Clone)]
pub(super) struct HttpTransport {
    client: reqwest::Client,
    options: HttpOptions,
    idle_timeout: Duration,
    throttle: Arc<IoThrottle>,
    /// Time of the first failure since the server last responded.
    unreachable_since: Arc<Mutex<Option<Instant>>>,
}

impl HttpTransport {
    pub(super) fn new(options: HttpOptions, throttle: Arc<IoThrottle>) -> reqwest::Result<Self> {
        let (client, idle_timeout) = (options.client()?, options.timeout.unwrap_or(IDLE_TIMEOUT));
        Ok(Self { client, options, idle_timeout, throttle, unreachable_since: Arc::default() })
    }

    /// Builds a GET request that `object_store` cannot make itself.
    pub(super) fn get(&self, url: reqwest::Url) -> reqwest::RequestBuilder {
        self.client.get(url).timeout(self.idle_timeout)
    }

    /// Makes one attempt, subject to the idle timeout.
    async fn attempt(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let progress = Arc::new(Mutex::new(Instant::now()));
        let mut exchange = pin!(self.exchange(request, &progress));
        loop {
            let last = *progress.lock();
            match timeout_at(last + self.idle_timeout, &mut exchange).await {
                Ok(result) => return result,
                Err(_) if *progress.lock() > last => {}
                Err(_) => {
                    let reason = format!("the request timed out: no response for {:?}", self.idle_timeout);
                    return Err(HttpError::new(HttpErrorKind::Timeout, io::Error::other(reason)));
                }
            }
        }
    }

    /// Sends a request and reads the response. Updates `progress` whenever bytes are transferred.
    async fn exchange(
        &self,
        request: HttpRequest,
        progress: &Arc<Mutex<Instant>>,
    ) -> Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let address =
            parts.uri.to_string().parse().map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        let mut request = reqwest::Request::new(parts.method, address);
        *request.headers_mut() = parts.headers;
        // `object_store` takes this secret from the environment, even if the endpoint is from the credentials file.
        if request.headers().contains_key(AZURE_TOKEN_REQUEST_HEADER) {
            request.headers_mut().remove(AZURE_SECRET_HEADER);
            if let Some(secret) = &self.options.identity_header {
                request.headers_mut().insert(AZURE_SECRET_HEADER, secret.clone());
            }
        }
        let send_time = Duration::from_secs(body.content_length() as u64 / MIN_BYTES_PER_SECOND);
        *request.timeout_mut() = Some(self.options.timeout.unwrap_or(IDLE_TIMEOUT + send_time));
        let body = ThrottledBody {
            body,
            throttle: Arc::clone(&self.throttle),
            delay: None,
            progress: Arc::clone(progress),
        };
        *request.body_mut() = Some(reqwest::Body::wrap(body));
        let mut upstream = self.client.execute(request).await.map_err(error)?;
        let (status, headers) = (upstream.status(), upstream.headers().clone());
        // Each response fits into memory, and callers need all of it.
        let mut body =
            Vec::with_capacity(upstream.content_length().unwrap_or(0).min(MIN_PART_BYTES) as usize);
        while let Some(chunk) = upstream.chunk().await.map_err(error)? {
            *progress.lock() = Instant::now();
            for slice in chunk.chunks(self.throttle.step_bytes()) {
                body.extend_from_slice(slice);
                if self.throttle.is_throttling() {
                    std::thread::yield_now();
                }
            }
        }
        let mut response = HttpResponse::new(Bytes::from(body).into());
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }

    /// Makes one attempt and sets the error kind, which determines whether `object_store` retries.
    ///
    /// Once the server has been unreachable for a whole retry period, requests fail immediately, so that
    /// reads can fall back to disk.
    async fn attempt_and_classify(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let result = self.attempt(request).await;
        let mut since = self.unreachable_since.lock();
        match result {
            Ok(response) => {
                *since = None;
                Ok(response)
            }
            Err(error) if since.get_or_insert_with(Instant::now).elapsed() > RETRY_PERIOD => {
                let cause = error.source().map_or_else(|| error.to_string(), ToString::to_string);
                Err(HttpError::new(HttpErrorKind::Unknown, io::Error::other(cause)))
            }
            Err(error) => Err(error),
        }
    }
}

impl fmt::Debug for HttpTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Requests").finish_non_exhaustive()
    }
}

impl HttpConnector for HttpTransport {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // The object store and each credential provider are different servers.
        let mut transport = Self { unreachable_since: Arc::default(), ..self.clone() };
        // `object_store` allows plain HTTP for the instance's own credential provider, regardless of the
        // configuration.
        if self.options.https_only
            && options.get_config_value(&ClientConfigKey::AllowHttp).as_deref() == Some("true")
        {
            transport.options.https_only = false;
            let failed =
                |error| object_store::Error::Generic { store: "HTTP client", source: Box::new(error) };
            transport.client = transport.options.client().map_err(failed)?;
        }
        Ok(HttpClient::new(transport))
    }
}

#[async_trait]
impl HttpService for HttpTransport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        match self.attempt_and_classify(request.clone()).await {
            // A timeout can use up the whole retry period, after which `object_store` would not retry.
            Err(error) if error.kind() == HttpErrorKind::Timeout => {
                tracing::info!(%error, "retrying an object store request after a timeout");
                self.attempt_and_classify(request).await
            }
            result => result,
        }
    }
}

/// Request body that pauses between buffers while appends have priority.
struct ThrottledBody {
    body: HttpRequestBody,
    throttle: Arc<IoThrottle>,
    delay: Option<Pin<Box<Sleep>>>,
    progress: Arc<Mutex<Instant>>,
}

impl Body for ThrottledBody {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        if let Some(delay) = &mut self.delay {
            ready!(delay.as_mut().poll(cx));
        }
        self.delay = self.throttle.is_throttling().then(|| Box::pin(sleep(THROTTLE_DELAY)));
        *self.progress.lock() = Instant::now();
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Converts a client error. Its kind determines whether `object_store` retries.
fn error(error: reqwest::Error) -> HttpError {
    let kind = match &error {
        error if error.is_builder() || error.is_redirect() => HttpErrorKind::Unknown,
        error if error.is_connect() => HttpErrorKind::Connect,
        error if error.is_timeout() => HttpErrorKind::Timeout,
        // Retried for any method, which is safe because object names are never reused.
        _ => HttpErrorKind::Request,
    };
    let error = error.without_url();
    // Add the root cause, because reqwest's own message is the same for all failures.
    match iter::successors(error.source(), |cause| (*cause).source()).last() {
        Some(cause) => HttpError::new(kind, io::Error::other(format!("{error}: {cause}"))),
        None => HttpError::new(kind, error),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    fn request(listener: &TcpListener) -> HttpRequest {
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
        request
    }

    #[tokio::test]
    async fn timed_out_request_is_retried() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let request = request(&listener);
        let server = std::thread::spawn(move || {
            let _silent = listener.accept().unwrap();
            let (mut second, _) = listener.accept().unwrap();
            BufReader::new(&second).lines().find(|line| line.as_ref().unwrap().is_empty());
            second.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").unwrap();
        });
        let transport = HttpTransport::new(HttpOptions::default(), Arc::default()).unwrap();
        let transport = HttpTransport { idle_timeout: Duration::from_secs(2), ..transport };
        assert_eq!(transport.call(request).await.unwrap().status(), 200);
        server.join().unwrap();
    }

    #[tokio::test]
    async fn unreachable_server_is_not_retried_after_the_retry_period() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let request = request(&listener);
        let server = std::thread::spawn(move || listener.incoming().take(2).for_each(drop));
        let transport = HttpTransport::new(HttpOptions::default(), Arc::default()).unwrap();
        assert_eq!(transport.call(request.clone()).await.unwrap_err().kind(), HttpErrorKind::Request);
        *transport.unreachable_since.lock() = Some(Instant::now() - RETRY_PERIOD);
        assert_eq!(transport.call(request).await.unwrap_err().kind(), HttpErrorKind::Unknown);
        server.join().unwrap();
    }
}
