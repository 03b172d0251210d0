//! A look at a store by a process that is not an instance of it. All functions block.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use serde_json::Value;
use weir_bucket::Bucket;
use weir_commit::{Committer, FollowError, Generation};
use weir_filter::Binding;
use weir_model::GatewayInstance;
use weir_registry::{Patience, Rest, retry};
use weir_types::ClassName;

use crate::assessment::{Assessor, Failure, lacking_a_table};
use crate::contents::Contents;
use crate::error::StateError;
use crate::generations::Generations;
use crate::instances::Instances;
use crate::peers::{Peer, ensure_not_behind};
use crate::{artifacts, disk, tables};

/// What a new instance would find in a store.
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
    bucket: Arc<Bucket>,
    contents: Arc<Contents>,
}

impl Overview {
    /// Reads a store without changing it.
    ///
    /// # Errors
    /// Fails if the store does, or a new instance could not follow it.
    pub fn read(bucket: Arc<Bucket>) -> io::Result<Self> {
        let peers = Instances::new(Arc::clone(&bucket), String::new()).others(SystemTime::now())?;
        let newest = Generations::new(Arc::clone(&bucket), false).newest()?;
        ensure_not_behind(&peers, &newest)?;
        let instances = peers.iter().map(Peer::status).collect();
        Ok(Self {
            generation: newest.generation,
            bindings: newest.bindings.clone(),
            lister: newest.lister.as_ref().map(|lister| lister.class.clone()),
            uploads: newest.extensions.uploaded_classes().cloned().collect(),
            instances,
            bucket,
            contents: newest,
        })
    }

    /// Loads the generation into a temporary host, as the instance with this `directory` would at startup, and returns the
    /// bindings that do not work there. The directory and the store are only read.
    ///
    /// # Errors
    /// Fails if the store or the directory cannot be read, or a binding is malformed.
    pub fn rehearse(&self, host: &Committer, directory: &Path) -> io::Result<Vec<Failure>> {
        let (Self { bucket, contents, .. }, mut lacking) = (self, Vec::new());
        let extensions = host.bindings().extensions();
        extensions.share();
        let mut shared = contents.extensions.clone();
        if !disk::has_joined(directory)? {
            shared.extend(extensions.shared_extensions().missing_from(&shared));
        }
        let fetch = |sha256: &str, size| Ok(artifacts::get(bucket, sha256, size)?);
        retry(Patience::Limited, || {
            let (mut classes, _shown_by_the_bindings) =
                extensions.adopt(&shared, &fetch, weir_registry::GroupCode::Now)?;
            let fetch_table = |id: &str, size| Ok(tables::get(bucket, id, size)?);
            let unloaded = extensions.adopt_tables(&contents.tables, &fetch_table, &mut classes)?;
            lacking = unloaded.into_iter().map(|(name, _)| name).collect();
            let copy = Rest { describe: &|| Value::Null, write: &|| Ok(()), is_decided: true };
            let (bindings, lister) = (&contents.bindings, contents.lister.as_ref());
            match host.follow(Generation { classes, bindings, controls: &[], lister, copy }) {
                Ok(()) | Err(FollowError::Unsaved(_)) => Ok(Some(())),
                Err(FollowError::Outdated) => Ok(None),
                Err(FollowError::Malformed(error)) => Err(io::Error::other(error)),
            }
        })?;
        let mut failures = Assessor::default().current(host.bindings()).failures.clone();
        failures.extend(lacking_a_table(host.bindings(), &lacking).into_iter().map(|(failure, _)| failure));
        Ok(failures)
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
