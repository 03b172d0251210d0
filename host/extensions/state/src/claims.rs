//! Claims: values that the first instance to write decides for all, by a conditional write.

use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;
use weir_bucket::Bucket;

use crate::facts::MAX_BYTES;
use crate::stores::{Stores, blocking, store_is_down};

fn read<T: DeserializeOwned>(bucket: &Bucket, object: &str) -> io::Result<Option<T>> {
    Ok(bucket.read(object, MAX_BYTES)?.map(|json| serde_json::from_slice(&json)).transpose()?)
}

/// With `None`, deletes the object.
pub(crate) fn write<T: Serialize>(bucket: &Bucket, object: &str, value: Option<&T>) -> io::Result<()> {
    value.map_or_else(|| bucket.delete(object), |value| bucket.put(object, &serde_json::to_vec(value)?))
}

impl Stores {
    /// Returns the value of an object. If it has none yet, it gets `proposal`, if that is given. While the store is
    /// down, the answer is the last value that this instance has had.
    ///
    /// # Errors
    /// Fails if there is no such value, or the data directory cannot be used.
    pub async fn claim<T>(&self, object: String, proposal: Option<T>) -> io::Result<Option<T>>
    where
        T: Serialize + DeserializeOwned + PartialEq + Send + 'static,
    {
        let (_permit, name) = (self.operations.acquire().await, object.clone());
        let find = move |bucket: &Bucket| match (read::<T>(bucket, &name)?, proposal) {
            (None, Some(value)) => {
                bucket.create(&name, &serde_json::to_vec(&value)?)?;
                let missing = || io::Error::other(format!("{name} is missing after it has been written"));
                read(bucket, &name)?.ok_or_else(missing).map(Some)
            }
            (known, _) => Ok(known),
        };
        let found = self.ask(find).await?;
        if self.replica.is_none() {
            return Ok(found.flatten());
        }
        blocking(&self.local, move |local| match (found, read::<T>(local, &object)) {
            (None, known) => known?.map(Some).ok_or_else(store_is_down),
            (Some(found), Ok(known)) if found == known => Ok(found),
            (Some(found), _) => write(local, &object, found.as_ref()).map(|()| found),
        })
        .await
    }
}
