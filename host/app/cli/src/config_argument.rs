//! An extension's configuration as a command-line argument.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, anyhow};
use serde_json::Value;
use weir_text::json::from_slice;

/// Parses a configuration given as inline JSON or as the path of a JSON file.
pub(super) fn read_config(argument: &str) -> anyhow::Result<Value> {
    if argument.trim_start_matches('\u{feff}').trim_start().starts_with(['{', '[', '"']) {
        return from_slice(argument.as_bytes()).context("the configuration is not valid JSON");
    }
    match weir_text::read(Path::new(argument)) {
        Ok(text) => from_slice(text.as_bytes()).with_context(|| format!("{argument} is not valid JSON")),
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            Err(anyhow!("cannot read {argument}: {error}"))
        }
        // A configuration can be any JSON value, such as `5` or `true`.
        Err(error) => from_slice(argument.as_bytes()).map_err(|_not_json| {
            anyhow!(
                "{argument:?} is neither JSON, such as '{{\"minutes\": 30}}', nor a readable file: \
                     {error}"
            )
        }),
    }
}
