//! The error that ends a command: its text, its code and its hint, for people or as JSON.

mod codes;
mod hints;

use std::borrow::Cow;
use std::io::Write as _;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use http::StatusCode;
use serde_json::{Value, json};
use weir_client::AdminError;
use weir_client::admin::model::ErrorCode;
use weir_server::config::ConfigError;
use weir_text::{escape, escape_json};

pub(super) use self::codes::code_of;
use self::hints::hint;
use crate::output::Format;

/// An error that the command line words itself, with its code. One about the input needs none.
#[derive(Debug, thiserror::Error)]
#[error("{1}")]
pub(super) struct Coded(pub(super) ErrorCode, pub(super) String);

/// The error of a rollback that is stored, but whose later steps are not done.
#[derive(Debug)]
pub(super) struct Unfinished(pub(super) ErrorCode, pub(super) String);

impl std::fmt::Display for Unfinished {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}. The rollback itself is done, so do not repeat it", self.1)
    }
}

impl std::error::Error for Unfinished {}

/// The error of a rollback that an instance has not confirmed. Scripts know it by the same status as for other changes.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Unconfirmed(pub(super) Unfinished);

/// Writes an error and any hint to standard error. It has `default_code` if none of its causes has a kind.
pub(super) fn print(error: &anyhow::Error, default_code: ErrorCode, format: Format) {
    let (description, hint) = (format_error(error), hint(error));
    match format {
        Format::Table => {
            // Only this error spans several lines, and it escapes each of them itself.
            let is_list = matches!(error.downcast_ref(), Some(ConfigError::Invalid(_)));
            let description = if is_list { description.as_str().into() } else { escape(&description) };
            let hint = hint.map(|hint| format!("\n{}", escape(&hint))).unwrap_or_default();
            let _write_result = writeln!(std::io::stderr(), "weir: {description}{hint}");
        }
        Format::Json => {
            let code = code_of(error).unwrap_or(default_code);
            write_json_error(&error_to_json(error, code, &description, hint.as_deref()));
        }
    }
}

/// Writes a usage error as JSON and returns exit code 2.
pub(super) fn print_usage_error(error: &clap::Error) -> ExitCode {
    let text = error.render().to_string();
    // Clap's first paragraph is the error. The others are tips and the usage line.
    let mut paragraphs = text.split("\n\n").map(|text| text.split_whitespace().collect::<Vec<_>>().join(" "));
    let description = paragraphs.next().unwrap_or_default();
    let usage = paragraphs.find_map(|text| text.strip_prefix("Usage: ").map(str::to_owned));
    write_json_error(
        &json!({ "error": description.trim_start_matches("error: "), "code": ErrorCode::Invalid, "usage": usage }),
    );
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

/// Converts an error to JSON: the message, plus fields that a program can branch on.
fn error_to_json(error: &anyhow::Error, code: ErrorCode, description: &str, hint: Option<&str>) -> Value {
    let mut value = json!({ "error": description, "code": code });
    if let Some(hint) = hint {
        value["hint"] = hint.into();
    }
    if let Some(notes) = crate::output::held_notes() {
        value["notes"] = notes.into();
    }
    for cause in error.chain() {
        if let Some(status) = cause.downcast_ref::<AdminError>().and_then(AdminError::status) {
            value["status"] = status.as_u16().into();
        }
        if cause.is::<Unconfirmed>() {
            value["status"] = StatusCode::GATEWAY_TIMEOUT.as_u16().into();
        }
        if cause.is::<Unfinished>()
            || cause.is::<Unconfirmed>()
            || cause.downcast_ref().is_some_and(AdminError::is_stored)
        {
            value["stored"] = true.into();
        }
        // An error of Pulsar's binary protocol has Pulsar's name for it.
        let client_error = match cause.downcast_ref() {
            Some(weir_client::Error::TopicEnded { source, .. }) => Some(&**source),
            other => other,
        };
        if let Some(weir_client::Error::Server { error, .. }) = client_error {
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

#[cfg(test)]
mod tests {
    use super::*;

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
