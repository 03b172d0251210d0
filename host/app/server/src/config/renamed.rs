//! Former names of configuration keys. `weir config print` has written them, so saved configurations have them.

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

/// Section and name of a key that has no effect, because a state is always required.
pub(super) const IGNORED: [&str; 2] = ["gateway", "state-required"];

/// Section and name of a key that is only read to adopt what its directory holds.
pub(super) const ADOPTED: [&str; 2] = ["gateway", "registrations"];

/// Returns `path` with the current name of its key.
pub(super) fn current(path: &[String]) -> Vec<String> {
    match RENAMED.iter().find(|(section, former, _)| path == [*section, *former]) {
        Some((section, _, name)) => vec![(*section).to_owned(), (*name).to_owned()],
        None => path.to_vec(),
    }
}

/// Returns the former dotted name of a dotted key, if it was renamed.
pub(super) fn former(key: &str) -> Option<String> {
    let renamed = RENAMED.iter().find(|(section, _, name)| key.split_once('.') == Some((section, name)));
    renamed.map(|(section, former, _)| format!("{section}.{former}"))
}

/// Moves values from former names to current ones. Returns the key and the reason for each former name that
/// contradicts the current one.
pub(super) fn upgrade(table: &mut Table) -> Vec<(String, String)> {
    let [section, ignored] = IGNORED;
    if let Some(Value::Table(keys)) = table.get_mut(section) {
        keys.remove(ignored);
    }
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
