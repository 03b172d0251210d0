//! Former names of configuration keys and log targets. They are released, so every source still accepts them.

use std::collections::BTreeMap;

use serde::Serialize;
use toml::{Table, Value};

/// Section, former name and current name of each renamed key.
pub(super) const RENAMED: [(&str, &str, &str); 7] = [
    ("broker", "withhold-first-pause", "withhold-initial-backoff"),
    ("broker", "withhold-longest-pause", "withhold-max-backoff"),
    ("limits", "all-deliveries", "total-pending-deliveries"),
    ("limits", "judging-threads", "filter-threads"),
    ("plugins", "folder", "directory"),
    ("plugins", "replay-longest", "replay-timeout"),
    ("plugins", "trial-broken", "trial-max-failure-rate"),
];

/// Returns `path` with the current name of its key.
pub(super) fn current(path: &[String]) -> Vec<String> {
    match RENAMED.iter().find(|(section, former, _)| path == [*section, *former]) {
        Some((section, _, name)) => vec![(*section).to_owned(), (*name).to_owned()],
        None => path.to_vec(),
    }
}

/// Returns the former dotted name of a dotted key, if it was renamed.
pub fn former(key: &str) -> Option<String> {
    let renamed = RENAMED.iter().find(|(section, _, name)| key.split_once('.') == Some((section, name)));
    renamed.map(|(section, former, _)| format!("{section}.{former}"))
}

/// Moves values from former names to current ones. Returns the key and the reason for each former name that
/// contradicts the current one.
pub(super) fn upgrade(table: &mut Table) -> Vec<(String, String)> {
    let mut conflicts = Vec::new();
    for (section, former, name) in RENAMED {
        let Some(Value::Table(keys)) = table.get_mut(section) else { continue };
        let Some(value) = keys.remove(former) else { continue };
        if *keys.entry(name).or_insert_with(|| value.clone()) != value {
            let reason =
                format!("is the former name of `{name}`, which has a different value; remove one of them");
            conflicts.push((format!("{section}.{former}"), reason));
        }
    }
    conflicts
}

/// Formats a configuration as TOML. Renamed keys have their former names, because scripts read and edit this
/// output. A comment gives the current name.
pub fn to_toml(config: &impl Serialize) -> Result<String, toml::ser::Error> {
    let mut text = toml::to_string(config)?;
    for (section, former, name) in RENAMED {
        let key = format!("\n{name} = ");
        let start = text.find(&format!("\n[{section}]\n")).unwrap_or(0);
        if let Some(at) = text[start..].find(&key).map(|at| start + at) {
            text.replace_range(at..at + key.len(), &format!("\n# Standard name: {name}\n{former} = "));
        }
    }
    Ok(text)
}

/// Converts a configuration to JSON, with renamed keys under both names.
pub fn to_json(config: &impl Serialize) -> serde_json::Result<serde_json::Value> {
    let mut json = serde_json::to_value(config)?;
    for (section, former, name) in RENAMED {
        json[section][former] = json[section][name].clone();
    }
    Ok(json)
}

/// Former parent, current parent and names of the modules that log and have moved.
const MOVED_MODULES: [(&str, &str, &[&str]); 8] = [
    ("weir_admin", "weir_admin::http", &["access", "listener"]),
    ("weir_admin", "weir_admin::weir", &["extensions", "history", "logs", "replay"]),
    ("weir_filter", "weir_rocketmq", &["group_filters"]),
    ("weir_pulsar_gateway", "weir_pulsar_gateway::check", &["verification"]),
    ("weir_pulsar_gateway", "weir_pulsar_gateway::cluster", &["index_acks"]),
    (
        "weir_pulsar_gateway",
        "weir_pulsar_gateway::delivery",
        &["admission", "advice", "dead_letter", "filtered", "subscriptions"],
    ),
    ("weir_pulsar_gateway", "weir_pulsar_gateway::listing", &["topic_cache", "topic_watch"]),
    ("weir_pulsar_gateway", "weir_pulsar_gateway::tools", &["grants", "roles"]),
];

/// Former log targets, each with those that have taken over all or part of it.
const REPLACED_TARGETS: [(&str, &[&str]); 16] = [
    ("weir_extension", &["weir_registry", "weir_runtime"]),
    ("weir_gateway", &["weir_rocketmq"]),
    ("weir::rocketmq", &["weir_rocketmq"]),
    ("weir::pulsar", &["weir_pulsar"]),
    ("weir::admin", &["weir_admin"]),
    ("weir_admin::access", &["weir_admin::http::access"]),
    ("weir_admin::listener", &["weir_admin::http::listener"]),
    ("weir_admin::extensions", &["weir_admin::weir::extensions"]),
    ("weir_admin::history", &["weir_admin::weir::history"]),
    ("weir_admin::logs", &["weir_admin::weir::logs"]),
    ("weir_admin::replay", &["weir_admin::weir::replay"]),
    ("weir::serve", &["weir_server::serve"]),
    ("weir::cli", &["weir_cli"]),
    ("weir_pulsar::gateway", &["weir_pulsar_gateway"]),
    ("weir_broker", &["weir_inspect"]),
    ("weir_store", &["weir_bucket"]),
];

/// Returns the log targets that `former` once selected, and no longer does. A target selects all that begin with it.
pub(super) fn log_targets(former: &str) -> Vec<String> {
    let mut targets = Vec::from_iter(replacing_crates(former).iter().copied().map(str::to_owned));
    for (old_parent, new_parent, modules) in MOVED_MODULES {
        for module in modules {
            let (old, new) = (format!("{old_parent}::{module}"), format!("{new_parent}::{module}"));
            if let Some(rest) = former.strip_prefix(&old) {
                targets.push(new + rest);
            } else if old.starts_with(former) && !new.starts_with(former) {
                targets.push(new);
            }
        }
    }
    targets
}

fn replacing_crates(former: &str) -> &'static [&'static str] {
    REPLACED_TARGETS.iter().find(|(name, _)| *name == former).map(|(_, targets)| *targets).unwrap_or_default()
}

/// Returns each former log target with its current ones, separated by commas, for the manual.
pub fn former_log_targets() -> BTreeMap<String, String> {
    let mut targets = BTreeMap::new();
    for (former, current) in REPLACED_TARGETS {
        targets.insert(former.to_owned(), current.join(", "));
    }
    for (old_parent, new_parent, modules) in MOVED_MODULES {
        for module in modules {
            targets.insert(format!("{old_parent}::{module}"), format!("{new_parent}::{module}"));
        }
    }
    targets
}
