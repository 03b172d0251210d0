//! A look at a store by a process that is not an instance of it. All functions block.

use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use weir_bucket::Bucket;
use weir_filter::Binding;
use weir_model::GatewayInstance;
use weir_types::ClassName;

use crate::error::StateError;
use crate::generations::Generations;
use crate::instances::Instances;
use crate::peers::{Peer, ensure_not_behind};

/// What a new instance would find in a store.
#[derive(Default)]
pub struct Overview {
    /// The newest generation, or 0 if the store is empty.
    pub generation: u64,
    /// The bindings of that generation.
    pub bindings: Vec<Binding>,
    /// Its chosen lister.
    pub lister: Option<ClassName>,
    /// The classes that it provides.
    pub uploads: Vec<ClassName>,
    /// The live and the unreachable instances.
    pub instances: Vec<GatewayInstance>,
}

impl Overview {
    /// Reads a store without changing it.
    ///
    /// # Errors
    /// Fails if the store does, or a new instance could not follow it.
    pub fn read(bucket: Arc<Bucket>) -> io::Result<Self> {
        let peers = Instances::new(Arc::clone(&bucket), String::new()).others(SystemTime::now())?;
        let newest = Generations::new(bucket, false).newest()?;
        ensure_not_behind(&peers, &newest)?;
        let instances = peers.iter().map(Peer::status).collect();
        Ok(Self {
            generation: newest.generation,
            bindings: newest.bindings.clone(),
            lister: newest.lister.as_ref().map(|lister| lister.class.clone()),
            uploads: newest.extensions.uploaded_classes().cloned().collect(),
            instances,
        })
    }
}

/// Creates a temporary object twice, and deletes it.
///
/// # Errors
/// Fails if the store refuses a request, or accepts the second write.
pub fn check_writes(bucket: &Bucket) -> io::Result<()> {
    let name = format!("{}/check-{:016x}", Bucket::TEMPORARY, getrandom::u64()?);
    let create = || bucket.create(&name, b"weir").map_err(StateError::store("write", &name));
    create()?;
    let was_replaced = create();
    bucket.delete(&name).map_err(StateError::store("delete", &name))?;
    if was_replaced? { Err(StateError::Unconditional.into()) } else { Ok(()) }
}
