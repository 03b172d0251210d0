//! Guest log buffer, which rate-limits each class and retains its most recent lines.
//!
//! A follower polls for the lines after the last one it has seen. Writers never wait: a follower that falls
//! behind gets an error with the number of missed lines.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::{About, Speaker, one_line};
use crate::extensions::{ClassName, millis};

/// Maximum number of lines logged per class and second. Further lines are only counted. An extension is
/// called thousands of times per second and may log on every call.
pub(super) const LINES_A_SECOND: u32 = 100;

/// Length of a rate-limit window.
const SECOND: Duration = Duration::from_secs(1);

/// Maximum number of retained lines per class: ten seconds at the rate limit.
const KEPT_LINES: usize = 1000;

/// Maximum retained text per class, in bytes. A line has at most 4 KiB.
const KEPT_BYTES: usize = 128 << 10;

/// Maximum number of classes with retained lines. The class that has been silent longest is evicted first.
const MAX_CLASSES: usize = 1024;

pub(super) static BOOK: LazyLock<Book> = LazyLock::new(Book::default);

/// A line logged by an extension.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct LogLine {
    /// Sequence number among the logged lines of the class, starting at 1.
    pub number: u64,
    /// Timestamp, in milliseconds since the Unix epoch.
    #[serde(with = "millis")]
    pub at: SystemTime,
    /// The class that logged the line.
    pub class: Arc<str>,
    /// The declared version that logged the line.
    pub version: Arc<str>,
    /// `trace`, `debug`, `info`, `warn` or `error`.
    pub level: Level,
    /// The topic and subscription whose messages were being evaluated, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub about: Option<Arc<str>>,
    /// One line without control characters, at most 4 KiB.
    pub text: String,
}

impl LogLine {
    /// Returns the size that counts towards the retention limit.
    fn bytes(&self) -> usize {
        self.text.len() + self.about.as_ref().map_or(0, |about| about.len())
    }
}

/// The severity that an extension assigned to a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// Level 0 of the contract.
    Trace,
    /// Level 1.
    Debug,
    /// Level 2, and standard output.
    Info,
    /// Level 3.
    Warn,
    /// Level 4 and above, and standard error.
    Error,
}

/// A follower fell behind, and lines were evicted before it read them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the reader fell behind the log; lines missed: {lines}")]
pub struct Overtaken {
    /// Number of missed lines.
    pub lines: u64,
}

/// Log counters of one class since startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFigures {
    /// The class.
    pub class: Arc<str>,
    /// Lines logged.
    pub logged: u64,
    /// Lines dropped by the rate limit.
    pub dropped: u64,
}

/// Returns the last `n` lines of a class, oldest first. At most a thousand are retained.
pub fn last_lines(class: &ClassName, n: usize) -> Vec<LogLine> {
    BOOK.last(class.as_str(), n)
}

/// Returns the lines of a class after line `number`, oldest first.
///
/// # Errors
/// Fails if some of those lines have already been evicted.
pub fn lines_after(class: &ClassName, number: u64) -> Result<Vec<LogLine>, Overtaken> {
    BOOK.after(class.as_str(), number)
}

/// Returns the log counters of all classes, in no particular order.
pub fn log_figures() -> Vec<LogFigures> {
    BOOK.figures()
}

/// The log buffers of all classes.
#[derive(Default)]
pub(super) struct Book {
    /// Held for a lookup and the copy of a line, never across an extension call or an await.
    pages: Mutex<HashMap<Arc<str>, Page>>,
}

/// The rate-limit state and retained lines of one class.
struct Page {
    /// Start of the current window, and the lines logged and dropped in it.
    since: Instant,
    lines: u32,
    dropping: u64,
    /// Lines dropped since startup.
    dropped: u64,
    /// Sequence number of the last line.
    last: u64,
    kept: VecDeque<LogLine>,
    bytes: usize,
}

impl Book {
    /// Appends a line and returns it for logging. Returns `None` if the class has reached its rate limit.
    pub(super) fn take(&self, speaker: &Speaker, level: u8, text: &str, now: Instant) -> Option<LogLine> {
        let mut pages = self.pages.lock();
        if !pages.contains_key(&speaker.class) {
            make_room(&mut pages);
            pages.insert(speaker.class.clone(), Page::new(now));
        }
        let page = pages.get_mut(&speaker.class).expect("the class was inserted above");
        page.settle(&speaker.class, now);
        if page.lines >= LINES_A_SECOND {
            page.dropping += 1;
            page.dropped += 1;
            return None;
        }
        page.lines += 1;
        Some(page.keep(speaker, Level::of(level), About::now(), one_line(text)).clone())
    }

    /// Closes expired windows and reports their dropped lines.
    pub(super) fn settle(&self, now: Instant) {
        self.pages.lock().iter_mut().for_each(|(class, page)| page.settle(class, now));
    }

    fn last(&self, class: &str, n: usize) -> Vec<LogLine> {
        let pages = self.pages.lock();
        let Some(page) = pages.get(class) else { return Vec::new() };
        page.kept.iter().skip(page.kept.len().saturating_sub(n)).cloned().collect()
    }

    fn after(&self, class: &str, number: u64) -> Result<Vec<LogLine>, Overtaken> {
        let pages = self.pages.lock();
        let Some(page) = pages.get(class) else { return Ok(Vec::new()) };
        // A number beyond the end means that the class was evicted and recreated, so read from the start.
        let number = if number > page.last { 0 } else { number };
        let first = page.last + 1 - page.kept.len() as u64;
        match first.checked_sub(number + 1) {
            None | Some(0) => {
                Ok(page.kept.iter().skip_while(|line| line.number <= number).cloned().collect())
            }
            Some(lines) => Err(Overtaken { lines }),
        }
    }

    fn figures(&self) -> Vec<LogFigures> {
        let pages = self.pages.lock();
        let of = |(class, page): (&Arc<str>, &Page)| LogFigures {
            class: class.clone(),
            logged: page.last,
            dropped: page.dropped,
        };
        pages.iter().map(of).collect()
    }
}

fn make_room(pages: &mut HashMap<Arc<str>, Page>) {
    if pages.len() >= MAX_CLASSES {
        let silent = pages.iter().min_by_key(|(_, page)| page.since).map(|(class, _)| class.clone());
        silent.and_then(|class| pages.remove(&class));
    }
}

impl Page {
    fn new(now: Instant) -> Self {
        Self { since: now, lines: 0, dropping: 0, dropped: 0, last: 0, kept: VecDeque::new(), bytes: 0 }
    }

    /// Starts a new window if the current one has expired, and reports its dropped lines.
    fn settle(&mut self, class: &Arc<str>, now: Instant) {
        if self.lines == 0 || now.saturating_duration_since(self.since) < SECOND {
            return;
        }
        let dropped = std::mem::take(&mut self.dropping);
        (self.since, self.lines) = (now, 0);
        if dropped > 0 {
            let lines = if dropped == 1 { "line was" } else { "lines were" };
            let text = format!(
                "{dropped} {lines} not logged: the limit is {LINES_A_SECOND} lines per second for \
                     each class"
            );
            warn!(%class, lines = dropped, "extension exceeded its log rate limit; lines were dropped");
            let weir = Speaker { class: class.clone(), version: "-".into() };
            self.keep(&weir, Level::Warn, None, text);
        }
    }

    fn keep(&mut self, speaker: &Speaker, level: Level, about: Option<Arc<str>>, text: String) -> &LogLine {
        self.last += 1;
        let line = LogLine {
            number: self.last,
            at: SystemTime::now(),
            class: speaker.class.clone(),
            version: speaker.version.clone(),
            level,
            about,
            text,
        };
        self.bytes += line.bytes();
        self.kept.push_back(line);
        // A single line is smaller than the retention limit, so the new line is never evicted.
        while self.kept.len() > KEPT_LINES || self.bytes > KEPT_BYTES {
            self.bytes -= self.kept.pop_front().map_or(0, |gone| gone.bytes());
        }
        self.kept.back().expect("a line was just pushed")
    }
}

impl Level {
    fn of(level: u8) -> Self {
        match level {
            0 => Self::Trace,
            1 => Self::Debug,
            2 => Self::Info,
            3 => Self::Warn,
            _ => Self::Error,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::said::MAX_LINE;

    const A: &str = "demo.A";

    fn speaker() -> Speaker {
        Speaker::new(A, "1.2")
    }

    #[test]
    fn rate_limit_drops_lines_and_reports_the_count() {
        let (book, now) = (Book::default(), Instant::now());
        let other = Speaker::new("demo.B", "1");
        let taken = (0..250).filter(|n| book.take(&speaker(), 2, &n.to_string(), now).is_some()).count();
        assert_eq!(taken, LINES_A_SECOND as usize);
        assert!(book.take(&other, 2, "another one may", now).is_some());
        book.settle(now + SECOND / 2);
        assert_eq!(book.last(A, 1)[0].text, "99");
        book.settle(now + SECOND);
        book.settle(now + SECOND * 2);
        let said = &book.last(A, 1)[0];
        assert_eq!((said.number, said.level), (101, Level::Warn));
        assert!(said.text.starts_with("150 lines were not logged"), "{said:?}");
        let again = book.take(&speaker(), 4, "again", now + SECOND * 2).unwrap();
        assert_eq!((again.number, again.level, &*again.version), (102, Level::Error, "1.2"));
        let mut figures = book.figures();
        figures.sort_by(|a, b| a.class.cmp(&b.class));
        let figures: Vec<_> = figures.iter().map(|one| (&*one.class, one.logged, one.dropped)).collect();
        assert_eq!(figures, [(A, 102, 150), ("demo.B", 1, 0)]);
    }

    #[test]
    fn lagging_follower_gets_the_number_of_missed_lines() {
        let (book, mut now) = (Book::default(), Instant::now());
        let numbers = |after| book.after(A, after).map(|lines| lines.iter().map(|l| l.number).collect());
        assert_eq!(numbers(0), Ok(vec![]));
        for n in 1..=KEPT_LINES as u64 {
            now += SECOND;
            book.take(&speaker(), 2, "x", now).unwrap();
            if n == 3 {
                assert_eq!(numbers(0), Ok(vec![1, 2, 3]));
                assert_eq!(numbers(2), Ok(vec![3]));
                assert_eq!(numbers(3), Ok(vec![]));
                // A sequence number from before the class was evicted.
                assert_eq!(numbers(70), Ok(vec![1, 2, 3]));
            }
        }
        assert_eq!(numbers(0).map(|lines: Vec<u64>| lines.len()), Ok(KEPT_LINES));
        for _ in 0..2 {
            now += SECOND;
            book.take(&speaker(), 2, "x", now).unwrap();
        }
        assert_eq!(numbers(0), Err(Overtaken { lines: 2 }));
        assert_eq!(numbers(2).map(|lines: Vec<u64>| lines.len()), Ok(KEPT_LINES));
    }

    #[test]
    fn retention_is_bounded() {
        let (book, mut now) = (Book::default(), Instant::now());
        for _ in 0..100 {
            now += SECOND;
            book.take(&speaker(), 2, &"x".repeat(MAX_LINE * 2), now).unwrap();
        }
        assert_eq!(book.last(A, usize::MAX).len(), KEPT_BYTES / MAX_LINE);
        for n in 0..MAX_CLASSES {
            now += SECOND;
            book.take(&Speaker::new(&format!("demo.C{n}"), "1"), 2, "x", now).unwrap();
        }
        assert_eq!(book.figures().len(), MAX_CLASSES);
        assert!(book.last(A, 1).is_empty(), "the class that was silent longest is evicted");
    }
}
