//! A board: a folder in which each process posts a value for all instances. A value outlives its process, until a reader
//! finds it expired.

use std::io;
use std::time::{Duration, SystemTime};

use serde::Serialize;
use serde::de::DeserializeOwned;
use weir_bucket::Bucket;

use crate::contents::is_within;
use crate::stores::{Stores, store_is_down};

const MAX_POSTED_BYTES: u64 = 16 << 20;

impl Stores {
    /// Creates or replaces a value.
    ///
    /// # Errors
    /// Fails if the store does.
    pub async fn post(&self, folder: &str, name: &str, value: impl Serialize) -> io::Result<()> {
        let object = format!("{folder}/{name}.json");
        let json = serde_json::to_vec(&value)?;
        self.ask(move |bucket| bucket.put(&object, &json)).await?.ok_or_else(store_is_down)
    }

    /// Returns the values of a folder, and deletes those that were posted longer ago than `lifetime`.
    ///
    /// # Errors
    /// Fails if the store does, or a value is corrupt.
    pub async fn posted<T: DeserializeOwned>(
        &self,
        folder: &'static str,
        lifetime: Duration,
    ) -> io::Result<Vec<T>> {
        let read = move |bucket: &Bucket| {
            let mut all = Vec::new();
            for listed in bucket.list(folder)? {
                let object = format!("{folder}/{}", listed.name);
                if is_within(lifetime, listed.modified, SystemTime::now()) {
                    all.extend(bucket.read(&object, MAX_POSTED_BYTES)?);
                } else {
                    bucket.delete(&object)?;
                }
            }
            Ok(all)
        };
        let all = self.ask(read).await?.ok_or_else(store_is_down)?;
        all.iter().map(|json| Ok(serde_json::from_slice(json)?)).collect()
    }
}
