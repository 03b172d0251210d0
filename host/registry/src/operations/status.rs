//! Status of registered extensions, for the CLI and the REST API.

use serde_json::Value;
use weir_runtime::Limits;
use weir_types::{Form, Key, Kind};

use crate::entry::Entry;
use crate::errors::Unavailable;
use crate::info::ExtensionInfo;
use crate::records::Registration;
use crate::state::State;

/// Returns the status of an entry, with its statistics and limits.
pub(crate) fn info_of(state: &State, entry: &Entry) -> ExtensionInfo {
    let Registration { key, active, .. } = &entry.registration;
    let counts = match (key.scope.group(), &entry.opened) {
        (Some(_), Ok(version)) => version.counts(),
        _ => state.totals.of(&key.class, &active.version),
    };
    let mut info = entry.info(counts);
    let set_by = if state.set_by_file(&key.class) { "file" } else { "rest" };
    info.config_set_by = info.config.is_some().then(|| set_by.to_owned());
    if let Some(loader) = state.loader.as_ref().filter(|_| !entry.is_built_in()) {
        let Limits { deadline, memory, grants } = loader.options.limits_of(Some(&key.class));
        info.deadline_micros = u64::try_from(deadline.as_micros()).ok();
        if active.form == Form::Component {
            (info.memory_limit, info.grants) = (Some(memory), grants.list());
        }
    }
    if let Some(reference) = entry.refers_to() {
        info.config.clone_from(&reference.config);
        info.config_set_by = None;
        if let Err(unavailable) = check_key_available(
            state,
            &Key::installed(reference.class.clone()),
            Kind::Filter,
            reference.config.as_ref(),
        ) {
            info.summary.state = format!("waits: {unavailable}");
        }
    }
    info
}

/// Implements [`Registry::check_key_available`](crate::Registry::check_key_available).
pub(crate) fn check_key_available(
    state: &State,
    key: &Key,
    kind: Kind,
    config: Option<&Value>,
) -> Result<(), Unavailable> {
    let entry = state.table.get(key).ok_or_else(|| Unavailable::Missing { class: key.class.clone() })?;
    entry.check_available(kind, config)
}
