//! The files of a manifest's tables, within the server's limits: their format in an export, and which ones a request has.

use std::path::Path;
use std::sync::Arc;

use anyhow::bail;
use bytes::Bytes;
use weir_client::Admin;
use weir_client::admin::model::{ManifestTable, TableList};
use weir_client::admin::routes::DownloadRows;
use weir_model::ErrorCode;
use weir_table::{FileOptions, PACKED_FORMAT, Table};
use weir_text::ShellCommand;

use crate::failure::Coded;
use crate::output;

/// Number of rows that are turned into JSON between two checks of the size.
const ROWS_PER_CHUNK: usize = 256;

/// A table of a manifest, and its file.
pub(super) struct TableFile<'a> {
    pub(super) table: &'a mut ManifestTable,
    pub(super) path: &'a Path,
    pub(super) bytes: Bytes,
}

/// Returns the file of a table, and sets its format. It is JSON Lines if those are exact and fit in `room`, which they
/// then use up. `limit` is the server's on a file.
pub(super) async fn download(
    admin: &Admin,
    table: &mut ManifestTable,
    limit: u64,
    room: &mut u64,
) -> anyhow::Result<Vec<u8>> {
    let packed = admin
        .download(DownloadRows { table: table.name.clone(), format: Some(PACKED_FORMAT.into()) })
        .await?;
    let options = FileOptions::new(table.key.as_deref().unwrap_or_default(), limit);
    // The server may have accepted the table under a higher limit.
    let parsed =
        Table::parse(&packed, FileOptions { format: Some(PACKED_FORMAT), max_bytes: u64::MAX, ..options })
            .map_err(|error| {
                let reason = format!(
                    "cannot export the table {}; if it has just changed, run the export again: {error}",
                    table.name
                );
                Coded(ErrorCode::Conflict, reason)
            })?;
    if let Some(lines) = to_json_lines(parsed.table, options, *room) {
        *room -= lines.len() as u64;
        return Ok(lines);
    }
    table.format = Some(PACKED_FORMAT.to_owned());
    Ok(packed)
}

fn to_json_lines(table: Table, options: FileOptions<'_>, room: u64) -> Option<Vec<u8>> {
    let (content, mut lines) = (table.content().clone(), Vec::new());
    for chunk in Arc::new(table).into_json_lines(ROWS_PER_CHUNK) {
        lines.extend_from_slice(chunk.as_bytes());
        if lines.len() as u64 > room {
            return None;
        }
    }
    let is_exact = Table::parse(&lines, options).is_ok_and(|parsed| *parsed.table.content() == content);
    // An empty file would look like a failed export.
    (is_exact && !lines.is_empty()).then_some(lines)
}

/// Returns the files to send, and sets their sizes. If they exceed the limit on a request, it leaves out some whose rows
/// the server has.
pub(super) fn select(
    mut files: Vec<TableFile<'_>>,
    server: &TableList,
    artifact_bytes: u64,
) -> anyhow::Result<Vec<Bytes>> {
    for file in &mut files {
        file.table.format = file.options(server).format_of(file.path, &file.bytes).map(str::to_owned);
    }
    // If the artifacts alone are too large, the server says so.
    let room = server.max_manifest_size.checked_sub(artifact_bytes).filter(|_| server.max_manifest_size > 0);
    let mut excess = files.iter().map(TableFile::size).sum::<u64>().saturating_sub(room.unwrap_or(u64::MAX));
    files.retain(|file| {
        let is_left_out = excess > 0 && file.is_active(server);
        if is_left_out {
            excess = excess.saturating_sub(file.size());
            if file.table.max_age.is_some() {
                output::note(&format!(
                    "warning: the table {} is not renewed, because the manifest is too large to send its unchanged file; use weir table put",
                    file.table.name
                ));
            }
        }
        !is_left_out
    });
    if excess > 0 {
        files.sort_by_key(|file| std::cmp::Reverse(file.size()));
        let mut commands = Vec::new();
        for file in &files {
            commands.extend((excess > 0).then(|| format!("`{}`", file.put_command())));
            excess = excess.saturating_sub(file.size());
        }
        bail!(
            "the new artifacts and tables together are larger than {}, the limit for one manifest; first run {}",
            output::format_size(server.max_manifest_size),
            commands.join(" and ")
        );
    }
    let take = |file: TableFile<'_>| {
        file.table.size = Some(file.size());
        file.bytes
    };
    Ok(files.into_iter().map(take).collect())
}

impl TableFile<'_> {
    fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn options<'a>(&'a self, server: &'a TableList) -> FileOptions<'a> {
        let ManifestTable { name, key, format, encoding, columns, .. } = &*self.table;
        FileOptions {
            key: key.as_deref().unwrap_or_else(|| crate::table_file::key_of(server, name)),
            format: format.as_deref(),
            encoding: encoding.as_deref(),
            columns: columns.as_deref(),
            max_bytes: server.max_size,
        }
    }

    /// Returns whether the server's active version has the rows of the file.
    fn is_active(&self, server: &TableList) -> bool {
        let Some(active) = server.tables.iter().find(|it| it.name == self.table.name && it.problem.is_none())
        else {
            return false;
        };
        Table::parse(&self.bytes, self.options(server))
            .is_ok_and(|it| weir_registry::digest_of(it.table.content()) == active.active.sha256)
    }

    fn put_command(&self) -> ShellCommand {
        let ManifestTable { name, key, format, encoding, columns, .. } = &*self.table;
        let columns = columns.as_ref().map(|names| names.join(","));
        let options =
            [("--key", key), ("--format", format), ("--encoding", encoding), ("--columns", &columns)];
        let given = options.into_iter().filter_map(|(option, value)| Some((option, value.as_ref()?)));
        let command = ShellCommand::new("weir table put").arg(name).arg(self.path.display());
        given.fold(command, |command, (option, value)| command.option(option, value))
    }
}
