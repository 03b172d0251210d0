//! Validation of the extensions that the configuration file names. Every setting that names a class uses this
//! check.

use serde_json::Value;
use weir_text::{Reason, reason};
use weir_types::{ClassName, Kind};

use crate::errors::format_kinds;
use crate::plugin_files::{FileRejection, Mismatch};
use crate::schema::check_config_limits;
use crate::state::State;

/// Whether a class has the kind that the configuration file requires and accepts the configuration given
/// there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigCheck {
    /// The class has the required kind and accepts the configuration.
    Valid,
    /// The configuration file must be corrected, for the given reason.
    Invalid(Reason),
    /// The result depends on something outside the configuration file: the class is not registered, failed to
    /// load, failed when called, or has no valid configuration set through the REST API.
    Unknown(String),
}

pub(crate) fn check_config(
    state: &State,
    class: &ClassName,
    kind: Option<Kind>,
    config: Option<&Value>,
) -> ConfigCheck {
    let of_class = state.loader.as_ref().and_then(|loader| loader.options.config_of(class));
    let in_file = config.or(of_class.as_ref());
    if let Some(Err(reason)) = in_file.map(check_config_limits) {
        return ConfigCheck::Invalid(reason!("{class} rejects this configuration: {reason}"));
    }
    let Some(entry) = state.classes.installed(class) else { return check_unregistered(state, class, kind) };
    let version = match &entry.opened {
        Ok(version) => version,
        Err(reason) => return ConfigCheck::Unknown(format!("{class} is not loaded: {reason}")),
    };
    if let Some(expected) = kind.filter(|kind| !version.implements(*kind)) {
        let found = format_kinds(&version.description().kinds);
        return ConfigCheck::Invalid(reason!("{class} is a {found}; expected a {expected}"));
    }
    let rejection = match config {
        Some(config) => version.configured(config).err(),
        None => entry.default.as_ref().err().cloned(),
    };
    let by_file = config.is_some() || state.set_by_file(class);
    match rejection {
        None => ConfigCheck::Valid,
        // The class is not used yet, and a future binding may supply a configuration.
        Some(_) if config.is_none() && entry.config.is_none() && kind.is_none() => ConfigCheck::Valid,
        Some(rejection) if by_file && !rejection.call_failed => {
            ConfigCheck::Invalid(reason!("{class} rejects this configuration: {rejection}"))
        }
        Some(rejection) if config.is_none() && entry.config.is_none() => {
            ConfigCheck::Unknown(format!("{class} requires a configuration but has none: {rejection}"))
        }
        Some(rejection) => ConfigCheck::Unknown(format!("{class} rejects its configuration: {rejection}")),
    }
}

fn check_unregistered(state: &State, class: &ClassName, kind: Option<Kind>) -> ConfigCheck {
    let writer = state.lock();
    let class_rejections =
        writer.files.rejections().filter(|rejection| rejection.file.class.as_ref() == Some(class));
    let is_invalid = |mismatch: Option<Mismatch>| match mismatch {
        Some(Mismatch::Kind) => kind.is_some(),
        Some(Mismatch::Configuration) => state.set_by_file(class),
        None => false,
    };
    // Prefer a rejection that requires a change to the configuration file over one that may resolve by
    // itself.
    let Some(FileRejection { file, mismatch, .. }) =
        class_rejections.max_by_key(|rejection| is_invalid(rejection.mismatch))
    else {
        return ConfigCheck::Unknown(format!(
            "{class} is not registered, and no file in the plugin directory provides it"
        ));
    };
    let message = format!("{class} is not registered: {} was rejected: {}", file.path.display(), file.reason);
    if is_invalid(*mismatch) { ConfigCheck::Invalid(message.into()) } else { ConfigCheck::Unknown(message) }
}
