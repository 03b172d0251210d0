//! Message query by key or by producer-assigned ID (request 12), as used by RocketMQ's admin tools and
//! consoles.
//!
//! There is no key index. Queues are scanned backwards from their ends for a bounded time, which covers a few
//! million messages. At a hundred times the message rate, a query therefore reaches back a hundredth as far,
//! unless the request specifies a time range.
//!
//! Source: RocketMQ `QueryMessageProcessor`, `MQAdminImpl.queryMessage`.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use tokio::sync::SemaphorePermit;
use tracing::warn;
use weir_broker::BrokerError;
use weir_broker::queues::{Queue, QueueEntry, QueueTopic};
use weir_store::Search;
use weir_wire::rocketmq::header::{Header, QueryMessage, QueryResult};
use weir_wire::rocketmq::{Frame, Message, properties};

use super::Service;
use super::errors::{ErrorKind, RequestError};
use super::peer::{Peer, Response};
use super::storage::{append_message, blocking};

/// Maximum number of concurrent queries. Each occupies a thread.
pub(super) const MAX_CONCURRENT_QUERIES: usize = 2;

/// Maximum time that a query waits for a permit.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum scan time of a query. Clients time out after 18 seconds.
const MAX_SCAN_TIME: Duration = Duration::from_secs(10);

/// Maximum number of messages in a result. RocketMQ: `defaultQueryMaxNum`, 32, and `maxMsgsNumBatch`, 64.
const MAX_RESULTS: usize = 64;

/// Maximum number of messages in the result of a query by producer-assigned ID. RocketMQ:
/// `defaultQueryMaxNum`.
const MAX_UNIQUE_KEY_RESULTS: usize = 32;

/// Maximum size of a result in bytes, except for its first message.
const MAX_BYTES: usize = 4 * 1024 * 1024;

/// Number of messages that are scanned per queue in each backward step.
const STEP_MESSAGES: u64 = 4_096;

/// Number of bytes that are scanned between two checks of the time limit.
const STEP_BYTES: usize = 16 * 1024 * 1024;

struct MessageQuery {
    key: String,
    /// The properties that are compared with the key.
    properties: &'static [&'static str],
    times: Range<i64>,
    max_results: usize,
}

struct Hit {
    store_time: i64,
    queue: usize,
    offset: u64,
}

/// The matching messages, and whether the scan covered the whole range.
struct QueryMatches {
    messages: Vec<u8>,
    is_complete: bool,
}

impl MessageQuery {
    /// Returns the store time of a message if it matches the query.
    fn match_time(&self, stored: &[u8]) -> Option<i64> {
        let message = Message::decode(&mut &*stored).ok()?;
        let has_key = |name: &&str| match properties::get(message.properties, name) {
            Some(keys) if *name == properties::KEYS => keys.split(' ').any(|key| key == self.key),
            value => value == Some(&self.key),
        };
        let matches = self.times.contains(&message.store_timestamp) && self.properties.iter().any(has_key);
        matches.then_some(message.store_timestamp)
    }

    /// Returns the offsets of a queue that correspond to the query's time range.
    fn range_in(&self, queue: &Queue) -> Result<Range<u64>, BrokerError> {
        let stored = |time: i64| {
            queue.find(move |stored| Message::store_timestamp_of(stored).is_some_and(|stored| stored < time))
        };
        let Range { start, end } = self.times;
        let from = if start <= 0 { queue.begin() } else { stored(start)? };
        Ok(from..if end == i64::MAX { queue.end() } else { stored(end)? })
    }
}

/// Scans the queues in lockstep, newest messages first. Blocks on the disk.
fn scan_queues(queues: &[Arc<Queue>], query: &MessageQuery) -> Result<QueryMatches, BrokerError> {
    let started = Instant::now();
    let is_timed_out = || started.elapsed() >= MAX_SCAN_TIME;
    let (mut found, mut messages, mut is_complete) = (BytesMut::new(), 0, true);
    let mut ranges = Vec::new();
    for queue in queues {
        if is_timed_out() {
            return Ok(QueryMatches { messages: Vec::new(), is_complete: false });
        }
        ranges.push(query.range_in(queue)?);
    }
    while ranges.iter().any(|range| !range.is_empty()) {
        let mut hits = Vec::new();
        for (number, range) in ranges.iter_mut().enumerate() {
            let queue = &queues[number];
            // Skip messages that have been deleted in the meantime.
            range.start = range.start.max(queue.begin());
            let from = range.end.saturating_sub(STEP_MESSAGES).max(range.start);
            let (mut position, mut queue_hits) = (from, Vec::new());
            while position < range.end && !is_timed_out() {
                match scan_range(queue, number, position..range.end, query, &mut queue_hits) {
                    Ok(next) => position = next,
                    Err(error) => {
                        warn!(offset = position, %error, "skipping messages that cannot be read");
                        is_complete = false;
                        break;
                    }
                }
            }
            range.end = from;
            hits.extend(queue_hits.drain(queue_hits.len().saturating_sub(query.max_results)..));
        }
        hits.sort_by_key(|hit| Reverse(hit.store_time));
        for Hit { queue, offset, .. } in hits {
            let queue = &queues[queue];
            // If earlier messages were deleted during the scan, the offset refers to a different message.
            let is_match =
                |entry: &QueueEntry| entry.offset == offset && query.match_time(&entry.bytes).is_some();
            let Some(entry) = queue.read(offset, 1, 0)?.into_iter().find(is_match) else { continue };
            if messages == query.max_results || (messages > 0 && found.len() + entry.bytes.len() > MAX_BYTES)
            {
                return Ok(QueryMatches { messages: found.to_vec(), is_complete });
            }
            append_message(queue, &entry, &mut found);
            messages += 1;
        }
        if is_timed_out() {
            return Ok(QueryMatches { messages: found.to_vec(), is_complete: false });
        }
    }
    Ok(QueryMatches { messages: found.to_vec(), is_complete })
}

/// Scans part of a queue and records the hits without retaining any message. Returns the next offset to scan.
fn scan_range(
    queue: &Queue,
    number: usize,
    range: Range<u64>,
    query: &MessageQuery,
    hits: &mut Vec<Hit>,
) -> Result<u64, BrokerError> {
    let state = RefCell::new((range.start, hits));
    let visit = |stored: &[u8]| {
        let (offset, hits) = &mut *state.borrow_mut();
        let hit = |store_time| Hit { store_time, queue: number, offset: *offset };
        hits.extend(query.match_time(stored).map(hit));
        *offset += 1;
        false
    };
    let max_scanned = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
    let search = Search { max_bytes: STEP_BYTES, max_scanned, predicate: &visit, ..Search::default() };
    let (_, next) = queue.search(range.start, search)?;
    Ok(next.max(range.start + 1))
}

impl Service {
    async fn search_permit(&self) -> Result<SemaphorePermit<'_>, RequestError> {
        match tokio::time::timeout(PERMIT_TIMEOUT, self.query_permits.acquire()).await {
            Ok(Ok(permit)) => Ok(permit),
            _ => Err(RequestError::new(
                ErrorKind::Busy,
                "too many concurrent message queries; try again later",
            )),
        }
    }

    /// Returns the physical offset of the topic's newest message with this producer-assigned ID.
    pub(super) async fn find_unique_key(
        &self,
        topic: &QueueTopic,
        key: &str,
    ) -> Result<Option<i64>, RequestError> {
        let properties = &[properties::UNIQUE_KEY];
        let query = MessageQuery { key: key.to_owned(), properties, times: 0..i64::MAX, max_results: 1 };
        let queues = queues_of(topic);
        let _permit = self.search_permit().await?;
        let found = blocking(move || scan_queues(&queues, &query)).await?;
        Ok(Message::id_of(&found.messages).map(|id| id.physical_offset))
    }
}

fn queues_of(topic: &QueueTopic) -> Vec<Arc<Queue>> {
    (0..topic.len()).filter_map(|number| topic.queue(number).cloned()).collect()
}

impl Peer {
    /// Returns the messages of a topic that have the requested key or producer-assigned ID.
    pub(super) async fn query(&self, frame: &Frame) -> Result<Response, RequestError> {
        let header = QueryMessage::read(&frame.fields)?;
        let reject = |remark| Err(RequestError::invalid(remark));
        let topic = self.service.topic(&header.topic)?;
        let properties: &[&str] = match header.index_type.as_deref().unwrap_or_default() {
            // Clients send `K` by default, and RocketMQ indexes both keys and unique keys under it.
            "" | "K" => &[properties::KEYS, properties::UNIQUE_KEY],
            "U" => &[properties::UNIQUE_KEY],
            "T" => &[properties::TAGS],
            other => return reject(format!("indexType is {other}, expected K, U or T")),
        };
        if header.last_key.is_some_and(|key| !key.is_empty()) {
            return reject("lastKey is not supported; narrow the query with endTimestamp".to_owned());
        }
        let max_results = match usize::try_from(header.max_num) {
            _ if header.is_unique_key == Some(true) => MAX_UNIQUE_KEY_RESULTS,
            Ok(max_results @ 1..) => max_results.min(MAX_RESULTS),
            _ => return reject(format!("maxNum is {}, expected at least 1", header.max_num)),
        };
        let times = header.begin_timestamp..header.end_timestamp.saturating_add(1);
        let query = MessageQuery { key: header.key, properties, times, max_results };
        let permit = self.closed.run_until_cancelled(self.service.search_permit()).await;
        let _permit = permit.ok_or_else(|| RequestError::internal(&"the client disconnected"))??;
        let (queues, reservation) = (queues_of(&topic), self.reserve_read().await?);
        let found = blocking(move || scan_queues(&queues, &query)).await?;
        if found.messages.is_empty() {
            let remark = match found.is_complete {
                true => "can not find message, maybe time range not correct",
                false => {
                    "no matching message among those that could be scanned in time; specify a time range"
                }
            };
            return Err(RequestError::new(ErrorKind::NotFound, remark));
        }
        // There is no index that could lag behind.
        let result =
            QueryResult { index_last_update_timestamp: header.end_timestamp, index_last_update_phyoffset: 0 };
        Ok(Response {
            body: found.messages.into(),
            reservation: Some(reservation),
            ..Response::header(&result)
        })
    }
}
