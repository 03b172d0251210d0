//! Reading the file of a lookup table.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use weir_client::admin::model::TableList;

use super::output;

/// Returns the key column of a table that the server has.
pub(super) fn key_of<'a>(server: &'a TableList, table: &str) -> &'a str {
    let known = server.tables.iter().find(|it| it.name == table);
    known.and_then(|it| it.active.columns.first()).map_or("", String::as_str)
}

/// Reads a table's file, or standard input for `-`. Stops as soon as that is known to exceed `limit`.
pub(super) fn read(path: &Path, limit: u64) -> anyhow::Result<Bytes> {
    let is_stdin = path == Path::new("-");
    let name = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
    let read = || -> io::Result<Option<Vec<u8>>> {
        if !is_stdin && path.metadata()?.len() > limit {
            return Ok(None);
        }
        let input: Box<dyn Read> = if is_stdin { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
        let mut bytes = Vec::new();
        Ok((input.take(limit.saturating_add(1)).read_to_end(&mut bytes)? as u64 <= limit).then_some(bytes))
    };
    match read().with_context(|| format!("cannot read {name}"))? {
        Some(bytes) => Ok(bytes.into()),
        None => bail!(
            "{name} is larger than {}, the limit for a table (plugins.max-artifact-size)",
            output::format_size(limit)
        ),
    }
}
