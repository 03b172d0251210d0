//! The cloud side of [`Bucket`](crate::Bucket). Someone waits for each request, so it gives up early.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt as _, PutMode, RetryConfig};

use super::{
    CloudBackend, LIST_PAGE_SIZE, element_text, if_found, next_page, retry_config, sanitize_error,
    split_payload,
};
use crate::address::OffloadAddress;
use crate::bucket::{ListedObject, MAX_LISTED};

/// Time allowed for a request, in addition to the time for its size.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Slowest transfer rate that does not time out.
const MIN_BYTES_PER_SECOND: u64 = 256 << 10;

const MAX_RETRIES: usize = 2;

/// Delay before a conditional write is repeated that has conflicted with another.
const CONFLICT_DELAY: Duration = Duration::from_millis(100);

pub(crate) struct CloudBucket(CloudBackend);

impl CloudBucket {
    pub(crate) fn open(address: &OffloadAddress, variables: &[(String, String)]) -> Result<Self, String> {
        let retry = RetryConfig { max_retries: MAX_RETRIES, ..retry_config() };
        CloudBackend::open_prefix(address, variables, &Arc::default(), &retry).map(Self)
    }

    fn path(&self, name: &str) -> Path {
        name.split('/').fold(self.0.prefix.clone(), Path::join)
    }

    /// Runs a request that transfers up to `bytes` bytes.
    fn request<T: Send + 'static>(
        &self,
        bytes: u64,
        work: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        let timeout = REQUEST_TIMEOUT + Duration::from_secs(bytes / MIN_BYTES_PER_SECOND);
        match self
            .0
            .run(async move { tokio::time::timeout(timeout, work).await })
            .map_err(io::Error::other)?
        {
            Ok(result) => result.map_err(|error| io::Error::other(sanitize_error(&error))),
            Err(_elapsed) => {
                Err(io::Error::new(io::ErrorKind::TimedOut, format!("no response within {timeout:?}")))
            }
        }
    }

    pub(crate) fn read(&self, name: &str, limit: u64) -> io::Result<Option<Bytes>> {
        let (store, path) = (Arc::clone(&self.0.store), self.path(name));
        self.request(limit, async move {
            // An empty range is invalid.
            match limit {
                0 => if_found(store.head(&path).await.map(|_| Bytes::new())),
                _ => match store.get_range(&path, 0..limit).await {
                    // A 404 without the store's error code comes from a proxy in front of it.
                    Err(error) if element_text(&error.to_string(), "Code").is_none() => Err(error),
                    result => if_found(result),
                },
            }
        })
    }

    pub(crate) fn write(&self, name: &str, bytes: &[u8], may_replace: bool) -> io::Result<bool> {
        let (store, path) = (Arc::clone(&self.0.store), self.path(name));
        let payload = split_payload(Bytes::copy_from_slice(bytes));
        let mode = if may_replace { PutMode::Overwrite } else { PutMode::Create };
        self.request(bytes.len() as u64, async move {
            let mut retries = 0;
            loop {
                let conflict = match store.put_opts(&path, payload.clone(), mode.clone().into()).await {
                    Err(Error::AlreadyExists { source, .. }) => source,
                    written => return written.map(|_| true),
                };
                // The library reports S3's 409 in this way too. That means only that another write was in progress.
                if !may_replace && if_found(store.head(&path).await)?.is_some() {
                    return Ok(false);
                }
                if retries == MAX_RETRIES {
                    return Err(Error::Generic { store: "object store", source: conflict });
                }
                retries += 1;
                tokio::time::sleep(CONFLICT_DELAY).await;
            }
        })
    }

    pub(crate) fn delete(&self, name: &str) -> io::Result<()> {
        let (store, path) = (Arc::clone(&self.0.store), self.path(name));
        self.request(0, async move { if_found(store.delete(&path).await).map(drop) })
    }

    pub(crate) fn list(&self, folder: &str) -> io::Result<Vec<ListedObject>> {
        let (mut objects, mut listed) = (self.0.store.list(Some(&self.path(folder))), Vec::new());
        // Each page has its own timeout.
        loop {
            let (page, rest) = self.request(0, next_page(objects))?;
            let is_last = page.len() < LIST_PAGE_SIZE;
            listed.extend(page.into_iter().map(|object| ListedObject {
                name: object.location.filename().unwrap_or_default().to_owned(),
                size: object.size,
                modified: object.last_modified.into(),
            }));
            if is_last || listed.len() > MAX_LISTED {
                return Ok(listed);
            }
            objects = rest;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    /// Returns a bucket whose server gives these responses in turn. The S3 server of the other tests never answers 409.
    fn scripted(responses: Vec<(u16, &'static str)>) -> CloudBucket {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for (status, body) in responses {
                let (mut stream, _) = listener.accept().unwrap();
                BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
                let headers = "etag: 1\r\nlast-modified: Wed, 30 Dec 2026 00:00:00 GMT\r\nconnection: close";
                let response = format!(
                    "HTTP/1.1 {status} -\r\n{headers}\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                );
                stream.write_all(response.as_bytes()).unwrap();
            }
        });
        let variables = [
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "key"),
            ("AWS_ENDPOINT_URL_S3", &endpoint),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        CloudBucket::open(&"s3://bucket/state".parse().unwrap(), &variables).unwrap()
    }

    #[test]
    fn a_conflict_does_not_mean_that_the_object_exists() {
        // The library repeats a write twice before it reports the conflict. The 404 answers weir's question.
        let conflict = [409, 409, 409, 404];
        for (statuses, expected) in [
            (&[412, 200][..], Some(false)),
            (&[409, 200], Some(true)),
            (&[&conflict[..], &[200]].concat(), Some(true)),
            (&conflict.repeat(3), None),
        ] {
            let bucket = scripted(statuses.iter().map(|status| (*status, "")).collect());
            assert_eq!(bucket.write("claim", b"", false).ok(), expected, "{statuses:?}");
        }
    }

    #[test]
    fn only_a_404_from_the_store_means_that_an_object_is_missing() {
        let bucket =
            scripted(vec![(404, "<Error><Code>NoSuchKey</Code></Error>"), (404, "<html>Not Found</html>")]);
        assert_eq!([(); 2].map(|()| bucket.read("claim", 1).ok()), [Some(None), None]);
    }
}
