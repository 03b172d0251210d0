//! Guest log: the log output of extensions. Each message becomes exactly one line, whatever it contains.
//!
//! `guest_log/buffer.rs` rate-limits and retains the lines of each class. `guest_log/context.rs` tracks the
//! topic and subscription that a thread is working on. `guest_log/capture.rs` diverts all lines to the caller.
//! `guest_log/reasons.rs` finds the lines that say why messages have failed.

use std::cell::Cell;
use std::sync::Arc;
use std::thread::LocalKey;
use std::time::Instant;

use tracing::{debug, error, info, trace, warn};

mod buffer;
mod capture;
mod context;
mod reasons;

use buffer::LOG_BUFFER;
pub use buffer::{LogLagged, LogMetrics, last_lines, lines_after, log_metrics};
pub use capture::{CapturedLine, LogCapture};
pub use context::LogContext;
pub use reasons::{take_failure_reasons, take_last_warning};
use weir_text::{Reason, ShellCommand};

/// Maximum length of a logged message, in bytes. Longer text is truncated.
pub(crate) const MAX_LINE_BYTES: usize = 4 << 10;

/// The level of a warning, in `wit/weir.wit`.
pub(crate) const WARN: u8 = 3;

/// The level with which an SDK marks a warning as the reason why a message has failed.
pub(crate) const REASON_LEVEL: u8 = 131;

thread_local! {
    static IN_SHADOW_MODE: Cell<bool> = const { Cell::new(false) };
    static IS_CONFIDENTIAL: Cell<bool> = const { Cell::new(false) };
}

/// The registered class, declared version and digest that a log line comes from.
#[derive(Clone, Debug)]
pub(crate) struct LogSource {
    pub(crate) class: Arc<str>,
    version: Arc<str>,
    sha256: Arc<str>,
}

impl LogSource {
    /// Escapes control characters in `version`, because the extension supplies that text.
    pub(crate) fn new(class: &str, version: &str) -> Self {
        Self { class: class.into(), version: one_line(version).into(), sha256: Arc::default() }
    }

    /// Returns the source for the artifact with this digest.
    pub(crate) fn with_digest(self, sha256: &str) -> Self {
        Self { sha256: sha256.into(), ..self }
    }

    /// Returns the source for this class as `tenant` registered it.
    pub(crate) fn owned_by(self, tenant: Option<&str>) -> Self {
        let Some(tenant) = tenant else { return self };
        Self { class: format!("{}@{tenant}", self.class).into(), ..self }
    }

    /// Returns the class without its tenant.
    pub(crate) fn declared_class(&self) -> &str {
        self.class.split_once('@').map_or(&self.class, |(declared, _)| declared)
    }

    /// Returns the source for the class's candidate, which has a separate rate limit.
    fn for_candidate(&self) -> Self {
        Self { class: candidate_log(&self.class).into(), ..self.clone() }
    }

    /// Returns the source for an extension that has not described itself yet.
    pub(crate) fn unknown() -> Self {
        Self::new("?", "?")
    }
}

fn tenant_of(class: &str) -> Option<&str> {
    Some(class.split_once('@')?.1)
}

/// Returns the name of the log that a class has in shadow mode: `CLASS$candidate`, or `CLASS$candidate@TENANT`.
pub fn candidate_log(class: &str) -> String {
    let (declared, tenant) = class.split_at(class.find('@').unwrap_or(class.len()));
    format!("{declared}$candidate{tenant}")
}

/// Runs `work` in shadow mode: messages that extensions log on this thread go to the [candidate's log](candidate_log).
pub fn in_shadow_mode<T>(work: impl FnOnce() -> T) -> T {
    with_flag(&IN_SHADOW_MODE, work)
}

/// Runs `work`, in which extensions see what a required binding hides. The messages that they log on this thread stay
/// in their class's log, which only its owner reads, and do not reach the server's.
pub fn with_confidential_log<T>(work: impl FnOnce() -> T) -> T {
    with_flag(&IS_CONFIDENTIAL, work)
}

fn with_flag<T>(flag: &'static LocalKey<Cell<bool>>, work: impl FnOnce() -> T) -> T {
    struct RestoreGuard(&'static LocalKey<Cell<bool>>, bool);
    impl Drop for RestoreGuard {
        fn drop(&mut self) {
            self.0.set(self.1);
        }
    }
    let _guard = RestoreGuard(flag, flag.replace(true));
    work()
}

/// Logs and retains a message from an extension. The levels are those of `wit/weir.wit`, with 4 and above
/// meaning error. Lines beyond a class's rate limit are only counted.
///
/// Control characters are escaped, because a line feed would let an extension forge weir's own log lines.
pub(crate) fn log(source: &LogSource, level: u8, text: &str) {
    reasons::retain(level, text);
    write(source, if level == REASON_LEVEL { WARN } else { level }, text);
}

/// Writes a line to this thread's capture, if it has one, and otherwise to the logs.
fn write(source: &LogSource, level: u8, text: &str) {
    match capture::CAPTURE.get() {
        Some(capture) => capture.push(level, text),
        None => append(source, level, text),
    }
}

/// Writes a line to the class's log and to the server's.
fn append(source: &LogSource, level: u8, text: &str) {
    let candidate = IN_SHADOW_MODE.get().then(|| source.for_candidate());
    let source = candidate.as_ref().unwrap_or(source);
    let Some(line) = LOG_BUFFER.append(source, level, text, Instant::now()) else { return };
    let (class, version, about) = (&*source.class, &*source.version, line.about.as_deref());
    let text = match IS_CONFIDENTIAL.get() {
        true => &format!(
            "a required binding hides this line; see {}",
            ShellCommand::new("weir extension logs").arg(class)
        ),
        false => &line.text,
    };
    let digest = source.sha256.get(..8);
    match level {
        0 => trace!(class, version, digest, about, "{text}"),
        1 => debug!(class, version, digest, about, "{text}"),
        2 => info!(class, version, digest, about, "{text}"),
        3 => warn!(class, version, digest, about, "{text}"),
        _ => error!(class, version, digest, about, "{text}"),
    }
}

/// Logs why a message failed in weir's own code for a filter, as an SDK does for an extension's code.
pub fn log_failure(class: &str, version: &str, reason: &Reason) {
    reasons::retain_own(reason);
    write(&LogSource::new(class, version), WARN, reason);
}

/// Logs a warning of weir's about one build of an extension, such as a failure that it could not report itself.
///
/// A [`LogCapture`] does not receive the line, because its owner gets each failure from the call.
pub fn log_about_version(class: &str, version: &str, sha256: &str, text: &str) {
    if capture::CAPTURE.get().is_none() {
        append(&LogSource::new(class, version).with_digest(sha256), WARN, text);
    }
}

/// Adds a line to a class's log that names a message on which it has failed. The caller writes to the server's log.
pub fn log_failed_message(class: &str, version: &str, sha256: &str, id: &str, cause: &dyn std::fmt::Display) {
    let source = LogSource::new(class, version).with_digest(sha256);
    LOG_BUFFER.append(&source, WARN, &format!("failed on message {id}: {cause}"), Instant::now());
}

/// Closes expired rate-limit windows and reports their dropped lines. Call this about once a second, because
/// a class that hit its limit may never log again.
pub(crate) fn close_windows() {
    LOG_BUFFER.close_windows(Instant::now());
}

/// Truncates and escapes an extension's error or description text for status output and the log.
pub(crate) fn truncate_reason(text: &str) -> String {
    const MAX_REASON_BYTES: usize = 400;
    one_line(&text[..text.floor_char_boundary(MAX_REASON_BYTES)])
}

/// Truncates text to [`MAX_LINE_BYTES`] and escapes control characters.
pub(crate) fn one_line(text: &str) -> String {
    let text = text[..text.floor_char_boundary(MAX_LINE_BYTES)].trim_end();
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
    fn text_is_escaped_to_one_line() {
        check("plain, with ünïcode and\ttabs", "plain, with ünïcode and\ttabs");
        check("ends with a line feed\n", "ends with a line feed");
        check("one\n2026-11-30T00:00:00Z ERROR forged", "one\\n2026-11-30T00:00:00Z ERROR forged");
        check("\u{1b}[31mred\r\0", "\\u{1b}[31mred\\r\\u{0}");
        check("\u{9b}31mred", "\\u{9b}31mred");
    }

    #[test]
    fn lines_carry_the_context_of_their_thread() {
        let source = LogSource::new("test.About", "1");
        log(&source, 2, "of nothing in particular");
        LogContext::new("demo\n, subscription s").enter();
        log(&source, 2, "of a batch");
        let elsewhere = source.clone();
        std::thread::spawn(move || log(&elsewhere, 2, "of a thread of its own")).join().unwrap();
        let about: Vec<_> = last_lines("test.About", 3).into_iter().map(|entry| entry.about).collect();
        assert_eq!(about, [None, Some("demo\\n, subscription s".into()), None]);
    }

    #[test]
    fn shadow_mode_does_not_use_the_rate_limit_of_the_class() {
        let source = LogSource::new("test.Aside", "1");
        let logged = |class: &str| {
            let lines = last_lines(class, 1000);
            lines.into_iter().map(|entry| entry.text).collect::<Vec<_>>()
        };
        in_shadow_mode(|| (0..1000).for_each(|n| log(&source, 2, &n.to_string())));
        log(&source, 2, "heard");
        assert_eq!(logged("test.Aside"), ["heard"]);
        assert!(logged("test.Aside$candidate").len() >= 100);
    }

    #[test]
    fn long_text_is_truncated_at_a_character_boundary() {
        let logged = one_line(&"ü".repeat(MAX_LINE_BYTES));
        assert_eq!(logged.len(), MAX_LINE_BYTES);
    }
}
