//! Admin route for the audit log, and the subjects of its records.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::Json;
use axum::http::StatusCode;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_auth::Announcer;
use weir_commit::Proposal;
use weir_model::AuditRecord;
use weir_plan::audit::of_class;
use weir_plan::{Instance, recovery};
use weir_registry::{ClassChange, ClassRequests, Draft, Registry};
use weir_types::TopicName;
use weir_types::access::Permission;

use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult, check_limit};
use crate::http::extractors::QueryParams;
use crate::http::route_builder::{Api, get};
use crate::http::warned::Warned;

/// The action of a rollback of a class or of its configuration.
pub(crate) const ROLLBACK: &str = "extension.rollback";

const DEFAULT_AGE: Duration = Duration::from_secs(30 * 24 * 3600);

const DEFAULT_LIMIT: usize = 100;

/// Maximum number of records in one response.
const MAX_LIMIT: usize = 10_000;

pub(crate) fn routes() -> Api {
    let list = get(list, "List changes to extensions, bindings, configurations and grants, oldest first");
    Api::new().route("/audit", list)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct AuditParams {
    /// Milliseconds since the Unix epoch.
    since: Option<u64>,
    /// Only this many of the newest records are returned.
    limit: Option<usize>,
    target: Option<String>,
    role: Option<String>,
}

async fn list(
    access: Access,
    QueryParams(params): QueryParams<AuditParams>,
) -> ApiResult<Json<Vec<AuditRecord>>> {
    let AuditParams { since, limit, target, role } = params;
    let limit = check_limit(limit, DEFAULT_LIMIT, MAX_LIMIT)?;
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
            target.as_ref().is_none_or(|target| record.target == *target)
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

/// Commits the caller's changes of one class.
pub(crate) struct Requests<'a> {
    instance: Instance,
    recorder: &'a dyn Fn(&ClassChange) -> Announcer,
    is_rollback: bool,
    /// That of the latest draft.
    warning: RefCell<Option<String>>,
}

impl Requests<'_> {
    /// Adds the warning about the change that has just been committed to its result.
    pub(crate) fn warned<T>(&self, result: T) -> Warned<T> {
        Warned(result, self.warning.take())
    }
}

impl ClassRequests for Requests<'_> {
    fn registry(&self) -> &Registry {
        &self.instance.extensions
    }

    fn commit_draft<T, E>(
        &self,
        mut edit: impl FnMut(&mut Draft) -> Result<T, E>,
    ) -> io::Result<Result<T, E>> {
        let plan = |proposal: &mut Proposal| {
            let value = edit(&mut proposal.classes)?;
            let sections = self.registry().sections();
            let known = self.registry().misspelt_sections(&sections);
            let misspelt = proposal
                .classes
                .registry()
                .misspelt_sections(&sections)
                .into_iter()
                .find(|it| !known.contains(it));
            self.warning.replace(proposal.classes.warnings().first().cloned().or(misspelt));
            Ok((value, proposal.classes.class_change().as_ref().map(self.recorder)))
        };
        if self.is_rollback {
            recovery::commit_rollback(&self.instance, plan)
        } else {
            recovery::commit(&self.instance, plan)
        }
    }
}

/// Commits the change of one class. `describe` returns the digest and the detail of its audit record.
pub(crate) async fn change_class<T: Send + 'static, E: Into<ApiError>>(
    access: &Access,
    action: &'static str,
    describe: impl Fn(&ClassChange) -> (Option<String>, Option<String>) + Send + 'static,
    operation: impl FnOnce(&Requests<'_>) -> Result<T, E> + Send + 'static,
) -> ApiResult<T> {
    let caller = access.clone();
    let committed = blocking(&access.admin, move |_| {
        let recorder = |change: &ClassChange| {
            let (sha256, detail) = describe(change);
            caller.announcer(action, AuditRecord { sha256, detail, ..of_class(&change.key.class) })
        };
        operation(&Requests {
            instance: caller.admin.instance(),
            recorder: &recorder,
            is_rollback: action == ROLLBACK,
            warning: RefCell::default(),
        })
        .map_err(Into::into)
    });
    committed.await?
}

/// Returns a record about a topic.
pub(crate) fn of_topic(topic: &TopicName, detail: String) -> AuditRecord {
    let (target, tenant) = (topic.to_string(), Some(topic.namespace().tenant().to_owned()));
    AuditRecord { target, tenant, detail: Some(detail), ..AuditRecord::default() }
}
