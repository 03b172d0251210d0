//! Environment variables that stand in for options.

use std::ffi::OsString;

use anyhow::anyhow;

/// Returns the option's value, falling back to the environment variable `name` if it is not empty.
pub(super) fn option_or_env(option: Option<&String>, name: &str) -> anyhow::Result<Option<String>> {
    if let Some(option) = option {
        return Ok(Some(option.clone()));
    }
    let text = |value: OsString| value.into_string().map_err(|_value| anyhow!("{name} is not valid UTF-8"));
    env_var(name).map(text).transpose()
}

/// Returns an environment variable unless it is empty. Variables are not read through clap, which would show
/// an option set by a variable as part of the command's required usage.
pub(super) fn env_var(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}
