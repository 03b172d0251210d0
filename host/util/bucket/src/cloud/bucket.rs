//! The cloud side of [`Bucket`](crate::Bucket). Someone waits for each request, so it gives up early.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt as _, PutMode, RetryConfig};

use super::{CloudBackend, LIST_PAGE_SIZE, if_found, next_page, retry_config, sanitize_error, split_payload};
use crate::address::OffloadAddress;
use crate::bucket::{ListedObject, MAX_LISTED};

/// Time allowed for a request, in addition to the time for its size.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Slowest transfer rate that does not time out.
const MIN_BYTES_PER_SECOND: u64 = 256 << 10;

const MAX_RETRIES: usize = 2;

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
                _ => if_found(store.get_range(&path, 0..limit).await),
            }
        })
    }

    pub(crate) fn write(&self, name: &str, bytes: &[u8], may_replace: bool) -> io::Result<bool> {
        let (store, path) = (Arc::clone(&self.0.store), self.path(name));
        let payload = split_payload(Bytes::copy_from_slice(bytes));
        let mode = if may_replace { PutMode::Overwrite } else { PutMode::Create };
        self.request(bytes.len() as u64, async move {
            match store.put_opts(&path, payload, mode.into()).await {
                Err(Error::AlreadyExists { .. }) if !may_replace => Ok(false),
                written => written.map(|_| true),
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
