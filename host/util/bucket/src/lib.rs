//! Object stores: a directory, S3, Google Cloud Storage or Azure Blob Storage. All methods block.
//!
//! | Module | Contents |
//! | --- | --- |
//! | `bucket` | A [`Bucket`] of whole objects that several processes share |
//! | `backend` | The [`OffloadBackend`] interface for large objects, with ranged reads and uploads in parts |
//! | `filesystem`, `cloud` | The backends |
//! | `address`, `variables` | Addresses, and credentials and options from the environment and a file |
//! | `io_throttle` | Throttling of background work, which gives appends priority |

mod address;
mod backend;
mod bucket;
mod cloud;
mod error;
mod filesystem;
mod io_throttle;
mod read_at;
mod variables;

use std::sync::Arc;

use address::{AddressKind, store_dir_name};
pub use address::{OffloadAddress, location_name};
pub use backend::{ObjectUpload, OffloadBackend, UploadIdCallback};
pub use bucket::{Bucket, CLOUD_REQUESTS, ListedObject};
use cloud::CloudBackend;
pub use error::{AddressError, ObjectStoreError, VisitError};
use filesystem::FileSystemBackend;
pub use io_throttle::{IoThrottle, Pacer};
pub use read_at::read_at;

/// Opens the object store at `address` for the store with ID `store_id`. `variables` hold its credentials and options.
/// Writes are paced by `throttle`.
///
/// # Errors
/// Fails if a directory cannot be created, or the variables are invalid.
pub fn open(
    address: &OffloadAddress,
    store_id: u64,
    variables: &[(String, String)],
    throttle: &Arc<IoThrottle>,
) -> Result<Arc<dyn OffloadBackend>, AddressError> {
    let dir = store_dir_name(store_id);
    let backend = match &address.kind {
        AddressKind::Directory(path) => FileSystemBackend::open(path.join(dir), Arc::clone(throttle))
            .map(|dir| Arc::new(dir) as _)
            .map_err(|error| format!("cannot create the directory: {error}")),
        _ => CloudBackend::open(address, &dir, variables, throttle).map(|cloud| Arc::new(cloud) as _),
    };
    backend.map_err(|reason| AddressError { to: address.to_string(), reason })
}
