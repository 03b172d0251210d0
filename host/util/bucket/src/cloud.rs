//! Cloud backend for S3, GCS and Azure, based on `object_store`.
//!
//! Requests run on two dedicated threads, so the blocking methods can be called from any thread.
//! `object_store` cannot list incomplete multipart uploads; see `incomplete_uploads`.

mod bucket;
#[cfg(test)]
mod credential_tests;
mod incomplete_uploads;
mod options;
mod requests;

use std::future::Future;
use std::io::{self, Write};
use std::iter;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use futures_util::stream::BoxStream;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::signer::Signer;
use object_store::{MultipartId, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutPayload, RetryConfig};
use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::backend::{ObjectUpload, OffloadBackend, UploadIdCallback};
use crate::address::{AddressKind, OffloadAddress};
use crate::error::{ObjectStoreError, VisitError};
use crate::io_throttle::IoThrottle;
pub(super) use bucket::CloudBucket;
use options::HttpOptions;
use requests::{HttpTransport, retry_config};

/// Number of threads for object store requests.
const THREADS: usize = 2;

/// Number of names listed per page.
const LIST_PAGE_SIZE: usize = 1000;

/// Size of each buffer that is passed to the kernel for sending.
const SEND_BUFFER_BYTES: usize = 16 << 10;

/// Minimum part size of a multipart upload. The providers allow 10,000 parts of at least 5 MiB.
const MIN_PART_BYTES: u64 = 8 << 20;
const MAX_PARTS: u64 = 9_000;

/// Maximum number of parts in flight, in addition to the one being filled.
const MAX_PARTS_IN_FLIGHT: usize = 3;

/// A provider's client. It also signs the requests that `object_store` cannot make.
trait Provider: ObjectStore + MultipartStore + Signer {}

impl<T: ObjectStore + MultipartStore + Signer> Provider for T {}

pub(super) struct CloudBackend {
    store: Arc<dyn Provider>,
    /// Whether the provider retains incomplete multipart uploads until they are aborted.
    retains_incomplete_uploads: bool,
    requests: HttpTransport,
    prefix: Path,
    /// `Some` until the backend is dropped.
    runtime: Option<Runtime>,
}

impl CloudBackend {
    pub(super) fn open(
        address: &OffloadAddress,
        store_dir: &str,
        variables: &[(String, String)],
        traffic: &Arc<IoThrottle>,
    ) -> Result<Self, String> {
        let mut cloud = Self::open_prefix(address, variables, traffic, &retry_config())?;
        cloud.prefix = cloud.path(store_dir);
        Ok(cloud)
    }

    fn open_prefix(
        address: &OffloadAddress,
        variables: &[(String, String)],
        traffic: &Arc<IoThrottle>,
        retry: &RetryConfig,
    ) -> Result<Self, String> {
        let unsigned = [("aws_unsigned_payload".to_owned(), "true")];
        let settings = variables
            .iter()
            .filter(|(name, _)| address.role(name).is_some())
            .map(|(name, value)| (name.to_ascii_lowercase(), value.as_str()));
        let settings: Vec<(String, &str)> = unsigned.into_iter().chain(settings).collect();
        let options = HttpOptions::from_variables(address, variables)?;
        let requests = HttpTransport::new(options, Arc::clone(traffic)).map_err(|error| error.to_string())?;
        /// The three builder types need the same calls but share no trait.
        macro_rules! build {
            ($builder:ty) => {{
                let mut builder = <$builder>::new().with_url(address.to_string());
                for (name, value) in &settings {
                    // Ignore variables that `object_store` does not know.
                    if let Ok(key) = name.parse() {
                        builder = builder.with_config(key, *value);
                    }
                }
                let built = builder.with_retry(retry.clone()).with_http_connector(requests.clone()).build();
                built.map(|store| Arc::new(store) as Arc<dyn Provider>)
            }};
        }
        let (built, prefix) = match &address.kind {
            AddressKind::S3 { prefix } => (build!(AmazonS3Builder), prefix),
            AddressKind::Google { prefix } => (build!(GoogleCloudStorageBuilder), prefix),
            AddressKind::Azure { prefix } => (build!(MicrosoftAzureBuilder), prefix),
            AddressKind::Directory(path) => {
                return Err(format!("{} is a directory, not a cloud address", path.display()));
            }
        };
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(THREADS)
            .thread_name("weir-objects")
            .enable_all()
            .build();
        Ok(Self {
            store: built.map_err(|error| sanitize_error(&error).to_string())?,
            // Azure discards incomplete uploads after a week.
            retains_incomplete_uploads: !matches!(address.kind, AddressKind::Azure { .. }),
            requests,
            prefix: Path::parse(prefix).map_err(|error| error.to_string())?,
            runtime: Some(runtime.map_err(|error| error.to_string())?),
        })
    }

    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("the runtime exists until the backend is dropped")
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.clone().join(name)
    }

    /// Runs `work` on this backend's threads and blocks until it completes.
    fn wait<T: Send + 'static>(
        &self,
        work: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Result<T, ObjectStoreError> {
        self.run(work)?.map_err(|error| sanitize_error(&error))
    }

    /// Like [`wait`](Self::wait), for a request about an object or upload that may not exist.
    fn wait_for_object<T: Send + 'static>(
        &self,
        work: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Result<T, ObjectStoreError> {
        self.run(work)?.map_err(|error| match &error {
            object_store::Error::NotFound { path, .. } if !is_missing_bucket(&error.to_string()) => {
                ObjectStoreError::Missing(path.clone())
            }
            _ => sanitize_error(&error),
        })
    }

    fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, ObjectStoreError> {
        let (sender, receiver) = crossbeam_channel::bounded(1);
        // The receiver stays alive because the caller blocks on it below.
        self.runtime().spawn(async move { drop(sender.send(work.await)) });
        receiver.recv().map_err(|_panicked| ObjectStoreError::Failed("the request was aborted".to_owned()))
    }
}

impl Drop for CloudBackend {
    fn drop(&mut self) {
        // The backend may be dropped in an async context, where blocking is not allowed.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl OffloadBackend for CloudBackend {
    fn length(&self, name: &str) -> Result<u64, ObjectStoreError> {
        let (store, path) = (Arc::clone(&self.store), self.path(name));
        let length = self.wait_for_object(async move { store.head(&path).await.map(|found| found.size) });
        if matches!(length, Err(ObjectStoreError::Missing(_))) {
            // A response to HEAD has no body that would show whether the object or the bucket is missing.
            self.read(name, 0..1)?;
        }
        length
    }

    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, ObjectStoreError> {
        let (store, path) = (Arc::clone(&self.store), self.path(name));
        self.wait_for_object(async move { store.get_range(&path, range).await })
    }

    fn delete(&self, name: &str) -> Result<(), ObjectStoreError> {
        let (store, path) = (Arc::clone(&self.store), self.path(name));
        self.wait(async move { if_found(store.delete(&path).await).map(drop) })
    }

    fn list(&self, visit: &mut dyn FnMut(&str) -> Result<bool, VisitError>) -> Result<(), VisitError> {
        let mut listed = self.store.list(Some(&self.prefix));
        loop {
            let (page, rest) = self.wait(next_page(listed))?;
            listed = rest;
            for found in &page {
                if !visit(found.location.filename().unwrap_or_default())? {
                    return Ok(());
                }
            }
            if page.len() < LIST_PAGE_SIZE {
                return Ok(());
            }
        }
    }

    fn begin_upload<'a>(
        &'a self,
        name: &str,
        bytes: u64,
        on_upload_id: UploadIdCallback<'a>,
    ) -> Result<Box<dyn ObjectUpload + 'a>, ObjectStoreError> {
        let part_bytes = usize::try_from(MIN_PART_BYTES.max(bytes.div_ceil(MAX_PARTS))).unwrap_or(usize::MAX);
        let path = self.path(name);
        Ok(Box::new(Upload { cloud: self, path, on_upload_id, part_bytes, part: Vec::new(), parts: None }))
    }

    fn abort_upload(&self, name: &str, upload: &str) -> Result<(), ObjectStoreError> {
        let (store, path, upload) = (Arc::clone(&self.store), self.path(name), upload.to_owned());
        // A missing upload has already been completed or aborted.
        self.wait(async move { if_found(store.abort_multipart(&path, &upload).await).map(drop) })
    }

    fn list_incomplete_uploads(
        &self,
        visit: &mut dyn FnMut(&str, &str) -> Result<(), VisitError>,
    ) -> Result<(), VisitError> {
        if self.retains_incomplete_uploads { incomplete_uploads::list(self, visit) } else { Ok(()) }
    }
}

/// Writer for one object. It holds up to four parts in memory. An object that fits in one part is sent in a
/// single request.
struct Upload<'a> {
    cloud: &'a CloudBackend,
    path: Path,
    on_upload_id: UploadIdCallback<'a>,
    part_bytes: usize,
    part: Vec<u8>,
    /// Set once the object needs more than one part.
    parts: Option<MultipartUpload>,
}

struct MultipartUpload {
    upload: MultipartId,
    in_flight: JoinSet<object_store::Result<(usize, PartId)>>,
    sent: usize,
    completed: Vec<(usize, PartId)>,
}

impl MultipartUpload {
    /// Waits until at most `in_flight` parts are in flight.
    async fn wait_for_parts(&mut self, in_flight: usize) -> object_store::Result<()> {
        while self.in_flight.len() > in_flight
            && let Some(sent) = self.in_flight.join_next().await
        {
            self.completed.push(sent??);
        }
        Ok(())
    }
}

impl Upload<'_> {
    fn begin_parts(&mut self) -> Result<MultipartUpload, ObjectStoreError> {
        if let Some(parts) = self.parts.take() {
            return Ok(parts);
        }
        let (store, path) = (Arc::clone(&self.cloud.store), self.path.clone());
        let upload = self.cloud.wait(async move { store.create_multipart(&path).await })?;
        (self.on_upload_id)(&upload).map_err(|error| ObjectStoreError::Failed(error.to_string()))?;
        Ok(MultipartUpload { upload, in_flight: JoinSet::new(), sent: 0, completed: Vec::new() })
    }

    fn send_part(&mut self) -> Result<(), ObjectStoreError> {
        let mut parts = self.begin_parts()?;
        let part = Bytes::from(std::mem::take(&mut self.part));
        let (store, path) = (Arc::clone(&self.cloud.store), self.path.clone());
        let parts = self.cloud.wait(async move {
            parts.wait_for_parts(MAX_PARTS_IN_FLIGHT - 1).await?;
            let (number, upload) = (parts.sent, parts.upload.clone());
            parts.sent += 1;
            parts.in_flight.spawn(async move {
                store.put_part(&path, &upload, number, split_payload(part)).await.map(|part| (number, part))
            });
            Ok(parts)
        })?;
        self.parts = Some(parts);
        Ok(())
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let accepted = &bytes[..bytes.len().min(self.part_bytes - self.part.len())];
        // Reserve the whole part at once, because growing the buffer would copy megabytes.
        self.part.reserve_exact(self.part_bytes - self.part.len());
        self.part.extend_from_slice(accepted);
        if self.part.len() == self.part_bytes {
            self.send_part().map_err(io::Error::other)?;
        }
        Ok(accepted.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl ObjectUpload for Upload<'_> {
    fn finish(mut self: Box<Self>) -> Result<(), ObjectStoreError> {
        if self.parts.is_some() && !self.part.is_empty() {
            self.send_part()?;
        }
        let (store, path) = (Arc::clone(&self.cloud.store), self.path.clone());
        let Some(mut parts) = self.parts.take() else {
            let all = Bytes::from(std::mem::take(&mut self.part));
            return self.cloud.wait(async move { store.put(&path, split_payload(all)).await.map(drop) });
        };
        self.cloud.wait(async move {
            parts.wait_for_parts(0).await?;
            parts.completed.sort_unstable_by_key(|(number, _)| *number);
            let completed = parts.completed.into_iter().map(|(_, part)| part).collect();
            store.complete_multipart(&path, &parts.upload, completed).await.map(drop)
        })
    }
}

type ObjectStream = BoxStream<'static, object_store::Result<ObjectMeta>>;

/// Reads up to [`LIST_PAGE_SIZE`] objects, and returns them with the rest of the listing.
async fn next_page(mut objects: ObjectStream) -> object_store::Result<(Vec<ObjectMeta>, ObjectStream)> {
    let mut page = Vec::new();
    while page.len() < LIST_PAGE_SIZE
        && let Some(object) = objects.try_next().await?
    {
        page.push(object);
    }
    Ok((page, objects))
}

fn if_found<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Err(error @ object_store::Error::NotFound { .. }) if !is_missing_bucket(&error.to_string()) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// Splits a payload into small buffers. Given megabytes at once, the kernel copies them all before it
/// reschedules, which would delay an append by milliseconds.
fn split_payload(mut bytes: Bytes) -> PutPayload {
    iter::from_fn(|| (!bytes.is_empty()).then(|| bytes.split_to(bytes.len().min(SEND_BUFFER_BYTES))))
        .collect()
}

/// Converts a provider error to a short message. It omits the request details that servers echo, which
/// include keys and signatures.
fn sanitize_error(error: &object_store::Error) -> ObjectStoreError {
    /// Limit for each part of the message. A response can be a large HTML page.
    const MAX_MESSAGE_BYTES: usize = 400;
    let message = error.to_string();
    let (head, body) = message.split_at(message.find(['<', '\n']).unwrap_or(message.len()));
    let details: Vec<String> =
        ["Code", "Message"].into_iter().filter_map(|name| element_text(body, name)).collect();
    let [head, details] = [head, &details.join(": ")]
        .map(|text| text[..text.floor_char_boundary(MAX_MESSAGE_BYTES)].to_owned());
    let cause = if is_missing_bucket(body) { "the bucket or container does not exist: " } else { "" };
    ObjectStoreError::Failed(format!("{cause}{head}{details}").trim_end_matches([' ', ':']).to_owned())
}

/// S3 and GCS respond with the first code, Azure with the second. The status is 404, as for a missing object.
fn is_missing_bucket(response: &str) -> bool {
    matches!(element_text(response, "Code").as_deref(), Some("NoSuchBucket" | "ContainerNotFound"))
}

/// Returns the text of the first XML element with this name in the message of an error.
///
/// The message is no document: `object_store` puts the response, which can be HTML, after words of its own.
fn element_text(message: &str, name: &str) -> Option<String> {
    let mut reader = Reader::from_str(message);
    reader.config_mut().allow_dangling_amp = true;
    loop {
        match reader.read_event().ok()? {
            Event::Start(element) if element.local_name().as_ref() == name => {
                let escaped = reader.read_text(element.name()).ok()?.into_inner();
                return Some(unescape(&escaped).ok()?.into_owned());
            }
            Event::Eof => return None,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_omit_echoed_request_details() {
        let details = "Server returned non-2xx status code: 403 Forbidden: <?xml version=\"1.0\"?>\n<Error>\
                    <Code>SignatureDoesNotMatch</Code><Message>No.</Message><AWSAccessKeyId>AKIA</AWSAccessKeyId></Error>";
        let error = object_store::Error::Generic { store: "S3", source: details.into() };
        let expected = "Generic S3 error: Server returned non-2xx status code: 403 Forbidden: SignatureDoesNotMatch: No.";
        assert_eq!(sanitize_error(&error).to_string(), expected);
    }

    #[test]
    fn element_is_found_after_the_words_of_an_error() {
        for (message, expected) in [
            (
                "GET https://a/b?c=1&d=2 failed: \u{feff}<?xml version=\"1.0\"?><Error><Code>A</Code></Error>",
                Some("A"),
            ),
            ("failed: <ErrorResponse><Error><Code>A &amp; B</Code></Error></ErrorResponse>", Some("A & B")),
            ("failed: <html><body><hr>Bad Gateway</body></html>", None),
            ("failed: <Error><Code>A", None),
            ("timed out", None),
        ] {
            assert_eq!(element_text(message, "Code").as_deref(), expected, "{message}");
        }
    }
}
