//! Admin routes for lookup tables.

use std::iter::once;
use std::sync::Arc;

use axum::Json;
use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use weir_commit::Proposal;
use weir_model::route::{Expect, NO_REVISION};
use weir_model::routes::{DownloadRows, GetRow, GetTable, ListTables, PutTable, RemoveTable, RollBackTable};
use weir_model::{ErrorCode, RestoredTable, TableChange, TableDetails, TableList};
use weir_plan::listings::Compared;
use weir_plan::recovery::{Subject, Undone};
use weir_plan::tables::{FileSettings, check_size, parse, record, tenant_of};
use weir_plan::{audit, table_uses};
use weir_registry::{NewTable, Registry, TableError};
use weir_state::Needed;
use weir_table::{Table, TableName};

use super::change::{self, Changed, Intent};
use super::recovery::{RollbackResponse, with_recovery};
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::auth::refuse_read_only;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{NoBody, QueryParams};
use crate::http::{expect, ndjson};
use crate::{Admin, MAX_UPLOADS};

/// Number of rows in one chunk of an export.
const ROWS_PER_CHUNK: usize = 256;

impl From<TableError> for ApiError {
    fn from(error: TableError) -> Self {
        match error {
            TableError::Missing(_) => Self::not_found(error.to_string()).with_code(ErrorCode::MissingTable),
            TableError::NeedsForce(_) => Self::conflict(error.to_string()).with_code(ErrorCode::NeedsForce),
            TableError::Refused(_) => Self::conflict(error.to_string()),
        }
    }
}

pub(super) async fn list(_: QueryParams<ListTables>, access: Access) -> ApiResult<Json<TableList>> {
    let mut list = TableList::default();
    list.tables = access.own(access.admin.extensions.tables(), |table| tenant_of(&table.name)).await?;
    list.max_size = access.admin.options.max_artifact_size.0;
    list.max_manifest_size = list.max_size.saturating_mul(MAX_UPLOADS as u64);
    Ok(Json(list))
}

pub(super) async fn show(
    _: QueryParams<GetTable>,
    access: Access,
    name: TableName,
) -> ApiResult<Json<TableDetails>> {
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

pub(super) async fn put(
    QueryParams(options): QueryParams<PutTable>,
    access: Access,
    name: TableName,

    headers: HeaderMap,
    body: Body,
) -> ApiResult<Changed<Json<TableChange>>> {
    let admin = &access.admin;
    check_length(admin, &headers, options.format.as_deref())?;
    access.admit_upload()?;
    let permit = Arc::clone(&admin.permits.uploads)
        .acquire_owned()
        .await
        .map_err(|_never_closed| ApiError::unavailable())?;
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
        compared.check().map_err(|error| explain(error.into()))?;
    }
    let changed = edit_table(
        &access,
        Intent::Commit,
        rows_of(&name),
        &name,
        options.expect,
        "table.put",
        move |proposal, name| {
            // The upload's memory is in use until the edit is dropped.
            let _permit = &permit;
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
        },
    );
    Ok(changed.await.map_err(explain)?.map(|mut change| {
        change.warnings = warnings;
        change.listings = compared.map(|it| it.change);
        Json(change)
    }))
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
    let put =
        move |proposal: &mut Proposal, name: &TableName| proposal.classes.put_table(name, &new).map(|_| "");
    Ok(edit_table(access, Intent::Preview, rows_of(name), name, None, "table.put", put)
        .await?
        .compare_listings(access)
        .await)
}

pub(super) async fn roll_back(
    QueryParams(params): QueryParams<RollBackTable>,
    access: Access,
    name: TableName,

    _: NoBody,
) -> RollbackResponse<RestoredTable> {
    const UNCHANGED: &str = "unchanged";
    access.admin.refresh().await?;
    let before = access.admin.extensions.table(name.as_str()).unwrap_or_default();
    let changed = edit_table(
        &access,
        Intent::Rollback,
        rows_of(&name),
        &name,
        params.expect,
        "table.rollback",
        move |proposal, name| {
            let has_changed = proposal.classes.roll_back_table(name, params.to.as_deref())?;
            Ok(if has_changed { "rolled-back" } else { UNCHANGED })
        },
    );
    let changed = changed.await?.warn_of_listings(&access).await;
    let table = &changed.value.table;
    let versions = once(&before.active).chain(&before.previous);
    let successor = versions.take_while(|version| version.sha256 != table.active.sha256).last();
    let undone = Undone {
        subject: Subject::Table(name),
        restored: table.active.sha256.clone(),
        since: successor.map_or(0, |version| version.since),
        state: access.admin.bindings.draft(None),
        is_removal: false,
    };
    let is_unchanged = changed.value.outcome == UNCHANGED;
    let restored = changed.map(|TableChange { outcome, table, .. }| {
        let mut restored = RestoredTable::default();
        restored.outcome = outcome;
        restored.table = table;
        restored
    });
    let response = with_recovery(&access, restored, undone, is_unchanged, params.recover).await?;
    Ok(if params.allow_unconfirmed { response.allow_unconfirmed() } else { response })
}

pub(super) async fn remove(
    QueryParams(route): QueryParams<RemoveTable>,
    access: Access,
    name: TableName,
    _: NoBody,
) -> ApiResult<Changed<StatusCode>> {
    let changed = edit_table(
        &access,
        Intent::Commit,
        change::Subject::Choice,
        &name,
        route.expect,
        "table.remove",
        |proposal, name| proposal.classes.remove_table(name).map(|()| "removed"),
    );
    Ok(changed.await?.map(|_| StatusCode::NO_CONTENT))
}

fn rows_of(name: &TableName) -> change::Subject {
    change::Subject::Bulk(Needed { tables: vec![name.to_string()], ..Needed::default() })
}

/// Previews or commits a change of one table, unless that would stop an extension that reads it. `edit` returns the outcome.
async fn edit_table(
    access: &Access,
    intent: Intent,
    subject: change::Subject,
    name: &TableName,
    expect: Expect,
    action: &'static str,
    edit: impl Fn(&mut Proposal, &TableName) -> Result<&'static str, TableError> + Send + 'static,
) -> ApiResult<Changed<TableChange>> {
    if intent != Intent::Preview {
        access.peer.activity.enter("storing the change");
    }
    let (caller, name) = (access.requester(), name.clone());
    let plan = move |proposal: &mut Proposal| {
        let revision = proposal.classes.registry().table(name.as_str()).map(|table| table.revision);
        expect::check(&expect, format_args!("the table {name}"), revision.as_deref().unwrap_or(NO_REVISION))?;
        let mut result = TableChange::default();
        result.outcome = edit(proposal, &name)?.to_owned();
        table_uses::check_change(&caller.instance, proposal, &name).map_err(ApiError::conflict)?;
        result.table = proposal.classes.registry().table(name.as_str()).unwrap_or_default();
        let record = record(action, &name, proposal);
        Ok((result, audit::of_commit(&caller, vec![record], proposal, None)))
    };
    change::change(access, intent, subject, plan).await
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

pub(super) async fn get_row(
    QueryParams(GetRow { key, .. }): QueryParams<GetRow>,
    access: Access,
    name: TableName,
) -> ApiResult<Response> {
    let row = rows(&access, &name, Registry::table_rows).await?.get(&key).map(weir_table::Row::to_json);
    let row = row.ok_or_else(|| ApiError::not_found(format!("the table {name} has no row with this key")))?;
    Ok(([(header::CONTENT_TYPE, "application/json")], row).into_response())
}

pub(super) async fn export(
    QueryParams(DownloadRows { format, .. }): QueryParams<DownloadRows>,
    access: Access,
    name: TableName,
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
