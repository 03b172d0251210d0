//! Class filter registration (request 302), used by both weir's own broker and the gateway.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::task::JoinError;
use tracing::info;
use weir_auth::{Announcer, AuditLog};
use weir_model::AuditRecord;
use weir_registry::ClassChange;
use weir_wire::rocketmq::header::{Header as _, RegisterFilterClass};
use weir_wire::rocketmq::{Frame, RequestCode, crc31};

use crate::acl::{Guard, Requester, Security};
use crate::group_filters::{BuildError, GroupError, GroupFilters, Upload, UploadOutcome};

/// Maximum number of concurrent filter registrations. Each occupies a blocking thread until the filter is
/// compiled, and other work needs those threads too.
pub(crate) const MAX_CONCURRENT_REGISTRATIONS: usize = 32;

/// Time after which an upload of Java source gets a response while its build goes on. The client waits five seconds,
/// and meanwhile sends no heartbeats.
const BUILD_RESPONSE_DELAY: Duration = Duration::from_secs(3);

/// Builds the upload from a consumer's request. `member` is the consumer's connection ID; see
/// [`Upload::member`].
pub(crate) fn to_upload(header: RegisterFilterClass, body: Bytes, member: u64, from: &Requester) -> Upload {
    Upload {
        topic: header.topic,
        group: header.consumer_group,
        class: header.class_name,
        body,
        member,
        from: format!("RocketMQ client {}", from.address),
    }
}

/// Notes a request that was refused before its body was read, if it is an upload.
pub(crate) fn record_unread(filters: &GroupFilters, guard: &Guard<'_>, request: &Frame) {
    if request.code == RequestCode::RegisterMessageFilterClass.number()
        && guard.has_rights_for(request)
        && let Ok(header) = RegisterFilterClass::read(&request.fields)
    {
        filters.record_unread(&header.topic, &header.consumer_group);
    }
}

/// Runs `work`, which [registers](register) the upload, on a blocking thread. It goes on after a response that says
/// that Java source is still being compiled.
pub(crate) async fn run_registration(
    filters: &GroupFilters,
    permits: &Arc<Semaphore>,
    upload: Upload,
    work: impl FnOnce(&Upload) -> Result<bool, GroupError> + Send + 'static,
) -> Result<Result<bool, GroupError>, JoinError> {
    let (topic, group) = (upload.topic.clone(), upload.group.clone());
    // A first upload counts while it waits for a permit too.
    let _arrival = if filters.has_registration(&topic, &group) { None } else { filters.arrive(&upload) };
    let permit = Arc::clone(permits).acquire_owned().await;
    let mut task = tokio::task::spawn_blocking(move || (work(&upload), permit).0);
    match tokio::time::timeout(BUILD_RESPONSE_DELAY, &mut task).await {
        Ok(registered) => registered,
        Err(_elapsed) if filters.is_building(&topic, &group) => Ok(Err(BuildError::InProgress.into())),
        Err(_elapsed) => task.await,
    }
}

/// Registers a consumer's filter, given its declared checksum. Consumers repeat the request every 30 seconds.
/// Returns whether this filter is active: another member of the group may have uploaded a successor.
///
/// Only an upload that is new counts against the rate limit, and only one that changes the filter is audited.
///
/// Blocks while a component is compiled; do not call it on an async thread.
///
/// # Errors
/// When the filter is rejected. The active filter is then unchanged.
pub(crate) fn register(
    filters: &GroupFilters,
    security: &Security,
    requester: &Requester,
    upload: &Upload,
    declared: i32,
) -> Result<bool, GroupError> {
    let admit = || {
        let admitted = security.authenticator.admit_upload(requester.access_key(), requester.address.ip());
        admitted.map_err(|limited| limited.to_string())
    };
    // Source: RocketMQ 4.2 `FilterClassManager.registerFilterClass`.
    let may_replace = declared != 0;
    let recorder = |change: &_| announcer(&security.audit, requester, "extension.register", change);
    let UploadOutcome::Active(registered) = filters.register_with(upload, may_replace, admit, &recorder)?
    else {
        return Ok(false);
    };
    if registered.unchanged {
        return Ok(true);
    }
    let Upload { topic, group, .. } = upload;
    // The client declares a 31-bit CRC of the upload, or 0 if it could not compute one. A mismatch is only
    // logged, because RocketMQ does not verify it either: it only compares it with the previous upload's.
    let (declared, actual) = (declared.cast_unsigned(), crc31(&upload.body));
    if declared != 0 && declared != actual {
        info!(topic, group, declared, actual, "the declared checksum of a filter does not match its content");
    }
    Ok(true)
}

/// Returns the recorder for the change of one group's class.
pub(crate) fn announcer(
    log: &AuditLog,
    requester: &Requester,
    action: &str,
    change: &ClassChange,
) -> Announcer {
    let record = AuditRecord {
        role: requester.access_key().map(str::to_owned),
        source: requester.address.to_string(),
        action: action.to_owned(),
        target: change.key.class.to_string(),
        sha256: change.after.clone(),
        detail: change.key.scope.group().map(|scope| format!("RocketMQ group {scope}")),
        ..AuditRecord::default()
    };
    Announcer::new(log, vec![record])
}

/// Returns the response remark for a registration, or `None` if the uploaded filter is active.
pub(crate) fn remark(is_active: bool) -> Option<String> {
    let superseded = "the registered filter stays active: another member of the group uploaded it as the successor of \
         this one, or classCRC is 0";
    (!is_active).then(|| superseded.to_owned())
}
