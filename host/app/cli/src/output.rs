//! CLI output: tables, JSON and errors. No other module writes to standard output.
//!
//! Every function except [`write()`] escapes its text, so that names and properties cannot forge a line or
//! inject terminal control sequences.

use std::borrow::Cow;
use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::{Duration, UNIX_EPOCH};

use clap::error::{ContextKind, ContextValue};
use serde::Serialize;
use serde_json::{Value, json};
use unicode_width::UnicodeWidthStr as _;
use weir_client::{AdminError, ServerError};
use weir_server::config::ConfigError;
use weir_text::{ShellCommand, escape, escape_json};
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
    let mut out = std::io::stdout().lock();
    if out.write_all(text.as_bytes()).and_then(|()| out.flush()).is_err() {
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

/// Prints a confirmation in table format. JSON output has none.
pub(super) fn confirm(format: Format, text: &str) -> anyhow::Result<()> {
    if format == Format::Table {
        line(text);
    }
    Ok(())
}

/// Writes an empty line, then one line.
pub(super) fn paragraph(text: &str) {
    write(&format!("\n{}\n", escape(text)));
}

/// Writes a message payload and a newline: escaped on a terminal, unchanged for a pipe or a file.
pub(super) fn payload(text: &str) {
    if std::io::stdout().is_terminal() { line(text) } else { write(&format!("{text}\n")) }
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

/// The error of a rollback that is stored, but whose later steps are not done.
#[derive(Debug)]
pub(super) struct Unfinished(pub(super) String);

impl std::fmt::Display for Unfinished {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}. The rollback is stored; do not repeat it", self.0)
    }
}

impl std::error::Error for Unfinished {}

/// Writes an error and any hint to standard error.
pub(super) fn error(error: &anyhow::Error, format: Format) {
    let (description, hint) = (format_error(error), hint(error));
    match format {
        Format::Table => {
            // Only this error spans several lines, and it escapes each of them itself.
            let is_list = matches!(error.downcast_ref(), Some(ConfigError::Invalid(_)));
            let description = if is_list { description.as_str().into() } else { escape(&description) };
            let hint = hint.map(|hint| format!("\n{}", escape(&hint))).unwrap_or_default();
            let _write_result = writeln!(std::io::stderr(), "weir: {description}{hint}");
        }
        Format::Json => write_json_error(&error_to_json(error, &description, hint.as_deref())),
    }
}

/// Writes a usage error as JSON and returns exit code 2.
pub(super) fn usage_error(error: &clap::Error) -> ExitCode {
    let text = error.render().to_string();
    // Clap's first paragraph is the error. The others are tips and the usage line.
    let mut paragraphs = text.split("\n\n").map(|text| text.split_whitespace().collect::<Vec<_>>().join(" "));
    let description = paragraphs.next().unwrap_or_default();
    let usage = paragraphs.find_map(|text| text.strip_prefix("Usage: ").map(str::to_owned));
    write_json_error(&json!({ "error": description.trim_start_matches("error: "), "usage": usage }));
    ExitCode::from(2)
}

/// Escapes the arguments quoted in a usage error, because a script may have passed a name chosen by a client.
pub(super) fn escape_arguments(mut error: clap::Error) -> clap::Error {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand] {
        if let Some(ContextValue::String(text)) = error.get(kind)
            && let Cow::Owned(escaped) = escape(text)
        {
            error.insert(kind, ContextValue::String(escaped));
            // The suggestion repeats the argument.
            error.remove(ContextKind::Suggested);
        }
    }
    error
}

fn write_json_error(value: &Value) {
    let _write_result = writeln!(std::io::stderr(), "{}", escape_json(&format!("{value:#}")));
}

/// Writes an informational note to standard error.
pub(super) fn note(text: &str) {
    let _write_result = writeln!(std::io::stderr(), "weir: {}", escape(text));
}

/// Converts an error to JSON: the message, plus fields that a program can branch on.
fn error_to_json(error: &anyhow::Error, description: &str, hint: Option<&str>) -> Value {
    let mut value = json!({ "error": description });
    if let Some(hint) = hint {
        value["hint"] = hint.into();
    }
    for cause in error.chain() {
        if let Some(status) = cause.downcast_ref::<AdminError>().and_then(AdminError::status) {
            value["status"] = status.as_u16().into();
        }
        if cause.is::<Unfinished>() || cause.downcast_ref().is_some_and(AdminError::is_stored) {
            value["stored"] = true.into();
        }
        if let Some(weir_client::Error::Server { error, .. }) = cause.downcast_ref::<weir_client::Error>() {
            value["code"] = error.to_string().into();
        }
        if let Some(ConfigError::Invalid(issues)) = cause.downcast_ref::<ConfigError>() {
            value["wrong"] = json!(issues);
        }
    }
    value
}

/// Formats an error and its causes as one message.
pub(super) fn format_error(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain() {
        let admin_error = cause.downcast_ref::<AdminError>();
        let client_error = cause.downcast_ref::<weir_client::Error>();
        let description = match (admin_error, client_error) {
            (Some(error), _) => format_admin_error(error),
            // Omit the names of these requests, which are only preliminary steps.
            (
                _,
                Some(weir_client::Error::Server {
                    request: "LOOKUP" | "PARTITIONED_METADATA", message, ..
                }),
            ) if !message.is_empty() => message.clone(),
            _ => cause.to_string(),
        };
        // Many errors already include their cause in their message.
        if !text.ends_with(&description) {
            if !text.is_empty() {
                text.push_str(": ");
            }
            text.push_str(&description);
        }
        // These errors already include all their causes.
        if admin_error.is_some() || client_error.is_some() || cause.is::<ConfigError>() {
            break;
        }
    }
    text
}

/// Formats an admin API error without the request path, which the user did not choose.
fn format_admin_error(error: &AdminError) -> String {
    match error {
        AdminError::Refused { reason, .. } => reason.clone(),
        AdminError::Transport { reason, source, .. } => {
            // An error in the middle of a response has no URL.
            let location = source.url().map(|url| format!(" at {}", url.origin().ascii_serialization()));
            let failure = if source.is_connect() { "is unreachable" } else { "did not respond" };
            format!("weir{} {failure}: {reason}", location.unwrap_or_default())
        }
        other => other.to_string(),
    }
}

/// Returns a hint for errors that always have the same remedy.
fn hint(error: &anyhow::Error) -> Option<String> {
    error.chain().find_map(|cause| match (cause.downcast_ref::<AdminError>(), cause.downcast_ref()) {
        (Some(error), _) => admin_error_hint(error),
        (_, Some(error)) => client_error_hint(error),
        (None, None) => None,
    })
}

fn admin_error_hint(error: &AdminError) -> Option<String> {
    let question = match error {
        AdminError::Transport { source, .. }
            if source.is_connect() && source.url().is_some_and(|url| url.scheme() == "https") =>
        {
            "is weir running at that address, and is that its https:// port?"
        }
        AdminError::Transport { source, .. } if source.is_connect() => "is weir running at that address?",
        AdminError::Transport { source, .. } if source.is_timeout() => return None,
        AdminError::Transport { .. } | AdminError::Answer { .. } => {
            "is that weir's admin address? With TLS, it starts with https://."
        }
        AdminError::Certificate(_) => return Some(CERTIFICATE_HINT.to_owned()),
        AdminError::Refused { path, status, reason, .. } => {
            return rejection_hint(path, status.as_u16(), reason);
        }
        _ => return None,
    };
    Some(format!("{question} Set another one with --url or WEIR_URL"))
}

fn client_error_hint(error: &weir_client::Error) -> Option<String> {
    let question = match error {
        weir_client::Error::Connect { .. } => "is weir running at that address?",
        weir_client::Error::Protocol(_) => "is that weir's Pulsar address?",
        weir_client::Error::Closed(reason) if reason.ends_with("during the handshake") => {
            "is that weir's Pulsar address? With TLS, it starts with pulsar+ssl://."
        }
        weir_client::Error::Certificate(_) => return Some(CERTIFICATE_HINT.to_owned()),
        weir_client::Error::TopicEnded { source, .. } => return client_error_hint(source),
        weir_client::Error::Server { error: ServerError::AuthenticationError, .. } => {
            return Some(format!("{CREDENTIALS_HINT}; the server's log says why it refused"));
        }
        weir_client::Error::Server { error: ServerError::AuthorizationError, .. } => {
            return Some(PERMISSION_HINT.to_owned());
        }
        weir_client::Error::Server { message, .. } if is_missing_namespace(message) => {
            return Some(NAMESPACE_HINT.to_owned());
        }
        _ => return None,
    };
    Some(format!("{question} Set another one with --service-url or WEIR_SERVICE_URL"))
}

const CERTIFICATE_HINT: &str = "--tls-ca-file or WEIR_CLIENT_TLS_CA_FILE must name the authority of the server's \
     certificate, and that certificate must be valid for the URL's host; a client certificate must come from an \
     authority in the server's tls.client-ca-file";

const CREDENTIALS_HINT: &str = "pass a valid token with --token, --token-file or WEIR_TOKEN, or a certificate \
     with --tls-cert-file and --tls-key-file";

const PERMISSION_HINT: &str = "this role lacks a permission; use the credentials of another role, or ask a \
     superuser or the tenant's admin for a grant";

const TENANT_CLASS_HINT: &str = "a class without a tenant belongs to the superusers; a tenant's admin registers \
     with --tenant TENANT, and names the class CLASS@TENANT in other commands";

/// Hint for a missing namespace. The CLI has no command that creates one.
const NAMESPACE_HINT: &str = "public/default exists by default; create other namespaces with PUT \
         /admin/v2/namespaces/TENANT/NAMESPACE";

/// Returns whether an error message reports a missing namespace or tenant.
fn is_missing_namespace(reason: &str) -> bool {
    let reason = reason.to_ascii_lowercase();
    ["namespace ", "tenant "].iter().any(|word| reason.starts_with(word))
        && reason.ends_with("does not exist")
}

/// Returns a hint for a rejected request: how to get access, or the command that lists the existing resources.
fn rejection_hint(path: &str, status: u16, reason: &str) -> Option<String> {
    let segments: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    match (status, &segments[..]) {
        (401, _) => Some(format!(
            "{CREDENTIALS_HINT}. `weir token create` makes tokens; a server without [auth] prints its admin \
             token on first startup and stores it in the file `token` in its data directory"
        )),
        (403, ["weir", "v1", route, ..])
            if route.split('?').next() == Some("extensions") && reason.ends_with("requires a superuser") =>
        {
            Some(TENANT_CLASS_HINT.to_owned())
        }
        (403, ["weir", "v1", route, ..]) if route.starts_with("manifest") && reason.ends_with("requires a superuser") => {
            Some("a tenant's admin manages its part with --tenant TENANT".to_owned())
        }
        (403, ["weir", "v1", "tables", ..]) if reason.ends_with("requires a superuser") => {
            Some("a table without a tenant belongs to the superusers; a tenant's tables are named NAME@TENANT".to_owned())
        }
        (403, _) if reason.contains("is not authorized") => Some(PERMISSION_HINT.to_owned()),
        (429, _) => Some(
            "wait before trying again; the server's auth.failures-per-minute and auth.uploads-per-minute set \
             the limits"
                .to_owned(),
        ),
        (404, ["weir", "v1", "extensions", ..]) if reason.ends_with("is not registered") => {
            Some("weir extension list shows the registered classes".to_owned())
        }
        (404, ["weir", "v1", "quarantine", ..]) if reason.contains("quarantine") => {
            Some("weir quarantine list TOPIC shows the quarantined messages".to_owned())
        }
        (404, ["weir", "v1", "tables", ..]) if reason.ends_with("does not exist") => Some("weir table list shows the tables".to_owned()),
        (404, ["weir", "v1", "bindings"]) => Some("weir filter list shows the bindings".to_owned()),
        (404, ["admin", ..]) if is_missing_namespace(reason) => Some(NAMESPACE_HINT.to_owned()),
        (404, ["admin", "v2", _, tenant, namespace, ..]) => {
            let list = ShellCommand::new("weir topic list").arg(format!("{tenant}/{namespace}"));
            Some(format!("{list} shows the topics"))
        }
        _ => None,
    }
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
    fn quantities_have_readable_units() {
        let durations = [0, 850, 1254, 50_000_000, 90_000_000_000].map(Duration::from_nanos);
        assert_eq!(durations.map(format_duration), ["0 ns", "850 ns", "1.25 µs", "50 ms", "1.5 min"]);
        assert_eq!([1023, 192_600, 19_293_798].map(format_size), ["1023 B", "188 KiB", "18.4 MiB"]);
    }

    #[test]
    fn error_cause_is_printed_once() {
        #[derive(Debug, thiserror::Error)]
        #[error("x cannot be read: {source}")]
        struct Outer {
            source: std::io::Error,
        }
        let source = std::io::Error::other("it is gone");
        let error = anyhow::Error::from(Outer { source }).context("line 3");
        assert_eq!(format_error(&error), "line 3: x cannot be read: it is gone");
        let plain = anyhow::anyhow!("it is gone").context("x cannot be read");
        assert_eq!(format_error(&plain), "x cannot be read: it is gone");
    }
}
