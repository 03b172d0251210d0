//! CLI output: tables, JSON and notes. No other module writes to standard output.
//!
//! Every function except [`write()`] escapes its text, so that names and properties cannot forge a line or
//! inject terminal control sequences.

use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, UNIX_EPOCH};

use parking_lot::Mutex;
use serde::Serialize;
use unicode_width::UnicodeWidthStr as _;
use weir_text::{escape, escape_json};
use weir_units::MAX_TIMESTAMP_MILLIS;

/// Output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// Human-readable text.
    Table,
    /// Machine-readable JSON.
    Json,
}

/// Writes to standard output without escaping. If the reader has closed the pipe (`weir … | head`), the
/// process exits quietly.
pub(super) fn write(text: &str) {
    write_bytes(text.as_bytes());
}

fn write_bytes(bytes: &[u8]) {
    let mut out = std::io::stdout().lock();
    if out.write_all(bytes).and_then(|()| out.flush()).is_err() {
        std::process::exit(0);
    }
}

pub(super) fn line(text: &str) {
    write(&format!("{}\n", escape(text)));
}

/// Like [`line()`], for a command that must finish its work even if the reader has closed the pipe.
pub(super) fn line_if_open(text: &str) {
    let _write_result = writeln!(std::io::stdout(), "{}", escape(text));
}

/// Prints a confirmation in table format. JSON output has it only among the [held notes](hold_notes).
pub(super) fn confirm(format: Format, text: &str) -> anyhow::Result<()> {
    match format {
        Format::Table => line(text),
        Format::Json => HELD_NOTES.lock().iter_mut().for_each(|held| held.push(text.to_owned())),
    }
    Ok(())
}

/// Writes an empty line, then one line.
pub(super) fn paragraph(text: &str) {
    write(&format!("\n{}\n", escape(text)));
}

/// Writes a message payload and a newline: escaped on a terminal, unchanged for a pipe or a file.
pub(super) fn payload(bytes: &[u8]) {
    if std::io::stdout().is_terminal() {
        line(&as_text(bytes));
    } else {
        write_bytes(&[bytes, b"\n"].concat());
    }
}

/// Returns bytes as text, with `\xff` for each that is not UTF-8.
fn as_text(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

/// Writes an entry of an extension's log. A traceback or a backtrace continues on indented lines.
pub(super) fn log_entry(prefix: &str, text: &str) {
    for (index, part) in unfold(text).iter().enumerate() {
        line(&format!("{}{part}", if index == 0 { prefix } else { "    " }));
    }
}

/// Splits an entry, which the server keeps as one line. Only one with an indented line counts as a traceback, because `\n`
/// can also be the extension's own text.
fn unfold(text: &str) -> Vec<String> {
    let is_traceback = text.contains("\\n ") || text.contains("\\n\t");
    let mut text =
        if is_traceback { text.replace("\\n", "\n").replace('\t', "    ") } else { text.to_owned() };
    if let Some(start) = text.find("; backtrace: ") {
        let frames = text.split_off(start).replace(" <- ", "\n<- ");
        text.push_str(&frames);
    }
    text.split('\n').map(str::to_owned).collect()
}

/// Writes a value as pretty-printed JSON, followed by a newline.
pub(super) fn json(value: &impl Serialize) -> anyhow::Result<()> {
    write(&format!("{}\n", escape_json(&serde_json::to_string_pretty(value)?)));
    Ok(())
}

/// Writes a result as JSON, or calls `print` to write it as text.
pub(super) fn result<T: Serialize>(format: Format, value: &T, print: impl FnOnce(&T)) -> anyhow::Result<()> {
    match format {
        Format::Json => json(value)?,
        Format::Table => print(value),
    }
    Ok(())
}

/// Writes a value as one line of JSON.
pub(super) fn json_line(value: &impl Serialize) -> anyhow::Result<()> {
    write(&format!("{}\n", escape_json(&serde_json::to_string(value)?)));
    Ok(())
}

/// The notes since [`hold_notes`].
static HELD_NOTES: Mutex<Option<Vec<String>>> = Mutex::new(None);

/// Writes an informational note to standard error.
pub(super) fn note(text: &str) {
    match &mut *HELD_NOTES.lock() {
        Some(held) => held.push(text.to_owned()),
        None => drop(writeln!(std::io::stderr(), "weir: {}", escape(text))),
    }
}

/// Keeps further notes for the JSON error with which the command will end, so that standard error has only that.
pub(super) fn hold_notes() {
    HELD_NOTES.lock().get_or_insert_default();
}

/// Returns those notes.
pub(super) fn held_notes() -> Option<Vec<String>> {
    HELD_NOTES.lock().take()
}

/// Formats a count with its singular or plural noun: `1 message`, `2 messages`.
pub(super) fn pluralize(number: u64, singular: &str, plural: &str) -> String {
    format!("{number} {}", if number == 1 { singular } else { plural })
}

/// Formats milliseconds since the Unix epoch as an RFC 3339 time.
pub(super) fn format_time(millis: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(millis.min(MAX_TIMESTAMP_MILLIS)))
        .to_string()
}

/// Formats a duration with about three digits: `850 ns`, `1.25 ms`.
pub(super) fn format_duration(duration: Duration) -> String {
    let units = [("ns", 1.0), ("µs", 1e3), ("ms", 1e6), ("s", 1e9), ("min", 60e9), ("h", 3600e9)];
    format_quantity(duration.as_nanos() as f64, &units)
}

/// Formats a number of bytes with about three digits: `188 KiB`, `18.4 MiB`.
pub(super) fn format_size(bytes: u64) -> String {
    let units = [("B", 0), ("KiB", 1), ("MiB", 2), ("GiB", 3), ("TiB", 4)];
    format_quantity(bytes as f64, &units.map(|(unit, power)| (unit, 1024_f64.powi(power))))
}

/// `units` are names with their factors, in ascending order.
fn format_quantity(quantity: f64, units: &[(&str, f64)]) -> String {
    let (unit, factor) = units.iter().rfind(|(_, factor)| quantity >= *factor).unwrap_or(&units[0]);
    let number = quantity / factor;
    let precision = match number {
        ..10.0 => 100.0,
        ..100.0 => 10.0,
        _ => 1.0,
    };
    format!("{} {unit}", (number * precision).round() / precision)
}

/// Cuts text off after `max_chars` characters, with an ellipsis.
pub(super) fn shorten(text: &str, max_chars: usize) -> String {
    text.char_indices()
        .nth(max_chars)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

pub(super) fn or_dash(text: &str) -> String {
    if text.is_empty() { "-".into() } else { text.to_owned() }
}

/// A text table with columns sized to their content. Numeric columns are right-aligned.
#[derive(Default)]
pub(super) struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    pub(super) fn new(headings: &[&str]) -> Self {
        Self {
            rows: vec![headings.iter().map(|heading| escape(&heading.to_uppercase()).into_owned()).collect()],
        }
    }

    /// Replaces the first heading with a name, which keeps its case.
    pub(super) fn titled(mut self, name: &str) -> Self {
        self.rows[0][0] = escape(name).into_owned();
        self
    }

    /// Adds a row for each name and its value.
    pub(super) fn pairs<'a>(&mut self, pairs: impl IntoIterator<Item = (&'a str, String)>) {
        pairs.into_iter().for_each(|(name, value)| self.row([name.to_owned(), value]));
    }

    pub(super) fn row<const N: usize>(&mut self, cells: [String; N]) {
        // Collapse whitespace, because two spaces separate columns.
        let one_line = |cell: String| escape(&cell).split_whitespace().collect::<Vec<_>>().join(" ");
        self.rows.push(cells.map(one_line).into());
    }

    pub(super) fn print(&self) {
        write(&self.render());
    }

    fn render(&self) -> String {
        let columns = self.rows.first().map_or(0, Vec::len);
        let width = |column: usize| self.rows.iter().map(|row| row[column].width()).max().unwrap_or(0);
        let widths: Vec<usize> = (0..columns).map(width).collect();
        let is_number = |cell: &str| !cell.is_empty() && cell.bytes().all(|b| b.is_ascii_digit());
        let numbers: Vec<bool> =
            (0..columns).map(|column| self.rows.iter().skip(1).all(|row| is_number(&row[column]))).collect();
        let mut text = String::new();
        for row in &self.rows {
            let mut line = String::new();
            for ((cell, width), number) in row.iter().zip(&widths).zip(&numbers) {
                let padding = " ".repeat(width - cell.width());
                line.extend(if *number { [&padding, cell, "  "] } else { [cell, &padding, "  "] });
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_fit_their_content() {
        let mut table = Table::new(&["name", "state"]);
        table.row(["grüße".into(), "active".into()]);
        table.row(["a".into(), String::new()]);
        assert_eq!(table.render(), "NAME   STATE\ngrüße  active\na\n");
        let mut table = Table::new(&["backlog", "paused"]);
        table.row(["7".into(), "because\n  of this".into()]);
        assert_eq!(table.render(), "BACKLOG  PAUSED\n      7  because\\n of this\n");
    }

    #[test]
    fn cell_content_cannot_break_the_layout() {
        let mut table = Table::new(&["name", "state"]);
        table.row(["注文".into(), "a".into()]);
        table.row(["b   c\r".into(), "\u{1b}[2J\u{202e}".into()]);
        assert_eq!(table.render(), "NAME   STATE\n注文   a\nb c\\r  \\u{1b}[2J\\u{202e}\n");
        // This is wider than the maximum padding of a format string.
        table.row(["x".repeat(70_000), "y".into()]);
        assert!(table.render().ends_with("xx  y\n"));
    }

    #[test]
    fn terminal_shows_each_byte_that_is_not_text() {
        assert_eq!(as_text(b"\xffa\xc3\xbc\xc3"), r"\xffaü\xc3");
    }

    #[test]
    fn traceback_and_backtrace_get_a_line_for_each_frame() {
        for (text, expected) in [
            (r"Traceback:\n  File a.py\nTypeError: x", &["Traceback:", "  File a.py", "TypeError: x"][..]),
            ("Boom\\n\tat A.b", &["Boom", "    at A.b"]),
            ("a <- b failed; backtrace: f <- g", &["a <- b failed; backtrace: f", "<- g"]),
            (r"cannot open C:\new", &[r"cannot open C:\new"]),
        ] {
            assert_eq!(unfold(text), expected);
        }
    }

    #[test]
    fn quantities_have_readable_units() {
        let durations = [0, 850, 1254, 50_000_000, 90_000_000_000].map(Duration::from_nanos);
        assert_eq!(durations.map(format_duration), ["0 ns", "850 ns", "1.25 µs", "50 ms", "1.5 min"]);
        assert_eq!([1023, 192_600, 19_293_798].map(format_size), ["1023 B", "188 KiB", "18.4 MiB"]);
    }
}
