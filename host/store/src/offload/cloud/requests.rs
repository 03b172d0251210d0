//! HTTP transport for `object_store`, on the client that the rest of weir uses. Its own would bring a second one, with HTTP/2.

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

use super::PART_BYTES;
use super::options::Options;
use crate::traffic::Traffic;

/// How long a request that fails is repeated.
const RETRY_FOR: Duration = Duration::from_secs(20);
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// A request times out when it has neither sent nor received anything for this long …
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// … and in any case after that time plus a second for each this many bytes sent: several parts share a link that may be slow.
const SLOWEST_BYTES: u64 = 32 << 10;

/// The time between two pieces of a body while appends come first: some 6 MB a second, and part, then.
const REST: Duration = Duration::from_millis(2);

/// When `object_store` repeats a request. Time ends the retries, never their number.
pub(super) fn retry_config() -> RetryConfig {
    RetryConfig {
        backoff: BackoffConfig { init_backoff: FIRST_BACKOFF, max_backoff: MAX_BACKOFF, base: 3.0 },
        max_retries: (RETRY_FOR.as_millis() / FIRST_BACKOFF.as_millis()) as usize,
        retry_timeout: RETRY_FOR,
    }
}

#[derive(Clone)]
pub(super) struct Requests {
    client: reqwest::Client,
    options: Options,
    idle_timeout: Duration,
    traffic: Arc<Traffic>,
    /// The first failure since the server last responded.
    unreachable_since: Arc<Mutex<Option<Instant>>>,
}

impl Requests {
    pub(super) fn new(options: Options, traffic: Arc<Traffic>) -> reqwest::Result<Self> {
        let (client, idle_timeout) = (options.client()?, options.timeout.unwrap_or(IDLE_TIMEOUT));
        Ok(Self { client, options, idle_timeout, traffic, unreachable_since: Arc::default() })
    }

    /// A request that `object_store` does not make itself.
    pub(super) fn get(&self, url: reqwest::Url) -> reqwest::RequestBuilder {
        self.client.get(url).timeout(self.idle_timeout)
    }

    /// Makes one attempt.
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

    /// Sends a request and reads the response. Sets `progress` whenever bytes move.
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
        let sending = Duration::from_secs(body.content_length() as u64 / SLOWEST_BYTES);
        *request.timeout_mut() = Some(self.options.timeout.unwrap_or(IDLE_TIMEOUT + sending));
        let body =
            Paced { body, traffic: Arc::clone(&self.traffic), rest: None, progress: Arc::clone(progress) };
        *request.body_mut() = Some(reqwest::Body::wrap(body));
        let mut answer = self.client.execute(request).await.map_err(error)?;
        let (status, headers) = (answer.status(), answer.headers().clone());
        // What is asked for at a time fits into memory, and is wanted whole.
        let mut body = Vec::with_capacity(answer.content_length().unwrap_or(0).min(PART_BYTES) as usize);
        while let Some(chunk) = answer.chunk().await.map_err(error)? {
            *progress.lock() = Instant::now();
            for piece in chunk.chunks(self.traffic.piece_bytes()) {
                body.extend_from_slice(piece);
                if self.traffic.comes_first() {
                    std::thread::yield_now();
                }
            }
        }
        let mut response = HttpResponse::new(Bytes::from(body).into());
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }

    /// Makes one attempt, and gives its error the kind that tells `object_store` whether to repeat it.
    ///
    /// Once the server has been unreachable for a whole retry period, requests fail at once, so that reads can fall back to disk.
    async fn attempt_and_classify(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let result = self.attempt(request).await;
        let mut since = self.unreachable_since.lock();
        match result {
            Ok(response) => {
                *since = None;
                Ok(response)
            }
            Err(error) if since.get_or_insert_with(Instant::now).elapsed() > RETRY_FOR => {
                let cause = error.source().map_or_else(|| error.to_string(), ToString::to_string);
                Err(HttpError::new(HttpErrorKind::Unknown, io::Error::other(cause)))
            }
            Err(error) => Err(error),
        }
    }
}

impl fmt::Debug for Requests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Requests").finish_non_exhaustive()
    }
}

impl HttpConnector for Requests {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // The store and each source of credentials are different servers.
        let mut requests = Self { unreachable_since: Arc::default(), ..self.clone() };
        // `object_store` allows plain HTTP for the machine's own source of credentials, whatever is set.
        if self.options.https_only
            && options.get_config_value(&ClientConfigKey::AllowHttp).as_deref() == Some("true")
        {
            requests.options.https_only = false;
            let failed =
                |error| object_store::Error::Generic { store: "HTTP client", source: Box::new(error) };
            requests.client = requests.options.client().map_err(failed)?;
        }
        Ok(HttpClient::new(requests))
    }
}

#[async_trait]
impl HttpService for Requests {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        match self.attempt_and_classify(request.clone()).await {
            // A time-out may use up the whole retry period, after which `object_store` repeats nothing.
            Err(error) if error.kind() == HttpErrorKind::Timeout => {
                tracing::info!(%error, "repeating a request to the object store");
                self.attempt_and_classify(request).await
            }
            result => result,
        }
    }
}

/// What is sent, piece by piece: between two of them the machine is left to appends, as long as they come first.
struct Paced {
    body: HttpRequestBody,
    traffic: Arc<Traffic>,
    rest: Option<Pin<Box<Sleep>>>,
    progress: Arc<Mutex<Instant>>,
}

impl Body for Paced {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        if let Some(rest) = &mut self.rest {
            ready!(rest.as_mut().poll(cx));
        }
        self.rest = self.traffic.comes_first().then(|| Box::pin(sleep(REST)));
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

/// What `object_store` tries again depends on the kind.
fn error(error: reqwest::Error) -> HttpError {
    let kind = match &error {
        error if error.is_builder() || error.is_redirect() => HttpErrorKind::Unknown,
        error if error.is_connect() => HttpErrorKind::Connect,
        error if error.is_timeout() => HttpErrorKind::Timeout,
        // Repeated for any method, which is safe because an object's name is never used twice.
        _ => HttpErrorKind::Request,
    };
    let error = error.without_url();
    // Its own words are the same whatever has happened.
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
    async fn a_request_that_timed_out_is_repeated() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let request = request(&listener);
        let server = std::thread::spawn(move || {
            let _silent = listener.accept().unwrap();
            let (mut second, _) = listener.accept().unwrap();
            BufReader::new(&second).lines().find(|line| line.as_ref().unwrap().is_empty());
            second.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").unwrap();
        });
        let requests = Requests::new(Options::default(), Arc::default()).unwrap();
        let requests = Requests { idle_timeout: Duration::from_secs(2), ..requests };
        assert_eq!(requests.call(request).await.unwrap().status(), 200);
        server.join().unwrap();
    }

    #[tokio::test]
    async fn a_server_that_stays_unreachable_is_not_retried() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let request = request(&listener);
        let server = std::thread::spawn(move || listener.incoming().take(2).for_each(drop));
        let requests = Requests::new(Options::default(), Arc::default()).unwrap();
        assert_eq!(requests.call(request.clone()).await.unwrap_err().kind(), HttpErrorKind::Request);
        *requests.unreachable_since.lock() = Some(Instant::now() - RETRY_FOR);
        assert_eq!(requests.call(request).await.unwrap_err().kind(), HttpErrorKind::Unknown);
        server.join().unwrap();
    }
}
