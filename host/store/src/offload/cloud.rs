//! Objects in S3, GCS or Azure, by `object_store`.
//!
//! What is asked of it runs on two threads of its own, so it may be called from any thread, and waits there. It does not
//! list what was begun in parts; see `unfinished`.

mod unfinished;

use std::error::Error as _;
use std::fmt;
use std::future::Future;
use std::io::{self, Write};
use std::iter;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt as _;
use http_body::{Body, Frame, SizeHint};
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService,
};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::signer::Signer;
use object_store::{ClientOptions, MultipartId, ObjectStore, ObjectStoreExt as _, PutPayload, RetryConfig};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::{Sleep, sleep};

use super::place::{Address, Keeps, Kind, Note, PlaceError, Unfinished};
use crate::store::StoreError;
use crate::traffic::Traffic;

/// How long one request is tried again by itself. Whoever waits tries again later.
const RETRY_FOR: Duration = Duration::from_secs(20);
const MAX_RETRIES: usize = 4;
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// A request has so long …
const ANSWER_WITHIN: Duration = Duration::from_secs(60);
/// … and one that sends has a second more for each so many bytes: several parts share a line that may be slow.
const SLOWEST_BYTES: u64 = 32 << 10;

/// Threads that talk to the store.
const THREADS: usize = 2;

/// Names that are listed at a time.
const PAGE: usize = 1000;

/// What variables begin with that clouds' own tools read.
const CLOUDS: [&str; 3] = ["AWS_", "GOOGLE_", "AZURE_"];

/// What is given to the system at a time …
const PIECE_BYTES: usize = 16 << 10;
/// … and the time between two of them while appends come first: some 6 MB a second, and part, then.
const REST: Duration = Duration::from_millis(2);

/// The least that a part of an object has. Clouds take 10,000 parts of at least 5 MiB.
const PART_BYTES: u64 = 8 << 20;
const MAX_PARTS: u64 = 9_000;

/// Parts that are on their way at a time, beside the one that gathers.
const PARTS_ON_THEIR_WAY: usize = 3;

pub(super) struct Cloud {
    store: Arc<dyn ObjectStore>,
    /// The same, for objects that go in parts.
    parts: Arc<dyn MultipartStore>,
    /// The same, for requests that it does not make itself.
    signer: Arc<dyn Signer>,
    /// Whether what was begun in parts stays until it is given up.
    keeps_parts: bool,
    requests: Requests,
    folder: Path,
    /// There until it is dropped.
    runtime: Option<Runtime>,
}

impl Cloud {
    pub(super) fn open(
        address: &Address,
        own: &str,
        variables: &[(String, String)],
        traffic: &Arc<Traffic>,
    ) -> Result<Self, String> {
        let unsigned = [("aws_unsigned_payload".to_owned(), "true")];
        let settings = variables
            .iter()
            .filter(|(name, _)| CLOUDS.iter().any(|cloud| name.starts_with(cloud)))
            .map(|(name, value)| (name.to_ascii_lowercase(), value.as_str()));
        let settings: Vec<(String, &str)> = unsigned.into_iter().chain(settings).collect();
        let requests = Requests::new(Arc::clone(traffic)).map_err(|error| error.to_string())?;
        let retry =
            RetryConfig { max_retries: MAX_RETRIES, retry_timeout: RETRY_FOR, ..RetryConfig::default() };
        /// The same steps on three types that share no trait.
        macro_rules! build {
            ($builder:ty) => {{
                let mut builder = <$builder>::new().with_url(address.to_string());
                for (name, value) in &settings {
                    // Variables of other tools have names of their own.
                    if let Ok(key) = name.parse() {
                        builder = builder.with_config(key, *value);
                    }
                }
                let built = builder.with_retry(retry).with_http_connector(requests.clone()).build();
                built.map(|store| {
                    let store = Arc::new(store);
                    (
                        Arc::clone(&store) as Arc<dyn ObjectStore>,
                        Arc::clone(&store) as Arc<dyn MultipartStore>,
                        store as Arc<dyn Signer>,
                    )
                })
            }};
        }
        let (built, folder) = match &address.kind {
            Kind::S3 { folder } => (build!(AmazonS3Builder), folder),
            Kind::Google { folder } => (build!(GoogleCloudStorageBuilder), folder),
            Kind::Azure { folder } => (build!(MicrosoftAzureBuilder), folder),
            Kind::Folder(path) => return Err(format!("{} is a folder, and no cloud", path.display())),
        };
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(THREADS)
            .thread_name("weir-objects")
            .enable_all()
            .build();
        let (store, parts, signer) = built.map_err(|error| in_words(&error).to_string())?;
        Ok(Self {
            store,
            parts,
            signer,
            // Azure drops them after a week.
            keeps_parts: !matches!(address.kind, Kind::Azure { .. }),
            requests,
            folder: Path::parse(folder).map_err(|error| error.to_string())?.join(own),
            runtime: Some(runtime.map_err(|error| error.to_string())?),
        })
    }

    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("it is there until the place is dropped")
    }

    fn path(&self, name: &str) -> Path {
        self.folder.clone().join(name)
    }

    /// Runs something on the threads of this place, and waits for it.
    fn wait<T: Send + 'static>(
        &self,
        work: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Result<T, PlaceError> {
        let (answer, answered) = crossbeam_channel::bounded(1);
        // Who asked waits below.
        self.runtime().spawn(async move { drop(answer.send(work.await)) });
        let answer = answered.recv();
        let answer = answer.map_err(|_panicked| PlaceError::Failed("the request was given up".to_owned()))?;
        answer.map_err(|error| in_words(&error))
    }
}

impl Drop for Cloud {
    fn drop(&mut self) {
        // Whoever drops it may be where nobody may wait.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Keeps for Cloud {
    fn length(&self, name: &str) -> Result<u64, PlaceError> {
        let (store, path) = (Arc::clone(&self.store), self.path(name));
        self.wait(async move { store.head(&path).await.map(|found| found.size) })
    }

    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, PlaceError> {
        let (store, path) = (Arc::clone(&self.store), self.path(name));
        self.wait(async move { store.get_range(&path, range).await })
    }

    fn delete(&self, name: &str) -> Result<(), PlaceError> {
        let (store, path) = (Arc::clone(&self.store), self.path(name));
        match self.wait(async move { store.delete(&path).await }) {
            Err(PlaceError::Missing(_)) => Ok(()),
            other => other,
        }
    }

    fn list(&self, each: &mut dyn FnMut(&str) -> Result<bool, StoreError>) -> Result<(), StoreError> {
        let mut listed = self.store.list(Some(&self.folder));
        loop {
            let (page, rest) = self.wait(async move {
                let mut page = Vec::new();
                while page.len() < PAGE {
                    match listed.next().await {
                        Some(found) => page.push(found?.location),
                        None => break,
                    }
                }
                Ok((page, listed))
            })?;
            listed = rest;
            for found in &page {
                if !each(found.filename().unwrap_or_default())? {
                    return Ok(());
                }
            }
            if page.len() < PAGE {
                return Ok(());
            }
        }
    }

    fn begin<'a>(
        &'a self,
        name: &str,
        bytes: u64,
        note: Note<'a>,
    ) -> Result<Box<dyn Unfinished + 'a>, PlaceError> {
        let part_bytes = usize::try_from(PART_BYTES.max(bytes.div_ceil(MAX_PARTS))).unwrap_or(usize::MAX);
        let path = self.path(name);
        Ok(Box::new(Upload { cloud: self, path, note, part_bytes, part: Vec::new(), parts: None }))
    }

    fn give_up(&self, name: &str, upload: &str) -> Result<(), PlaceError> {
        let (store, path, upload) = (Arc::clone(&self.parts), self.path(name), upload.to_owned());
        match self.wait(async move { store.abort_multipart(&path, &upload).await }) {
            // It came to its end, or was given up before.
            Err(PlaceError::Missing(_)) => Ok(()),
            other => other,
        }
    }

    fn list_unfinished(
        &self,
        each: &mut dyn FnMut(&str, &str) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        if self.keeps_parts { unfinished::list(self, each) } else { Ok(()) }
    }
}

/// Takes an object's bytes. Holds four parts in memory; an object of one part is sent as a whole.
struct Upload<'a> {
    cloud: &'a Cloud,
    path: Path,
    note: Note<'a>,
    part_bytes: usize,
    part: Vec<u8>,
    /// Once there is more than one part.
    parts: Option<Parts>,
}

/// Those that were sent.
struct Parts {
    upload: MultipartId,
    under_way: JoinSet<object_store::Result<(usize, PartId)>>,
    sent: usize,
    there: Vec<(usize, PartId)>,
}

impl Parts {
    /// Waits until at most so many are on their way.
    async fn until(&mut self, under_way: usize) -> object_store::Result<()> {
        while self.under_way.len() > under_way
            && let Some(sent) = self.under_way.join_next().await
        {
            self.there.push(sent??);
        }
        Ok(())
    }
}

impl Upload<'_> {
    fn begin_parts(&mut self) -> Result<Parts, PlaceError> {
        if let Some(parts) = self.parts.take() {
            return Ok(parts);
        }
        let (store, path) = (Arc::clone(&self.cloud.parts), self.path.clone());
        let upload = self.cloud.wait(async move { store.create_multipart(&path).await })?;
        (self.note)(&upload).map_err(|error| PlaceError::Failed(error.to_string()))?;
        Ok(Parts { upload, under_way: JoinSet::new(), sent: 0, there: Vec::new() })
    }

    fn send_part(&mut self) -> Result<(), PlaceError> {
        let mut parts = self.begin_parts()?;
        let part = Bytes::from(std::mem::take(&mut self.part));
        let (store, path) = (Arc::clone(&self.cloud.parts), self.path.clone());
        let parts = self.cloud.wait(async move {
            parts.until(PARTS_ON_THEIR_WAY - 1).await?;
            let (number, upload) = (parts.sent, parts.upload.clone());
            parts.sent += 1;
            parts.under_way.spawn(async move {
                store.put_part(&path, &upload, number, in_pieces(part)).await.map(|part| (number, part))
            });
            Ok(parts)
        })?;
        self.parts = Some(parts);
        Ok(())
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = &bytes[..bytes.len().min(self.part_bytes - self.part.len())];
        // All at once: growing would copy megabytes.
        self.part.reserve_exact(self.part_bytes - self.part.len());
        self.part.extend_from_slice(taken);
        if self.part.len() == self.part_bytes {
            self.send_part().map_err(io::Error::other)?;
        }
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Unfinished for Upload<'_> {
    fn finish(mut self: Box<Self>) -> Result<(), PlaceError> {
        if self.parts.is_some() && !self.part.is_empty() {
            self.send_part()?;
        }
        let path = self.path.clone();
        let Some(mut parts) = self.parts.take() else {
            let (store, all) = (Arc::clone(&self.cloud.store), Bytes::from(std::mem::take(&mut self.part)));
            return self.cloud.wait(async move { store.put(&path, in_pieces(all)).await.map(drop) });
        };
        let store = Arc::clone(&self.cloud.parts);
        self.cloud.wait(async move {
            parts.until(0).await?;
            parts.there.sort_unstable_by_key(|(number, _)| *number);
            let there = parts.there.into_iter().map(|(_, part)| part).collect();
            store.complete_multipart(&path, &parts.upload, there).await.map(drop)
        })
    }
}

/// What is to be sent, in pieces as the system is to take them. Given megabytes at once it copies them all before it looks
/// who else wants the processor: an append would wait for milliseconds.
fn in_pieces(mut bytes: Bytes) -> PutPayload {
    iter::from_fn(|| (!bytes.is_empty()).then(|| bytes.split_to(bytes.len().min(PIECE_BYTES)))).collect()
}

/// A cloud's error, short, and without what servers repeat of a request: keys and signatures among it.
fn in_words(error: &object_store::Error) -> PlaceError {
    /// A page of HTML says no more in a megabyte.
    const MOST: usize = 400;
    if let object_store::Error::NotFound { path, .. } = error {
        return PlaceError::Missing(path.clone());
    }
    let mut text = error.to_string();
    if let Some(at) = text.find(['<', '\n']) {
        let body = text.split_off(at);
        let said: Vec<&str> = ["Code", "Message"].into_iter().filter_map(|name| part(&body, name)).collect();
        text.push_str(&said.join(": "));
    }
    text.truncate(text.floor_char_boundary(MOST));
    PlaceError::Failed(text.trim_end_matches([' ', ':']).to_owned())
}

/// What stands in the first element of this name.
fn part<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    rest.split_once(&format!("</{name}>")).map(|(part, _)| part)
}

/// Requests as the rest of weir makes them. `object_store` would bring a second HTTP client, with HTTP/2.
#[derive(Clone)]
struct Requests {
    client: reqwest::Client,
    traffic: Arc<Traffic>,
}

impl Requests {
    fn new(traffic: Arc<Traffic>) -> reqwest::Result<Self> {
        let client = reqwest::Client::builder().connect_timeout(CONNECT_WITHIN).timeout(ANSWER_WITHIN);
        Ok(Self { client: client.build()?, traffic })
    }
}

impl fmt::Debug for Requests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.client.fmt(f)
    }
}

impl HttpConnector for Requests {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

/// What is sent, piece by piece: between two of them the machine is left to appends, as long as they come first.
struct Paced {
    body: HttpRequestBody,
    traffic: Arc<Traffic>,
    rest: Option<Pin<Box<Sleep>>>,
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
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[async_trait]
impl HttpService for Requests {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let address =
            parts.uri.to_string().parse().map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        let mut request = reqwest::Request::new(parts.method, address);
        *request.headers_mut() = parts.headers;
        let sending = Duration::from_secs(body.content_length() as u64 / SLOWEST_BYTES);
        *request.timeout_mut() = Some(ANSWER_WITHIN + sending);
        let body = Paced { body, traffic: Arc::clone(&self.traffic), rest: None };
        *request.body_mut() = Some(reqwest::Body::wrap(body));
        let mut answer = self.client.execute(request).await.map_err(error)?;
        let (status, headers) = (answer.status(), answer.headers().clone());
        // What is asked for at a time fits into memory, and is wanted whole.
        let mut body = Vec::with_capacity(answer.content_length().unwrap_or(0).min(PART_BYTES) as usize);
        while let Some(chunk) = answer.chunk().await.map_err(error)? {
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
}

/// What `object_store` tries again depends on the kind.
fn error(error: reqwest::Error) -> HttpError {
    let kind = match &error {
        error if error.is_timeout() => HttpErrorKind::Timeout,
        error if error.is_connect() => HttpErrorKind::Connect,
        _ => HttpErrorKind::Interrupted,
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
    use super::*;

    #[test]
    fn what_a_server_repeats_of_a_request_is_left_out() {
        let said = "Server returned non-2xx status code: 403 Forbidden: <?xml version=\"1.0\"?>\n<Error>\
                    <Code>SignatureDoesNotMatch</Code><Message>No.</Message><AWSAccessKeyId>AKIA</AWSAccessKeyId></Error>";
        let error = object_store::Error::Generic { store: "S3", source: said.into() };
        let expected = "Generic S3 error: Server returned non-2xx status code: 403 Forbidden: SignatureDoesNotMatch: No.";
        assert_eq!(in_words(&error).to_string(), expected);
    }
}
