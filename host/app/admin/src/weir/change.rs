//! The path of every request that changes the plugin host, or previews that: its turn, its edit, the wait for the other
//! instances, and its response.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::{Value, json};
use tracing::warn;
use weir_commit::Proposal;
use weir_filter::Bindings;
use weir_filter::control::Control;
use weir_model::recording::Recorder;
use weir_model::{ErrorCode, Refusal};
pub(crate) use weir_plan::change::Intent;
use weir_plan::change::{Made, make};
use weir_plan::listings::{Compared, Side, compare};
use weir_state::{Needed, SharedState};
use weir_store::StoreError;

use crate::Admin;
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::declared::Answers;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::signature::{Describe, Signature};
use crate::http::warned::Warned;

/// Time that a change waits for the other instances.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

/// The same if they have to download and index rows, or start to compile only once all components are stored.
const BULK_CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);

/// What a request changes, with what the other instances must load for it.
pub(crate) enum Subject {
    /// Bindings, controls, the lister, or the removal of a table.
    Choice,
    /// One class. Its edit may compile, so it takes no turn.
    Class(Needed),
    /// The rows of a table, or a manifest.
    Bulk(Needed),
}

/// A change that has been previewed, or that is stored and active on this instance. As a response, it is an error with the
/// same report and warnings unless every instance has confirmed it.
pub(crate) struct Changed<T> {
    pub(crate) value: T,
    pub(crate) warnings: Vec<String>,
    /// Says where it may not be in effect.
    pub(crate) unconfirmed: Option<String>,
    listers: Option<[Side; 2]>,
}

/// Previews or commits an edit, which also returns its audit records. A commit runs to its end even if the caller
/// disconnects, and then waits for the other instances. It does so even if nothing has changed, because it may repeat one
/// that they have not confirmed.
pub(crate) async fn change<T: Send + 'static, R: Recorder>(
    access: &Access,
    intent: Intent,
    subject: Subject,
    edit: impl FnMut(&mut Proposal) -> ApiResult<(T, R)> + Send + 'static,
) -> ApiResult<Changed<T>> {
    let waits = || access.peer.activity.enter("waiting for the other instances");
    let mut changed = change_without_request(&access.admin, intent, subject, edit, waits).await?;
    // No tenant's class or table can concern the lister.
    changed.listers.take_if(|_| !access.caller.is_superuser);
    Ok(changed)
}

/// Sets the controls that `edit` returns for the newest state, with its audit records.
pub(crate) async fn change_controls<T: Send + 'static, R: Recorder>(
    admin: &Admin,
    mut edit: impl FnMut(&Bindings) -> ApiResult<(Vec<Control>, T, R)> + Send + 'static,
) -> ApiResult<Changed<T>> {
    let edit = move |proposal: &mut Proposal| {
        let (controls, value, recorder) = edit(proposal.bindings())?;
        proposal.set_controls(controls);
        Ok((value, recorder))
    };
    change_without_request(admin, Intent::Commit, Subject::Choice, edit, || {}).await
}

async fn change_without_request<T: Send + 'static, R: Recorder>(
    admin: &Admin,
    intent: Intent,
    subject: Subject,
    edit: impl FnMut(&mut Proposal) -> ApiResult<(T, R)> + Send + 'static,
    before_waiting: impl FnOnce(),
) -> ApiResult<Changed<T>> {
    // Requests of one instance do not compete for a generation, and those that wait occupy no thread.
    let turn = match intent == Intent::Preview || matches!(subject, Subject::Class(_)) {
        true => None,
        false => Some(Arc::clone(&admin.permits.commits).acquire_owned().await),
    };
    let instance = admin.instance();
    let made = blocking(admin, move |_| {
        let _turn = turn;
        make(&instance, intent, edit)
    });
    let Made { value, generation, listers, warning, .. } =
        made.await?.map_err(|error| match error.downcast::<StoreError>() {
            Ok(error) => error.into(),
            Err(error) => ApiError::internal(format!("cannot persist the change: {error}")),
        })??;
    let mut changed = Changed { value, warnings: Vec::from_iter(warning), unconfirmed: None, listers };
    if intent == Intent::Preview {
        changed.warnings.extend(admin.shared_state.as_ref().and_then(SharedState::warning_of_lost_peers));
    }
    if let Some((state, generation)) = admin.shared_state.as_ref().zip(generation) {
        before_waiting();
        let (needed, limit) = match subject {
            Subject::Choice => (Needed::default(), CONFIRM_TIMEOUT),
            Subject::Class(needed) => (needed, CONFIRM_TIMEOUT),
            Subject::Bulk(needed) => (needed, BULK_CONFIRM_TIMEOUT),
        };
        match state.confirm(generation, &needed, limit).await {
            Ok(warning) => changed.warnings.extend(warning),
            Err(reason) => {
                let consequence = match &needed.tables[..] {
                    [] => "may not be in effect everywhere".to_owned(),
                    tables => format!(
                        "do not publish messages that depend on the table {} yet",
                        tables.join(" or ")
                    ),
                };
                let reason = format!("the change is stored, but {consequence}: {reason}");
                warn!("{reason}");
                changed.unconfirmed = Some(reason);
            }
        }
    }
    Ok(changed)
}

impl<T> Changed<T> {
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Changed<U> {
        let Self { value, warnings, unconfirmed, listers } = self;
        Changed { value: convert(value), warnings, unconfirmed, listers }
    }

    /// Returns what the change does to listings, if it changes the lister in use.
    pub(crate) async fn compare_listings(&mut self, access: &Access) -> Option<Compared> {
        let listers = self.listers.take()?;
        access.peer.activity.enter("comparing topic listings");
        compare(&access.admin.instance(), listers).await
    }

    /// Adds any effect as a warning, for a report that has no place for it.
    pub(crate) async fn warn_of_listings(mut self, access: &Access) -> Self {
        let compared = self.compare_listings(access).await;
        self.warn_of(compared)
    }

    /// The same for an effect that is known already.
    pub(crate) fn warn_of(mut self, compared: Option<Compared>) -> Self {
        if let Some(Compared { change, .. }) = compared
            && (change.lost > 0 || change.gained > 0 || !change.warnings.is_empty())
        {
            self.warnings.push(change.summary);
            self.warnings.extend(change.examples.first().map(|example| format!("for example, {example}")));
            self.warnings.extend(change.warnings);
            self.warnings.extend(change.undo.map(|command| format!("to undo that, run {command}")));
        }
        self
    }
}

/// The response to a confirmed change.
pub(crate) trait Report: IntoResponse {
    /// Returns its body, which is an empty object if it has none.
    fn body(&self) -> Value;
}

impl Report for StatusCode {
    fn body(&self) -> Value {
        json!({})
    }
}

impl<T: Serialize> Report for Json<T> {
    fn body(&self) -> Value {
        json!(self.0)
    }
}

impl<T: Report> Report for (StatusCode, T) {
    fn body(&self) -> Value {
        self.1.body()
    }
}

impl<T: Report> IntoResponse for Changed<T> {
    fn into_response(self) -> Response {
        let response = match self.unconfirmed {
            None => self.value.into_response(),
            Some(reason) => {
                let error =
                    ApiError::new(StatusCode::GATEWAY_TIMEOUT, reason).with_code(ErrorCode::Unconfirmed);
                let mut response = error.into_response();
                if let Some(refusal) = response.extensions_mut().get_mut::<Refusal>() {
                    refusal.report = Some(self.value.body());
                }
                response
            }
        };
        Warned(response, (!self.warnings.is_empty()).then(|| self.warnings.join("; "))).into_response()
    }
}

impl<T: Describe> Describe for Changed<T> {
    fn describe(signature: &mut Signature) {
        T::describe(signature);
    }
}

impl<D, T: Answers<D>> Answers<D> for Changed<T> {}
