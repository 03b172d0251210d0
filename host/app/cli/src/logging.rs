//! Logging to standard error. In both formats each event is exactly one line, regardless of its field values.

mod sink;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt;
use std::io::{self, IsTerminal as _, Write};
use std::panic::PanicHookInfo;

use anyhow::anyhow;
use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::Writer;
use weir_server::config::{Log, LogFormat, log_filter};
use weir_text::{escape, escape_json};

use self::sink::Sink;

/// Installs the global `tracing` subscriber, and logs panics through it.
///
/// # Errors
/// Fails if `log.filter` is invalid.
pub(super) fn init(log: &Log) -> anyhow::Result<()> {
    let filter = log_filter(&log.filter).map_err(|reason| anyhow!("log.filter {reason}"))?;
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(io::stderr().is_terminal());
    // The subscriber would report its own errors with `eprintln!`, which panics if standard error fails.
    let subscriber = subscriber.log_internal_errors(false);
    let format = log.format;
    let subscriber = subscriber.with_writer(move || EventWriter(format));
    match format {
        LogFormat::Text => subscriber.with_target(false).fmt_fields(TextFields).init(),
        LogFormat::Json => subscriber.json().init(),
    }
    std::panic::set_hook(Box::new(log_panic));
    Ok(())
}

/// Writes lines to standard output. That is often the log as well, so a failure loses only the text.
pub(super) fn print(text: &str) {
    Sink::new().write_line(io::stdout(), text.as_bytes());
}

/// Replaces the default hook, whose lines are neither escaped nor JSON, and which blocks while the log does.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let backtrace = Backtrace::capture();
    tracing::error!(
        thread = std::thread::current().name(),
        location = panic.location().map(tracing::field::display),
        panic = panic.payload_as_str(),
        backtrace = (backtrace.status() == BacktraceStatus::Captured).then(|| backtrace.to_string()),
        "a thread panicked"
    );
}

/// Writes the fields of events and spans as `message name=value …`, escaped.
struct TextFields;

impl<'w> FormatFields<'w> for TextFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut formatted = FormattedFields::default();
        fields.record(&mut formatted);
        writer.write_str(&escape(&formatted.0.join(" ")))
    }
}

#[derive(Default)]
struct FormattedFields(Vec<String>);

impl Visit for FormattedFields {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => self.0.push(value.to_owned()),
            // Metadata of events from the `log` crate.
            name if name.starts_with("log.") => {}
            name => self.0.push(format!("{}={value:?}", name.trim_start_matches("r#"))),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let value = format!("{value:?}");
        let name = field.name();
        // Without quotes, such a value would look like additional fields.
        let needs_quotes = value.contains('=') || value.matches('"').count() % 2 == 1;
        if needs_quotes || name == "message" || name.starts_with("log.") {
            self.record_str(field, &value);
        } else {
            self.0.push(format!("{}={value}", name.trim_start_matches("r#")));
        }
    }
}

/// Writes events to standard error, and never fails. The subscriber writes each event in a single call.
struct EventWriter(LogFormat);

impl Write for EventWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        static SINK: Mutex<Sink> = Mutex::new(Sink::new());
        match self.0 {
            LogFormat::Text => SINK.lock().write_line(io::stderr(), event),
            LogFormat::Json => {
                SINK.lock().write_line(io::stderr(), escape_json(&String::from_utf8_lossy(event)).as_bytes());
            }
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn field_values_cannot_forge_lines_or_fields() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().without_time().with_ansi(false).with_target(false);
        let subscriber = subscriber.fmt_fields(TextFields).with_writer(Arc::new(file.reopen().unwrap()));
        tracing::subscriber::with_default(subscriber.finish(), || {
            let (name, forged) = ("a\n\u{1b}[2J\u{202e}", "b user=root");
            let _span = tracing::info_span!("topic", %name).entered();
            tracing::info!(shown = %name, text = name, %forged, count = 1, "closed {name}");
        });
        let name = r"a\n\u{1b}[2J\u{202e}";
        let expected = format!(
            " INFO topic{{name={name}}}: closed {name} shown={name} text=\"{name}\" forged=\"b user=root\" count=1\n"
        );
        assert_eq!(std::fs::read_to_string(file.path()).unwrap(), expected);
    }
}
