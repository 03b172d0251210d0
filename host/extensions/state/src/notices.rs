//! What needs attention on each instance, so that any instance can answer for all. All functions block.
//!
//! An instance has an object only while it has something to report. It is apart from the
//! instance's report, which every change reads many times.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use serde_json::{Value, json};
use weir_bucket::Bucket;
use weir_tasks::{Problem, contain};

use crate::contents::is_within;
use crate::error::StateError;
use crate::instances::REPORT_INTERVAL;
use crate::peers::LIVE_PERIOD;

pub(crate) const FOLDER: &str = "notices";

/// Interval at which an instance looks for new notices, and the time for which it reuses those of the others.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum size of one instance's notices. A warning replaces further ones.
const MAX_NOTICE_BYTES: usize = 4 << 20;

/// Returns this instance's notices, the most important first.
pub(crate) type NoticeSource = Box<dyn Fn() -> Vec<Value> + Send + Sync>;

/// The notices of some instances, by their names.
pub type NoticesByInstance = Arc<[(String, Vec<Value>)]>;

pub(crate) struct Notices {
    bucket: Arc<Bucket>,
    instance: Mutex<String>,
    pub(crate) source: OnceLock<NoticeSource>,
    /// Held while the object is written, so that it cannot reappear after a shutdown.
    written: Mutex<Written>,
    others: Mutex<Option<(NoticesByInstance, Instant)>>,
    unpublished: Problem,
}

#[derive(Default)]
struct Written {
    /// The number of notices and the time. `None` at first, when an earlier process may have left some.
    last: Option<(usize, Instant)>,
    checked: Option<Instant>,
    has_left: bool,
}

impl Notices {
    pub(crate) fn new(bucket: Arc<Bucket>, instance: &str) -> Self {
        Self {
            bucket,
            instance: Mutex::new(instance.to_owned()),
            source: OnceLock::new(),
            written: Mutex::default(),
            others: Mutex::default(),
            unpublished: Problem::default(),
        }
    }

    fn object(&self) -> String {
        format!("{FOLDER}/{}.json", self.instance.lock())
    }

    /// Publishes under another name from now on.
    pub(crate) fn rename(&self, instance: &str) {
        let mut written = self.written.lock();
        instance.clone_into(&mut self.instance.lock());
        written.last = None;
    }

    /// Stores this instance's notices if their number has changed, or they are due to be renewed. Their texts have
    /// counts, which change with every message.
    pub(crate) fn publish(&self) {
        let mut written = self.written.lock();
        let is_due = !written.has_left && written.checked.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL);
        let Some(source) = self.source.get().filter(|_| is_due) else { return };
        let notices = contain("the search for what needs attention", source).unwrap_or_else(|panic| {
            vec![self.warning(&format!("what needs attention on it is unknown: {panic}"))]
        });
        written.checked = Some(Instant::now());
        let is_fresh = |(count, at): (usize, Instant)| {
            count == notices.len() && (count == 0 || at.elapsed() < REPORT_INTERVAL)
        };
        if !written.last.is_some_and(is_fresh) {
            // A failure is not repeated before the next renewal.
            written.last = Some((notices.len(), Instant::now()));
            self.unpublished.set(self.write(&notices).err().map(|error| {
                format!("the other instances do not show what needs attention on this one: {error}")
            }));
        }
    }

    fn warning(&self, reason: &str) -> Value {
        json!({ "kind": "warning", "instance": *self.instance.lock(), "reason": reason })
    }

    fn write(&self, notices: &[Value]) -> Result<(), StateError> {
        let object = self.object();
        if notices.is_empty() {
            return self.bucket.delete(&object).map_err(StateError::store("delete", &object));
        }
        let omission = self
            .warning("it has more to report than fits into the shared state; ask it directly, with --url")
            .to_string();
        let mut size = omission.len() + 2;
        let texts = notices.iter().map(Value::to_string).take_while(|text| {
            size += text.len() + 1;
            size <= MAX_NOTICE_BYTES
        });
        let mut texts = Vec::from_iter(texts);
        if texts.len() < notices.len() {
            texts.push(omission);
        }
        let json = format!("[{}]", texts.join(","));
        self.bucket.put(&object, json.as_bytes()).map_err(StateError::store("write", &object))
    }

    /// Withdraws this instance's notices permanently.
    pub(crate) fn leave(&self) -> Result<(), StateError> {
        let mut written = self.written.lock();
        written.has_left = true;
        if written.last.is_some_and(|(count, _)| count > 0) { self.write(&[]) } else { Ok(()) }
    }

    /// Returns the notices of the other live instances.
    pub(crate) fn others(&self) -> Result<NoticesByInstance, StateError> {
        if let Some((known, _)) = self.others.lock().as_ref().filter(|(_, at)| at.elapsed() < CHECK_INTERVAL)
        {
            return Ok(Arc::clone(known));
        }
        let (mut all, now) = (Vec::new(), SystemTime::now());
        for listed in self.bucket.list(FOLDER).map_err(StateError::store("list", FOLDER))? {
            let object = format!("{FOLDER}/{}", listed.name);
            let is_current = object != self.object() && is_within(LIVE_PERIOD, listed.modified, now);
            let Some(instance) = listed.name.strip_suffix(".json").filter(|_| is_current) else { continue };
            let json = self
                .bucket
                .read(&object, MAX_NOTICE_BYTES as u64)
                .map_err(StateError::store("read", &object))?;
            all.extend(
                json.and_then(|json| serde_json::from_slice(&json).ok()).map(|it| (instance.to_owned(), it)),
            );
        }
        let all = NoticesByInstance::from(all);
        *self.others.lock() = Some((Arc::clone(&all), Instant::now()));
        Ok(all)
    }
}
