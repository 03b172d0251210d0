//! The file of a lookup table that someone puts.

use weir_commit::Proposal;
use weir_model::{AuditRecord, TableDetails};
use weir_registry::NewTable;
use weir_table::{FileOptions, Parsed, Table, TableName};

use crate::context::{Instance, Requester};
use crate::error::{ErrorKind, PlanError, PlanResult};

/// What a request says about a file.
pub struct FileSettings {
    /// Without it, the table keeps its key column.
    pub key: Option<String>,
    /// The value of `--format`.
    pub format: Option<String>,
    /// The value of `--encoding`.
    pub encoding: Option<String>,
    /// The columns of a file without a header.
    pub columns: Option<Vec<String>>,
}

/// Returns the rows of a file, and the warnings about it. Blocks.
pub fn parse(
    requester: &Requester,
    name: &TableName,
    file: &[u8],
    settings: &FileSettings,
) -> Result<(NewTable, Vec<String>), String> {
    let known = requester
        .instance
        .extensions
        .table(name.as_str())
        .and_then(|it| it.active.columns.into_iter().next());
    let key = settings
        .key
        .as_deref()
        .or(known.as_deref())
        .ok_or_else(|| format!("the table {name} is new, so it needs a key column (--key)"))?;
    let options = FileOptions {
        key,
        format: settings.format.as_deref(),
        encoding: settings.encoding.as_deref(),
        columns: settings.columns.as_deref(),
        max_bytes: requester.instance.max_artifact_size,
    };
    let Parsed { table, warnings } =
        Table::parse(file, options).map_err(|error| format!("the file is not a valid table: {error}"))?;
    let new = NewTable::new(table, format!("a request from {}", requester.address));
    Ok((
        new.matched_to(&requester.instance.extensions, name),
        warnings.iter().map(ToString::to_string).collect(),
    ))
}

/// Refuses a file that is too large.
pub fn check_size(instance: &Instance, size: u64, format: Option<&str>) -> PlanResult<()> {
    match weir_table::max_file_bytes(format, instance.max_artifact_size) {
        limit if size > limit => Err(PlanError::new(
            ErrorKind::TooLarge,
            format!("the file is {size} bytes, the limit is {limit} (plugins.max-artifact-size)"),
        )),
        _ => Ok(()),
    }
}

/// Returns the tenant in the name of a table.
pub fn tenant_of(name: &str) -> Option<String> {
    Some(name.split_once('@')?.1.to_owned())
}

/// Returns the audit record of a change in a proposal.
pub fn record(action: &str, name: &TableName, proposal: &Proposal) -> AuditRecord {
    let table = proposal.classes.registry().table(name.as_str());
    AuditRecord {
        action: action.to_owned(),
        target: name.to_string(),
        tenant: name.tenant().map(str::to_owned),
        sha256: table.as_ref().map(|table| table.active.sha256.clone()),
        detail: table.map(|TableDetails { active, max_age, .. }| {
            let limit = max_age.map(|seconds| format!(", maximum age: {seconds} s"));
            format!("rows: {}{}", active.rows, limit.unwrap_or_default())
        }),
        ..AuditRecord::default()
    }
}
