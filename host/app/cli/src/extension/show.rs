//! The table of `weir extension show`. It leaves out what is absent; the JSON output has every field.

use std::time::Duration;

use serde_json::Value;
use weir_client::admin::model::{Extension, build_label};
use weir_text::ShellCommand;

use crate::candidate::term;
use crate::output::{self, Table, format_duration, format_size, format_time, pluralize};

/// Number of previous and of rolled-back versions shown.
const MAX_VERSIONS: usize = 3;

/// Number of characters shown of a configuration.
const MAX_CONFIG_CHARS: usize = 200;

/// A name and a value. A row with an empty value is not printed.
type Row = (&'static str, String);

pub(super) fn print(extension: &Extension) {
    let details = Value::Object(extension.other.clone());
    let rows = [
        identity(extension, &details),
        settings(&details),
        usage(&details["counts"]),
        versions(&extension.class, &details),
    ];
    let mut table = Table::default();
    table.pairs(rows.into_iter().flatten().filter(|(_, value)| !value.is_empty()));
    table.pairs(super::last_error_text(extension).map(|error| ("last error", error)));
    table.print();
}

fn identity(extension: &Extension, details: &Value) -> Vec<Row> {
    let Extension { class, kinds, form, version, since, source, crc32, sha256, .. } = extension;
    let artifact = join([
        Some(form.clone()),
        positive(&details["size"]).map(format_size),
        details["contract"]
            .as_str()
            .filter(|text| !text.is_empty())
            .map(|contract| format!("contract {contract}")),
        (!crc32.is_empty()).then(|| format!("crc32 {crc32}")),
    ]);
    let code = join([
        match text(&details["code"]) {
            "winch" => Some("not optimized yet".to_owned()),
            "cranelift" => Some("optimized".to_owned()),
            _ => None,
        },
        micros(&details["counts"]["compile-micros"]).map(|time| format!("loaded in {time}")),
        details["code-note"].as_str().map(str::to_owned),
    ]);
    vec![
        ("class", class.clone()),
        ("kind", kinds.join(", ")),
        ("version", build_label(version, sha256)),
        ("state", extension.state_text()),
        ("source", join([Some(source.clone()), Some(format!("since {}", format_time(*since)))])),
        ("form", artifact),
        ("refers to", text(&details["refers-to"]).to_owned()),
        ("sha256", sha256.clone()),
        ("code", code),
    ]
}

/// Returns a configuration as one line, which is shortened if it is long.
pub(super) fn config_text(config: &Value) -> String {
    output::shorten(&config.to_string(), MAX_CONFIG_CHARS)
}

fn replaced_config(replaced: &Value) -> Row {
    let name = match text(&replaced["state"]) {
        "undone" => "undone configuration",
        "active" => "restored configuration",
        _ => "previous configuration",
    };
    let until = replaced["until"].as_u64().map_or_else(|| "-".to_owned(), format_time);
    let label = build_label("", text(&replaced["sha256"]));
    (name, format!("{label}, replaced at {until}: {}", config_text(&replaced["config"])))
}

fn settings(details: &Value) -> Vec<Row> {
    let origin = details["config-set-by"].as_str().map(|by| match by {
        "file" => "in the configuration file",
        _ => "through the API",
    });
    let config = match (details.get("config"), origin) {
        (None, _) => String::new(),
        (Some(Value::Null), None) => "none (defaults to {})".to_owned(),
        (Some(Value::Null), Some(by)) => format!("hidden (set {by})"),
        (Some(config), Some(by)) => format!("{} (set {by})", config_text(config)),
        (Some(config), None) => config_text(config),
    };
    let names = |key: &str| items(&details[key]).iter().map(text).collect::<Vec<_>>().join(", ");
    let limits = join([
        micros(&details["deadline-micros"]).map(|time| format!("{time} per message or listing")),
        positive(&details["memory-limit"]).map(|bytes| format!("{} per instance", format_size(bytes))),
    ]);
    let overrides = items(&details["overridden-by"]).iter();
    let overrides = overrides
        .map(|it| ("overridden", format!("by {}: {}", text(&it["user"]), config_text(&it["config"]))));
    let rest = [("reads", names("reads")), ("limits", limits), ("grants", names("grants"))];
    let history = items(&details["config-history"]).iter().map(replaced_config);
    [("configuration", config)].into_iter().chain(overrides).chain(history).chain(rest).collect()
}

fn usage(counts: &Value) -> Vec<Row> {
    let count = |key: &str, label: &str| positive(&counts[key]).map(|number| format!("{number} {label}"));
    let time = |key: &str, label: &str| micros(&counts[key]).map(|time| format!("{label} {time}"));
    let per_message =
        positive(&counts["micros"]).zip(positive(&counts["messages"])).map(|(micros, messages)| {
            format!("{} per message", format_duration(Duration::from_micros(micros).div_f64(messages as f64)))
        });
    let messages = join([
        count("accepted", "accepted"),
        count("rejected", "rejected"),
        count("rescheduled", "rescheduled"),
        count("broke", "failed"),
        per_message,
    ]);
    let calls = join([
        counts["calls"].as_u64().map(|calls| format!("{calls} since startup")),
        time("p50-micros", "median"),
        time("p99-micros", "p99"),
        time("micros", "total"),
        count("late-calls", "late"),
        count("calls-away", "hung"),
    ]);
    let kinds = counts["broken-calls"].as_object().into_iter().flatten();
    let failed_calls = join(
        kinds
            .map(|(kind, calls)| Some(format!("{calls} {kind}")))
            .chain([count("passed-alone", "passed on retry")]),
    );
    vec![
        ("messages", messages),
        ("listings", join([count("answered", "answered")])),
        ("calls", calls),
        ("failed calls", failed_calls),
        ("last failure", text(&counts["last-broke"]).to_owned()),
        ("instances", join([count("instances", "live"), positive(&counts["memory"]).map(format_size)])),
    ]
}

fn versions(class: &str, details: &Value) -> Vec<Row> {
    let label = |version: &Value| build_label(text(&version["version"]), text(&version["sha256"]));
    let mut rows = Vec::new();
    if let trial @ Value::Object(_) = &details["trial"] {
        let fallback = match trial["of-configuration"] == true {
            true => "the previous configuration".to_owned(),
            false => build_label(text(&trial["last-good"]), text(&trial["last-good-sha256"])),
        };
        let (evaluated, needed, failed) = (&trial["judged"], &trial["messages"], &trial["broke"]);
        rows.push((
            "trial",
            format!("{evaluated} of {needed} evaluated, {failed} failed; falls back to {fallback}"),
        ));
    }
    if let Some(restored) = details["unaccepted-rollback"].as_str() {
        let accept = ShellCommand::new("weir extension rollback").arg(class).flags("--accept");
        let advice = format!(
            "a failed trial has restored this {restored}; subscriptions that may never have run with it pause until you \
             correct it, or run `{accept}`"
        );
        rows.push(("rollback", advice));
    }
    rows.extend(
        details["notes"].as_array().into_iter().flatten().map(|note| ("note", text(note).to_owned())),
    );
    if let candidate @ Value::Object(_) = &details["candidate"] {
        rows.push(("candidate", format!("{}, {}", label(candidate), term(text(&candidate["state"])))));
    }
    let time = |millis: &Value| millis.as_u64().map_or_else(|| "-".to_owned(), format_time);
    let mut list = |name, versions: &[Value], describe: &dyn Fn(&Value) -> String| {
        rows.extend(
            versions
                .iter()
                .take(MAX_VERSIONS)
                .map(|version| (name, format!("{} {}", label(version), describe(version)))),
        );
        if let older @ 1.. = versions.len().saturating_sub(MAX_VERSIONS) {
            rows.push((
                name,
                format!("and {} (see -o json)", pluralize(older as u64, "older version", "older versions")),
            ));
        }
    };
    list("previous", items(&details["kept"]), &|version| format!("until {}", time(&version["until"])));
    list("rolled back", items(&details["taken-back"]), &|version| {
        format!("at {}: {}", time(&version["at"]), text(&version["reason"]))
    });
    rows
}

fn join(parts: impl IntoIterator<Item = Option<String>>) -> String {
    parts.into_iter().flatten().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn positive(value: &Value) -> Option<u64> {
    value.as_u64().filter(|number| *number > 0)
}

fn micros(value: &Value) -> Option<String> {
    positive(value).map(|micros| format_duration(Duration::from_micros(micros)))
}
