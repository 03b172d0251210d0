//! Records of the URLs that have answered an instance, which tell an outage from a mistake in the configuration.

use std::io;

use weir_bucket::Bucket;
use weir_registry::digest_of;

use crate::stores::{Stores, blocking, store_is_down};

pub(crate) const FOLDER: &str = "answered-urls";

fn object(url: &str) -> String {
    format!("{FOLDER}/{}", digest_of(url.as_bytes()))
}

impl Stores {
    /// Returns whether exactly this URL is known to have answered this instance, or another one of its state.
    pub async fn has_answered(&self, url: &str) -> bool {
        let name = object(url);
        let exists = move |bucket: &Bucket| bucket.read(&name, 0).map(|found| found.is_some());
        if matches!(blocking(&self.local, exists.clone()).await, Ok(true)) {
            return true;
        }
        matches!(self.ask(exists).await, Ok(Some(true)))
    }

    /// Records that a URL has answered.
    ///
    /// # Errors
    /// Fails if the data directory or the store cannot be written.
    pub async fn set_answered(&self, url: &str) -> io::Result<()> {
        let name = object(url);
        let put = move |bucket: &Bucket| bucket.put(&name, b"");
        blocking(&self.local, put.clone()).await?;
        self.ask(put).await?.ok_or_else(store_is_down)
    }
}
