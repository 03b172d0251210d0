//! What an extension says for the log: one line of its own, whatever it holds.
//!
//! How many lines a class may write and which ones are kept is in `said/book.rs`; what the calls of a thread are
//! about, so that a line can say it, in `said/about.rs`.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Instant;

use tracing::{debug, error, info, trace, warn};

mod about;
mod book;

pub use about::About;
use book::BOOK;
pub use book::{Level, LogFigures, LogLine, Overtaken, last_lines, lines_after, log_figures};

/// The longest text that is logged, in bytes; what goes beyond is cut off.
pub(crate) const MAX_LINE: usize = 4 << 10;

/// The longest text that [`last_words`] gives, in bytes.
const MAX_WORDS: usize = 512;

thread_local! {
    static LAST_WORDS: RefCell<Option<String>> = const { RefCell::new(None) };
    static ASIDE: Cell<bool> = const { Cell::new(false) };
}

/// Who says it: a class, and the version that it has declared.
#[derive(Clone, Debug)]
pub(crate) struct Speaker {
    pub(crate) class: Arc<str>,
    version: Arc<str>,
}

impl Speaker {
    /// A version's text is the extension's own: control characters in it are escaped, as in a line.
    pub(crate) fn new(class: &str, version: &str) -> Self {
        Self { class: class.into(), version: one_line(version).into() }
    }

    /// The same, of a candidate of the class: what that says takes nothing from what the class may say.
    fn of_candidate(&self) -> Self {
        Self { class: format!("{}$candidate", self.class).into(), version: self.version.clone() }
    }

    /// One that has not said yet who it is.
    pub(crate) fn unknown() -> Self {
        Self::new("?", "?")
    }
}

/// What an extension said last on this thread at level "warn" or above, if it did since this was asked the
/// last time: the contract has no room for a text beside a verdict, so that is where an SDK says why it
/// returns an error for a message. One line of at most 512 bytes.
pub fn last_words() -> Option<String> {
    LAST_WORDS.take()
}

/// Runs `work`, in which extensions are called that judge for nobody: what they say on this thread is logged as
/// of `CLASS$candidate`, a class of its own.
pub fn aside<T>(work: impl FnOnce() -> T) -> T {
    struct Before(bool);
    impl Drop for Before {
        fn drop(&mut self) {
            ASIDE.set(self.0);
        }
    }
    let _before = Before(ASIDE.replace(true));
    work()
}

/// Keeps a text for [`last_words`], whether it is logged or not.
fn keep(level: u8, text: &str) {
    if level >= 3 {
        LAST_WORDS.set(Some(one_line(&text[..text.floor_char_boundary(MAX_WORDS)])));
    }
}

/// Logs a text of an extension, and keeps it. Levels as in `wit/weir.wit`; from 4 on it is an error. What a
/// class says beyond [`book::LINES_A_SECOND`] is counted and not logged.
///
/// Control characters are written escaped: a line feed would let an extension write log lines that look
/// like weir's own.
pub(crate) fn log(speaker: &Speaker, level: u8, text: &str) {
    keep(level, text);
    let candidate = ASIDE.get().then(|| speaker.of_candidate());
    let speaker = candidate.as_ref().unwrap_or(speaker);
    let Some(line) = BOOK.take(speaker, level, text, Instant::now()) else { return };
    let (class, version, about, text) = (&*line.class, &*line.version, line.about.as_deref(), &line.text);
    match level {
        0 => trace!(class, version, about, "{text}"),
        1 => debug!(class, version, about, "{text}"),
        2 => info!(class, version, about, "{text}"),
        3 => warn!(class, version, about, "{text}"),
        _ => error!(class, version, about, "{text}"),
    }
}

/// Says of every class whose time is over how many of its lines were not logged. To be called every second
/// or so: who has said too much may say nothing more.
pub(crate) fn settle() {
    BOOK.settle(Instant::now());
}

/// What an extension says of a failure or of itself, short enough for a listing and the log.
pub(crate) fn cut(text: &str) -> String {
    const MAX_REASON: usize = 400;
    one_line(&text[..text.floor_char_boundary(MAX_REASON)])
}

/// The text, cut to [`MAX_LINE`] bytes, without control characters.
pub(crate) fn one_line(text: &str) -> String {
    let text = text[..text.floor_char_boundary(MAX_LINE)].trim_end();
    let mut line = String::with_capacity(text.len());
    for c in text.chars() {
        match c.is_control() && c != '\t' {
            true => line.extend(c.escape_default()),
            false => line.push(c),
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, logged: &str) {
        assert_eq!(one_line(text), logged);
    }

    #[test]
    fn a_text_is_one_line_whatever_it_holds() {
        check("plain, with ünïcode and\ttabs", "plain, with ünïcode and\ttabs");
        check("ends with a line feed\n", "ends with a line feed");
        check("one\n2026-11-30T00:00:00Z ERROR forged", "one\\n2026-11-30T00:00:00Z ERROR forged");
        check("\u{1b}[31mred\r\0", "\\u{1b}[31mred\\r\\u{0}");
        check("\u{9b}31mred", "\\u{9b}31mred");
    }

    #[test]
    fn the_last_words_are_a_warning_and_are_told_once() {
        let speaker = Speaker::new("test.LastWords", "1");
        log(&speaker, 3, "why");
        log(&speaker, 2, "by the way");
        assert_eq!(last_words().as_deref(), Some("why"));
        assert_eq!(last_words(), None);
        keep(4, &"ü".repeat(MAX_LINE));
        assert_eq!(last_words().map(|words| words.len()), Some(MAX_WORDS));
    }

    #[test]
    fn a_line_says_what_it_is_about_where_that_is_known() {
        let speaker = Speaker::new("test.About", "1");
        let class = crate::ClassName::new("test.About").unwrap();
        log(&speaker, 2, "of nothing in particular");
        About::new("demo\n, subscription s").begin();
        log(&speaker, 2, "of a batch");
        let elsewhere = speaker.clone();
        std::thread::spawn(move || log(&elsewhere, 2, "of a thread of its own")).join().unwrap();
        let about: Vec<_> = last_lines(&class, 3).into_iter().map(|line| line.about).collect();
        assert_eq!(about, [None, Some("demo\\n, subscription s".into()), None]);
    }

    #[test]
    fn what_is_said_aside_takes_nothing_from_the_class() {
        let speaker = Speaker::new("test.Aside", "1");
        let said = |class: &str| {
            let lines = last_lines(&crate::ClassName::new(class).unwrap(), 1000);
            lines.into_iter().map(|line| line.text).collect::<Vec<_>>()
        };
        aside(|| (0..1000).for_each(|n| log(&speaker, 2, &n.to_string())));
        log(&speaker, 2, "heard");
        assert_eq!(said("test.Aside"), ["heard"]);
        assert!(said("test.Aside$candidate").len() >= 100);
    }

    #[test]
    fn a_long_text_is_cut_between_characters() {
        let logged = one_line(&"ü".repeat(MAX_LINE));
        assert_eq!(logged.len(), MAX_LINE);
    }
}
