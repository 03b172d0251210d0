//! Admin route for the audit log, and the subjects of its records.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::Json;
use axum::http::StatusCode;
use parking_lot::Mutex;
use weir_model::AuditRecord;
use weir_model::routes::ListAuditRecords;
use weir_types::TopicName;
use weir_types::access::Permission;

use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult, check_limit};
use crate::http::extractors::QueryParams;

const DEFAULT_AGE: Duration = Duration::from_secs(30 * 24 * 3600);

const DEFAULT_LIMIT: usize = 100;

/// Maximum number of records in one response.
const MAX_LIMIT: usize = 10_000;

pub(super) async fn list(
    QueryParams(route): QueryParams<ListAuditRecords>,
    access: Access,
) -> ApiResult<Json<Vec<AuditRecord>>> {
    let ListAuditRecords { since, limit, target, role } = route;
    let limit = check_limit(limit, DEFAULT_LIMIT, MAX_LIMIT)?;
    let topic = target.as_deref().and_then(|name| TopicName::new(name).ok()).map(|topic| topic.to_string());
    let now = SystemTime::now();
    let since = since.map_or(now - DEFAULT_AGE, |millis| {
        SystemTime::UNIX_EPOCH + Duration::from_millis(millis.min(weir_model::timestamp(now) + 1))
    });
    let permits = &access.admin.permits.audit_reads[usize::from(access.caller.is_superuser)];
    let permit = Arc::clone(permits).acquire_owned().await;
    let runtime = tokio::runtime::Handle::current();
    let read = tokio::task::spawn_blocking(move || {
        let (_permit, foreign, failure) = (permit, Mutex::new(BTreeSet::new()), Mutex::new(None));
        let is_own = |tenant: &String| {
            let has = || runtime.block_on(access.has(&Permission::TenantAdmin(tenant.clone())));
            let is_own = !foreign.lock().contains(tenant)
                && has().map_err(|error| *failure.lock() = Some(error)) == Ok(true);
            foreign.lock().extend((!is_own).then(|| tenant.clone()));
            is_own
        };
        let is_visible = |tenant: &String, time: u64| {
            let since = || access.records_since(tenant).map_err(|error| *failure.lock() = Some(error));
            is_own(tenant) && since().is_ok_and(|since| time >= since)
        };
        let select = |record: &AuditRecord| {
            target
                .as_ref()
                .is_none_or(|target| is_about(record, target) || Some(&record.target) == topic.as_ref())
                && (role.is_none() || record.role == role)
                && (access.caller.is_superuser
                    || record.tenant.as_ref().is_some_and(|it| is_visible(it, record.time)))
        };
        let records = access.admin.audit.list(since, limit, select).map_err(|error| {
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("cannot read the audit log: {error}"))
        });
        failure.into_inner().map_or(records, Err)
    });
    read.await.map_err(|_cancelled| ApiError::unavailable())?.map(Json)
}

/// The record of a RocketMQ group's own class has the class as its target, and its detail ends with the group.
fn is_about(record: &AuditRecord, target: &str) -> bool {
    let last_word = record.detail.as_deref().and_then(|detail| detail.rsplit(' ').next());
    record.target == target
        || (record.action.starts_with("extension.") && target.contains('@') && last_word == Some(target))
}

/// Returns a record about a topic.
pub(crate) fn of_topic(topic: &TopicName, detail: String) -> AuditRecord {
    let (target, tenant) = (topic.to_string(), Some(topic.namespace().tenant().to_owned()));
    AuditRecord { target, tenant, detail: Some(detail), ..AuditRecord::default() }
}
