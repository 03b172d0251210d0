//! Creation of the first generation, which tells a new store from one that has lost its content.

use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use weir_bucket::Bucket;
use weir_model::GatewayInit;

use crate::generations::Generations;
use crate::instances::Instances;
use crate::peers::ensure_not_behind;

/// Writes an empty first generation, unless the store has one. Blocks.
///
/// # Errors
/// Fails if the store does, or if a live instance has applied a generation that the store has lost.
pub fn init(bucket: Arc<Bucket>) -> io::Result<GatewayInit> {
    let peers = Instances::new(Arc::clone(&bucket), String::new()).others(SystemTime::now())?;
    let generations = Generations::new(bucket, false);
    let newest = generations.newest()?;
    ensure_not_behind(&peers, &newest)?;
    if newest.is_uninitialised {
        let confirmed = generations.update(|contents| {
            contents.is_uninitialised = false;
            Ok(())
        })?;
        return Ok(GatewayInit { created: true, generation: confirmed.generation });
    }
    let created = newest.generation == 0 && generations.create_first()?;
    Ok(GatewayInit { created, generation: newest.generation.max(1) })
}
