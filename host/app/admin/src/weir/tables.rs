//! Admin routes for lookup tables.

use std::iter::once;
use std::slice::from_ref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};
use weir_commit::Proposal;
use weir_model::{ErrorCode, RestoredTable, TableChange, TableDetails, TableList, TableOptions};
use weir_plan::listings::Compared;
use weir_plan::recovery::{Subject, Undone};
use weir_plan::tables::{FileSettings, check_size, parse, record, tenant_of};
use weir_plan::{audit, table_uses};
use weir_registry::{NewTable, Registry, TableError};
use weir_table::{Table, TableName};

use super::commit::in_turn;
use super::recovery::{RollbackResponse, Stored};
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::auth::refuse_read_only;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{NoBody, QueryParams};
use crate::http::ndjson;
use crate::http::route_builder::{Api, get, post};
use crate::http::signature::Content;
use crate::{Admin, MAX_UPLOADS};

/// Time that a change waits for the other instances, which have to download and index the rows.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);

/// Number of rows in one chunk of an export.
const ROWS_PER_CHUNK: usize = 256;

pub(crate) fn routes() -> Api {
    let one = get(show, "Get a lookup table's versions and uses")
        .put(put, "Create, replace or renew a lookup table")
        .file("CSV, TSV or JSON, which may be compressed with gzip")
        .delete(remove, "Remove a lookup table that nothing reads");
    let row = Content::json::<Map<String, Value>>();
    let rows = Content::lines::<Map<String, Value>>();
    Api::new()
        .route("/tables", get(list, "List the lookup tables"))
        .route("/tables/{table}", one)
        .route("/tables/{table}/rollback", post(roll_back, "Restore a lookup table's previous version"))
        .route("/tables/{table}/row", get(get_row, "Get the row with a key").returns(row))
        .route(
            "/tables/{table}/rows",
            get(export, "Download all rows of a lookup table").returns(rows).returns(Content::Bytes),
        )
}

impl From<TableError> for ApiError {
    fn from(error: TableError) -> Self {
        match error {
            TableError::Missing(_) => Self::not_found(error.to_string()).with_code(ErrorCode::MissingTable),
            TableError::NeedsForce(_) => Self::conflict(error.to_string()).with_code(ErrorCode::NeedsForce),
            TableError::Refused(_) => Self::conflict(error.to_string()),
        }
    }
}

async fn list(access: Access) -> ApiResult<Json<TableList>> {
    let mut list = TableList::default();
    list.tables = access.own(access.admin.extensions.tables(), |table| tenant_of(&table.name)).await?;
    list.max_size = access.admin.options.max_artifact_size.0;
    list.max_manifest_size = list.max_size.saturating_mul(MAX_UPLOADS as u64);
    Ok(Json(list))
}

async fn show(access: Access, name: TableName) -> ApiResult<Json<TableDetails>> {
    let mut table =
        access.admin.extensions.table(name.as_str()).ok_or_else(|| TableError::Missing(name.clone()))?;
    let instance = access.admin.instance();
    table.used_by =
        blocking(&access.admin, move |_| table_uses::users(&instance, &instance.committer.propose(), &name))
            .await?;
    Ok(Json(table))
}

/// Refuses an oversized file by its declared length, before any of it is buffered.
fn check_length(admin: &Admin, headers: &HeaderMap, format: Option<&str>) -> ApiResult<()> {
    let length = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    Ok(check_size(&admin.instance(), length.unwrap_or(0), format)?)
}

async fn read_file(admin: &Admin, body: Body, format: Option<&str>) -> ApiResult<Bytes> {
    let limit = weir_units::ByteSize(weir_table::max_file_bytes(format, admin.options.max_artifact_size.0));
    to_bytes(body, limit.bytes()).await.map_err(|error| {
        ApiError::bad_request(format!(
            "the file is incomplete, or larger than {limit} (plugins.max-artifact-size): {error}"
        ))
    })
}

async fn put(
    access: Access,
    name: TableName,
    QueryParams(options): QueryParams<TableOptions>,
    headers: HeaderMap,
    body: Body,
) -> ApiResult<Json<TableChange>> {
    let admin = &access.admin;
    check_length(admin, &headers, options.format.as_deref())?;
    access.admit_upload()?;
    let permit = admin.permits.uploads.acquire().await.map_err(|_never_closed| ApiError::unavailable())?;
    let file = read_file(admin, body, options.format.as_deref()).await?;
    admin.refresh().await?;
    access.peer.activity.enter("reading the table");
    let columns = options.columns.map(|names| names.split(',').map(str::to_owned).collect());
    let settings =
        FileSettings { key: options.key, format: options.format, encoding: options.encoding, columns };
    let (caller, table) = (access.requester(), name.clone());
    let (mut new, warnings) = blocking(admin, move |_| parse(&caller, &table, &file, &settings))
        .await?
        .map_err(ApiError::invalid)?;
    // A wrong reading can be why rows are missing.
    let explain = |error: ApiError| match warnings.first() {
        Some(warning) => ApiError { reason: format!("{}. Note {warning}", error.reason), ..error },
        None => error,
    };
    let rows = new.details().rows;
    if let Some(expected) = options.expect_rows.filter(|expected| *expected != rows) {
        return Err(explain(ApiError::invalid(format!(
            "--expect-rows is {expected}, but the number of distinct keys in the file is {rows}. The table is unchanged"
        ))));
    }
    new.force = options.force;
    let new = Arc::new(new);
    let compared = compare_listings(&access, &name, Arc::clone(&new)).await.map_err(explain)?;
    if let Some(compared) = compared.as_ref().filter(|_| !options.force) {
        compared.check_tables().map_err(|error| explain(error.into()))?;
    }
    let change = commit(&access, &name, "table.put", move |proposal, name| {
        let existed = proposal.classes.registry().table(name.as_str()).is_some();
        let differs = proposal.classes.put_table(name, &new)?;
        if let Some(seconds) = options.max_age {
            proposal.classes.set_table_max_age(name, (seconds > 0).then_some(seconds))?;
        }
        Ok(match (existed, differs) {
            (false, _) => "created",
            (true, true) => "replaced",
            (true, false) => "renewed",
        })
    });
    let mut change = change.await.map_err(explain)?;
    change.warnings = warnings;
    change.listings = compared.map(|it| it.change);
    drop(permit);
    confirm(&access, &[name], "has been stored").await.map(|()| Json(change))
}

/// Returns what new rows would do to listings, unless the lister is known not to read them.
async fn compare_listings(
    access: &Access,
    name: &TableName,
    new: Arc<NewTable>,
) -> ApiResult<Option<Compared>> {
    let listing = &access.admin.listing;
    if name.tenant().is_some()
        || listing.resolve(&listing.choice()).await.is_ok_and(|it| !it.tables().contains_key(name))
    {
        return Ok(None);
    }
    let name = name.clone();
    let sides = super::lister::sides_of(access, move |instance, proposal| {
        proposal.classes.put_table(&name, &new)?;
        table_uses::check_change(instance, proposal, &name).map_err(ApiError::conflict)
    });
    Ok(weir_plan::listings::compare(&access.admin.instance(), sides.await?).await)
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case")]
struct RollbackParams {
    /// The retained version to restore, by the start of its SHA-256. If it is active, nothing changes.
    to: Option<String>,
    /// Reports an instance that does not confirm the rollback in `unconfirmed`, instead of with status 504.
    allow_unconfirmed: bool,
}

async fn roll_back(
    access: Access,
    name: TableName,
    QueryParams(params): QueryParams<RollbackParams>,
    _: NoBody,
) -> RollbackResponse<RestoredTable> {
    const UNCHANGED: &str = "unchanged";
    let before = access.admin.extensions.table(name.as_str()).unwrap_or_default();
    let change = commit(&access, &name, "table.rollback", move |proposal, name| {
        let has_changed = proposal.classes.roll_back_table(name, params.to.as_deref())?;
        Ok(if has_changed { "rolled-back" } else { UNCHANGED })
    });
    let TableChange { outcome, table, .. } = change.await?;
    let confirmed = match confirm(&access, from_ref(&name), "has been rolled back").await {
        Err(error) if !params.allow_unconfirmed => return Err(error),
        confirmed => confirmed.map(|()| None).map_err(|error| error.reason),
    };
    let versions = once(&before.active).chain(&before.previous);
    let successor = versions.take_while(|version| version.sha256 != table.active.sha256).last();
    let undone = Undone {
        subject: Subject::Table(name),
        restored: table.active.sha256.clone(),
        since: successor.map_or(0, |version| version.since),
        state: access.admin.bindings.draft(None),
        is_removal: false,
    };
    let mut restored = RestoredTable::default();
    restored.outcome = outcome;
    restored.table = table;
    Stored { is_unchanged: restored.outcome == UNCHANGED, restored, undone, confirmed }.respond(&access).await
}

async fn remove(access: Access, name: TableName, _: NoBody) -> ApiResult<StatusCode> {
    commit(&access, &name, "table.remove", |proposal, name| {
        proposal.classes.remove_table(name).map(|()| "removed")
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Makes a change of one table, unless that would stop an extension that reads it. `change` returns the outcome.
async fn commit(
    access: &Access,
    name: &TableName,
    action: &'static str,
    change: impl Fn(&mut Proposal, &TableName) -> Result<&'static str, TableError> + Send + 'static,
) -> ApiResult<TableChange> {
    access.peer.activity.enter("storing the change");
    let (caller, name) = (access.requester(), name.clone());
    let plan = move |proposal: &mut Proposal| -> ApiResult<_> {
        let mut result = TableChange::default();
        result.outcome = change(proposal, &name)?.to_owned();
        table_uses::check_change(&caller.instance, proposal, &name).map_err(ApiError::conflict)?;
        result.table = proposal.classes.registry().table(name.as_str()).unwrap_or_default();
        let record = record(action, &name, proposal);
        Ok((result, audit::of_commit(&caller, vec![record], proposal, None)))
    };
    in_turn(&access.admin, |instance| weir_plan::recovery::commit(instance, plan)).await?
}

/// Fails unless every known instance confirms the tables. `done` says what has happened to them.
pub(crate) async fn confirm(access: &Access, names: &[TableName], done: &str) -> ApiResult<()> {
    let Some(state) = &access.admin.shared_state else { return Ok(()) };
    access.peer.activity.enter("waiting for the other instances");
    let deadline = Instant::now() + CONFIRM_TIMEOUT;
    for name in names {
        let limit = deadline.saturating_duration_since(Instant::now()).max(Duration::from_secs(1));
        state.confirm_table(name.as_str(), limit).await.map_err(|reason| {
            super::gateway::unconfirmed(format!(
                "the table {name} {done}, but do not publish messages that depend on it yet: {reason}"
            ))
        })?;
    }
    Ok(())
}

/// A method of the registry that returns the rows of a table's active version.
type ReadRows = fn(&Registry, &str) -> Option<Result<Arc<Table>, String>>;

/// Returns the rows of the active version, if the caller may see them.
async fn rows(access: &Access, name: &TableName, read: ReadRows) -> ApiResult<Arc<Table>> {
    if access.admin.authenticator.is_enabled() {
        refuse_read_only(&access.admin, &access.caller)?;
    }
    let wanted = name.clone();
    let rows = blocking(&access.admin, move |registry| read(registry, wanted.as_str())).await?;
    let rows = rows.ok_or_else(|| TableError::Missing(name.clone()))?;
    rows.map_err(|reason| ApiError::conflict(format!("this instance lacks the table {name}: {reason}")))
}

#[derive(Deserialize, JsonSchema)]
struct Key {
    /// The key of the row.
    key: String,
}

async fn get_row(
    access: Access,
    name: TableName,
    QueryParams(Key { key }): QueryParams<Key>,
) -> ApiResult<Response> {
    let row = rows(&access, &name, Registry::table_rows).await?.get(&key).map(weir_table::Row::to_json);
    let row = row.ok_or_else(|| ApiError::not_found(format!("the table {name} has no row with this key")))?;
    Ok(([(header::CONTENT_TYPE, "application/json")], row).into_response())
}

#[derive(Deserialize, JsonSchema)]
struct ExportParams {
    /// `weir` for a compact file that a put accepts in that format. The default is JSON lines.
    format: Option<String>,
}

async fn export(
    access: Access,
    name: TableName,
    QueryParams(ExportParams { format }): QueryParams<ExportParams>,
) -> ApiResult<Response> {
    let table = rows(&access, &name, Registry::stored_table_rows).await?;
    if weir_table::is_packed(format.as_deref()) {
        let file = blocking(&access.admin, move |_| table.pack()).await?;
        return Ok(([(header::CONTENT_TYPE, "application/octet-stream")], file).into_response());
    }
    if let Some(format) = format {
        return Err(ApiError::bad_request(format!(
            "the format {format:.40?} is unknown; expected weir, or none for JSON lines"
        )));
    }
    let chunks = table.into_json_lines(ROWS_PER_CHUNK).map(std::io::Result::Ok);
    Ok(ndjson::response(Body::from_stream(futures_util::stream::iter(chunks))))
}
