//! A lookup table as a manifest gives it.

use bytes::Bytes;
use serde::Deserialize;
use weir_registry::NewTable;
use weir_table::TableName;

use super::options::Options;
use crate::context::Requester;
use crate::tables::{FileSettings, check_size, parse};

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct TableItem {
    name: TableName,
    key: Option<String>,
    format: Option<String>,
    encoding: Option<String>,
    columns: Option<Vec<String>>,
    size: Option<usize>,
    max_age: Option<u64>,
    /// Ignored, so that an export can be sent back.
    #[serde(default, rename = "has-file")]
    _has_file: bool,
}

#[derive(Clone)]
pub(super) struct WantedTable {
    pub(super) name: TableName,
    pub(super) key: Option<String>,
    pub(super) rows: Option<NewTable>,
    /// Whether an export has written the file, which therefore cannot have lost rows.
    pub(super) is_packed: bool,
    pub(super) warnings: Vec<String>,
    pub(super) max_age: Option<u64>,
}

impl TableItem {
    /// Takes its file from `files`, and parses it. `room` is what is left of the memory for all rows. Blocks.
    pub(super) fn read(
        self,
        files: &mut Bytes,
        room: &mut u64,
        requester: &Requester,
        options: &Options,
    ) -> Result<WantedTable, String> {
        let Self { name, key, format, encoding, columns, size, max_age, .. } = self;
        let settings = FileSettings { key, format, encoding, columns };
        if let Some(size) = size.filter(|size| *size > files.len()) {
            return Err(format!("the body ends before the {size} bytes of its file"));
        }
        let file = size.map(|size| files.split_to(size));
        // An error in the file could reveal the key column of someone else's table.
        options.check_tenant(name.tenant(), ", whose tables are named NAME@TENANT")?;
        check_size(&requester.instance, size.unwrap_or(0) as u64, settings.format.as_deref())
            .map_err(|error| error.reason)?;
        let (mut rows, warnings) =
            file.map(|file| parse(requester, &name, &file, &settings)).transpose()?.unzip();
        if let Some(rows) = &mut rows {
            // The rows of the active version are in memory already.
            let (details, active) = (rows.details(), requester.instance.extensions.table(name.as_str()));
            let is_active =
                active.is_some_and(|it| it.problem.is_none() && it.active.sha256 == details.sha256);
            *room = room.checked_sub(if is_active { 0 } else { details.size }).ok_or(
                "the tables together are too large for one manifest; put some with `weir table put`",
            )?;
            (rows.source, rows.is_from_manifest, rows.force) =
                (format!("a manifest from {}", requester.address), true, options.force);
        }
        let is_packed = weir_table::is_packed(settings.format.as_deref());
        Ok(WantedTable {
            name,
            key: settings.key,
            rows,
            is_packed,
            warnings: warnings.unwrap_or_default(),
            max_age,
        })
    }
}
