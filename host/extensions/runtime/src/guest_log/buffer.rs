//! Guest log buffer, which rate-limits each class and retains its most recent lines.
//!
//! A follower polls for the lines after the last one it has seen. Writers never wait: a follower that falls
//! behind gets an error with the number of missed lines.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use tracing::warn;
use weir_model::{LogLine, timestamp};

use super::{LogContext, LogSource, one_line, tenant_of};

/// Maximum number of lines logged per class and second. Further lines are only counted. An extension is
/// called thousands of times per second and may log on every call.
const MAX_LINES_PER_SECOND: u32 = 100;

/// Length of a rate-limit window.
const WINDOW: Duration = Duration::from_secs(1);

/// Maximum number of retained lines per class: ten seconds at the rate limit.
const MAX_RETAINED_LINES: usize = 1000;

/// Maximum retained text per class, in bytes. A line has at most 4 KiB.
const MAX_RETAINED_BYTES: usize = 128 << 10;

/// Maximum number of classes with retained lines.
/// Beyond it, classes are dropped first from the tenant that has the most.
const MAX_CLASSES: usize = 1024;

pub(super) static LOG_BUFFER: LazyLock<LogBuffer> = LazyLock::new(LogBuffer::default);

/// A line in the buffer. Unlike a [`LogLine`], it shares its names with other lines, so that they need not
/// count towards the retention limit.
#[derive(Clone, Debug)]
pub(super) struct RetainedLine {
    number: u64,
    at: SystemTime,
    source: LogSource,
    level: &'static str,
    pub(super) about: Option<Arc<str>>,
    pub(super) text: String,
}

impl RetainedLine {
    /// Returns the size that counts towards the retention limit.
    fn bytes(&self) -> usize {
        self.text.len() + self.about.as_ref().map_or(0, |about| about.len())
    }

    fn into_model(self) -> LogLine {
        LogLine {
            number: self.number,
            at: timestamp(self.at),
            class: self.source.class.to_string(),
            version: self.source.version.to_string(),
            level: self.level.to_owned(),
            about: self.about.as_deref().map(str::to_owned),
            text: self.text,
            sha256: self.source.sha256.to_string(),
        }
    }
}

/// A follower fell behind, and lines were evicted before it read them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the reader fell behind the log; lines missed: {lines}")]
pub struct LogLagged {
    /// Number of missed lines.
    pub lines: u64,
}

/// Log counters of one class since startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogMetrics {
    /// The class.
    pub class: Arc<str>,
    /// Lines logged.
    pub logged: u64,
    /// Lines dropped by the rate limit.
    pub dropped: u64,
}

/// Returns the last `n` lines of a class, oldest first. At most a thousand are retained.
pub fn last_lines(class: &str, n: usize) -> Vec<LogLine> {
    LOG_BUFFER.last(class, n).into_iter().map(RetainedLine::into_model).collect()
}

/// Returns the lines of a class after line `number`, oldest first.
///
/// # Errors
/// Fails if some of those lines have already been evicted.
pub fn lines_after(class: &str, number: u64) -> Result<Vec<LogLine>, LogLagged> {
    Ok(LOG_BUFFER.after(class, number)?.into_iter().map(RetainedLine::into_model).collect())
}

/// Returns the log counters of all classes, in no particular order.
pub fn log_metrics() -> Vec<LogMetrics> {
    LOG_BUFFER.metrics()
}

#[derive(Default)]
pub(super) struct LogBuffer {
    /// Held for a lookup and the copy of a line, never across an extension call or an await.
    classes: Mutex<HashMap<Arc<str>, ClassLog>>,
}

/// The rate-limit state and retained lines of one class.
struct ClassLog {
    /// Start of the current window, and the lines logged and dropped in it.
    window_start: Instant,
    lines: u32,
    dropped_in_window: u64,
    /// Lines dropped since startup.
    dropped: u64,
    /// Sequence number of the last line.
    last: u64,
    retained: VecDeque<RetainedLine>,
    bytes: usize,
}

impl LogBuffer {
    /// Appends a line and returns it for logging. Returns `None` if the class has logged [`MAX_LINES_PER_SECOND`] in this second.
    pub(super) fn append(
        &self,
        source: &LogSource,
        level: u8,
        text: &str,
        now: Instant,
    ) -> Option<RetainedLine> {
        let mut classes = self.classes.lock();
        if !classes.contains_key(&source.class) {
            evict_if_full(&mut classes);
            classes.insert(source.class.clone(), ClassLog::new(now));
        }
        let log = classes.get_mut(&source.class).expect("the class was inserted above");
        log.close_window(&source.class, now);
        if log.lines >= MAX_LINES_PER_SECOND {
            log.dropped_in_window += 1;
            log.dropped += 1;
            return None;
        }
        log.lines += 1;
        Some(log.push(source.clone(), level_name(level), LogContext::current(), one_line(text)).clone())
    }

    pub(super) fn close_windows(&self, now: Instant) {
        self.classes.lock().iter_mut().for_each(|(class, log)| log.close_window(class, now));
    }

    fn last(&self, class: &str, n: usize) -> Vec<RetainedLine> {
        let classes = self.classes.lock();
        let Some(log) = classes.get(class) else { return Vec::new() };
        log.retained.iter().skip(log.retained.len().saturating_sub(n)).cloned().collect()
    }

    fn after(&self, class: &str, number: u64) -> Result<Vec<RetainedLine>, LogLagged> {
        let classes = self.classes.lock();
        let Some(log) = classes.get(class) else { return Ok(Vec::new()) };
        // A number beyond the end means that the class was evicted and recreated, so read from the start.
        let number = if number > log.last { 0 } else { number };
        let first = log.last + 1 - log.retained.len() as u64;
        match first.checked_sub(number + 1) {
            None | Some(0) => {
                Ok(log.retained.iter().skip_while(|line| line.number <= number).cloned().collect())
            }
            Some(lines) => Err(LogLagged { lines }),
        }
    }

    fn metrics(&self) -> Vec<LogMetrics> {
        let classes = self.classes.lock();
        let of = |(class, log): (&Arc<str>, &ClassLog)| LogMetrics {
            class: class.clone(),
            logged: log.last,
            dropped: log.dropped,
        };
        classes.iter().map(of).collect()
    }
}

/// Evicts the class that has been silent longest, of the owner with the most classes. A tenant that logs under
/// many names therefore evicts its own lines. Installed classes count as one owner.
fn evict_if_full(classes: &mut HashMap<Arc<str>, ClassLog>) {
    if classes.len() < MAX_CLASSES {
        return;
    }
    let mut owned: HashMap<Option<&str>, usize> = HashMap::new();
    classes.keys().for_each(|class| *owned.entry(tenant_of(class)).or_default() += 1);
    let silent =
        classes.iter().min_by_key(|(class, log)| (Reverse(owned[&tenant_of(class)]), log.window_start));
    if let Some(class) = silent.map(|(class, _)| Arc::clone(class)) {
        classes.remove(&class);
    }
}

impl ClassLog {
    fn new(now: Instant) -> Self {
        Self {
            window_start: now,
            lines: 0,
            dropped_in_window: 0,
            dropped: 0,
            last: 0,
            retained: VecDeque::new(),
            bytes: 0,
        }
    }

    /// Starts a new window if the current one has expired, and reports its dropped lines.
    fn close_window(&mut self, class: &Arc<str>, now: Instant) {
        if self.lines == 0 || now.saturating_duration_since(self.window_start) < WINDOW {
            return;
        }
        let dropped = std::mem::take(&mut self.dropped_in_window);
        (self.window_start, self.lines) = (now, 0);
        if dropped > 0 {
            let lines = if dropped == 1 { "line was" } else { "lines were" };
            let text = format!(
                "{dropped} {lines} not logged: the limit is {MAX_LINES_PER_SECOND} lines per second for \
                     each class"
            );
            warn!(%class, lines = dropped, "extension exceeded its log rate limit; lines were dropped");
            let host_source = LogSource::new(class, "-");
            self.push(host_source, "warn", None, text);
        }
    }

    fn push(
        &mut self,
        source: LogSource,
        level: &'static str,
        about: Option<Arc<str>>,
        text: String,
    ) -> &RetainedLine {
        self.last += 1;
        let line = RetainedLine { number: self.last, at: SystemTime::now(), source, level, about, text };
        self.bytes += line.bytes();
        self.retained.push_back(line);
        // A single line is smaller than the retention limit, so the new line is never evicted.
        while self.retained.len() > MAX_RETAINED_LINES || self.bytes > MAX_RETAINED_BYTES {
            self.bytes -= self.retained.pop_front().map_or(0, |evicted| evicted.bytes());
        }
        self.retained.back().expect("a line was just pushed")
    }
}

pub(super) fn level_name(level: u8) -> &'static str {
    match level {
        0 => "trace",
        1 => "debug",
        2 => "info",
        3 => "warn",
        _ => "error",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::guest_log::MAX_LINE_BYTES;

    const A: &str = "demo.A";

    fn source() -> LogSource {
        LogSource::new(A, "1.2")
    }

    #[test]
    fn rate_limit_drops_lines_and_reports_the_count() {
        let (buffer, now) = (LogBuffer::default(), Instant::now());
        let other = LogSource::new("demo.B", "1");
        let logged = (0..250).filter(|n| buffer.append(&source(), 2, &n.to_string(), now).is_some()).count();
        assert_eq!(logged, MAX_LINES_PER_SECOND as usize);
        assert!(buffer.append(&other, 2, "another one may", now).is_some());
        buffer.close_windows(now + WINDOW / 2);
        assert_eq!(buffer.last(A, 1)[0].text, "99");
        buffer.close_windows(now + WINDOW);
        buffer.close_windows(now + WINDOW * 2);
        let summary = &buffer.last(A, 1)[0];
        assert_eq!((summary.number, summary.level), (101, "warn"));
        assert!(summary.text.starts_with("150 lines were not logged"), "{summary:?}");
        let again = buffer.append(&source(), 4, "again", now + WINDOW * 2).unwrap();
        assert_eq!((again.number, again.level, &*again.source.version), (102, "error", "1.2"));
        let mut metrics = buffer.metrics();
        metrics.sort_by(|a, b| a.class.cmp(&b.class));
        let metrics: Vec<_> = metrics.iter().map(|one| (&*one.class, one.logged, one.dropped)).collect();
        assert_eq!(metrics, [(A, 102, 150), ("demo.B", 1, 0)]);
    }

    #[test]
    fn lagging_follower_gets_the_number_of_missed_lines() {
        let (buffer, mut now) = (LogBuffer::default(), Instant::now());
        let numbers = |after| buffer.after(A, after).map(|lines| lines.iter().map(|l| l.number).collect());
        assert_eq!(numbers(0), Ok(vec![]));
        for n in 1..=MAX_RETAINED_LINES as u64 {
            now += WINDOW;
            buffer.append(&source(), 2, "x", now).unwrap();
            if n == 3 {
                assert_eq!(numbers(0), Ok(vec![1, 2, 3]));
                assert_eq!(numbers(2), Ok(vec![3]));
                assert_eq!(numbers(3), Ok(vec![]));
                // A sequence number from before the class was evicted.
                assert_eq!(numbers(70), Ok(vec![1, 2, 3]));
            }
        }
        assert_eq!(numbers(0).map(|lines: Vec<u64>| lines.len()), Ok(MAX_RETAINED_LINES));
        for _ in 0..2 {
            now += WINDOW;
            buffer.append(&source(), 2, "x", now).unwrap();
        }
        assert_eq!(numbers(0), Err(LogLagged { lines: 2 }));
        assert_eq!(numbers(2).map(|lines: Vec<u64>| lines.len()), Ok(MAX_RETAINED_LINES));
    }

    #[test]
    fn tenant_with_many_classes_evicts_only_its_own() {
        let (buffer, mut now) = (LogBuffer::default(), Instant::now());
        buffer.append(&source(), 2, "installed", now).unwrap();
        buffer.append(&source().owned_by(Some("blue")), 2, "blue", now).unwrap();
        for n in 0..MAX_CLASSES + 10 {
            now += WINDOW;
            let source = LogSource::new(&format!("demo.C{n}"), "1").owned_by(Some("red"));
            buffer.append(&source, 2, "red", now).unwrap();
        }
        let texts = |class| buffer.last(class, 9).into_iter().map(|line| line.text).collect::<String>();
        assert_eq!([A, "demo.A@blue", "demo.C0@red"].map(texts), ["installed", "blue", ""]);
    }

    #[test]
    fn retention_is_bounded() {
        let (buffer, mut now) = (LogBuffer::default(), Instant::now());
        for _ in 0..100 {
            now += WINDOW;
            buffer.append(&source(), 2, &"x".repeat(MAX_LINE_BYTES * 2), now).unwrap();
        }
        assert_eq!(buffer.last(A, usize::MAX).len(), MAX_RETAINED_BYTES / MAX_LINE_BYTES);
        for n in 0..MAX_CLASSES {
            now += WINDOW;
            buffer.append(&LogSource::new(&format!("demo.C{n}"), "1"), 2, "x", now).unwrap();
        }
        assert_eq!(buffer.metrics().len(), MAX_CLASSES);
        assert!(buffer.last(A, 1).is_empty(), "the class that was silent longest is evicted");
    }
}
