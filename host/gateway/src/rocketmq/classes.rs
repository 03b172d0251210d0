//! What consumers register to be filtered by (302), with weir's own broker or through weir with another.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tracing::info;
use weir_filter::GroupFilters;
use weir_filter::groups::{GroupError, Taken, Upload};
use weir_wire::rocketmq::crc31;
use weir_wire::rocketmq::header::RegisterFilterClass;

/// How many filters are registered at one time: each takes a thread until it is compiled, and others need threads, too.
pub const MAX_AT_ONCE: usize = 32;

/// Consumers that send their filter begin to pull and send it at the same moment, and either may come first: for so long after
/// they have begun it is waited for.
const AWAITED: Duration = Duration::from_secs(10);

/// For how long the filter of a consumer may still be on its way: one of this version, as its frames say it, that began then.
pub fn awaited(version: i32, began: Instant) -> Option<Duration> {
    /// The first that never sent any: 5.1.1.
    const SENDS_NONE: i32 = 435;
    let left = AWAITED.checked_sub(began.elapsed())?;
    (version < SENDS_NONE && !left.is_zero()).then_some(left)
}

/// What a consumer sends. `member` is the number of its connection, see [`Upload::member`].
pub fn upload_of(header: RegisterFilterClass, body: Bytes, member: u64, from: SocketAddr) -> Upload {
    Upload {
        topic: header.topic,
        group: header.consumer_group,
        class: header.class_name,
        body,
        member,
        from: format!("RocketMQ client {from}"),
        before: Vec::new(),
    }
}

/// Registers what a consumer sends, which it does every thirty seconds, with the checksum that it declares. Gives back
/// whether that is in force: another member of its group may send a successor.
///
/// Blocks while a component is compiled; call it off the async threads.
///
/// # Errors
/// What was in force stays then.
pub fn register(filters: &GroupFilters, upload: &Upload, declared: i32) -> Result<bool, GroupError> {
    let taken = if declared == 0 { filters.register_if_absent(upload) } else { filters.register(upload) };
    let Taken::InForce(registered) = taken? else { return Ok(false) };
    // RocketMQ compares it with nothing but the one before. 0: its sender could not tell.
    let (declared, actual) = (declared.cast_unsigned(), crc31(&upload.body));
    if !registered.unchanged && declared != 0 && declared != actual {
        let Upload { topic, group, .. } = upload;
        info!(topic, group, declared, actual, "a filter came with a checksum that is not its own");
    }
    Ok(true)
}

/// What a consumer is told whose filter is in force, or not.
pub fn remark(is_in_force: bool) -> Option<String> {
    let superseded = "the registered filter stays active: another member of the group sends it as its successor, or classCRC is 0";
    (!is_in_force).then(|| superseded.to_owned())
}
