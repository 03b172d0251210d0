//! Carries out a validated plan, with the operations and audit records of the other routes.

use axum::http::StatusCode;
use serde_json::Value;
use weir_filter::Change;
use weir_registry::Upload;
use weir_state::ChosenLister;
use weir_types::ClassName;

use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::weir::gateway::CONFIRM_TIMEOUT;
use crate::weir::{bindings, extensions, lister};

/// An atomic change.
pub(super) enum Step {
    Register(ClassName, Upload),
    Configure(ClassName, Option<Value>),
    Bindings(Vec<Change>),
    Lister(Option<ChosenLister>),
    Remove(ClassName),
}

impl Step {
    fn describe(&self) -> String {
        match self {
            Self::Register(class, _) => format!("registering {class}"),
            Self::Configure(class, _) => format!("configuring {class}"),
            Self::Bindings(_) => "changing the bindings".to_owned(),
            Self::Lister(_) => "switching the lister".to_owned(),
            Self::Remove(class) => format!("removing {class}"),
        }
    }
}

/// A step can still fail because of a store, or of someone else's change. Those before it stay.
pub(super) async fn run(access: &Access, steps: Vec<Step>) -> ApiResult<()> {
    let (mut steps, mut done) = (steps.into_iter().peekable(), Vec::new());
    while let Some(step) = steps.next() {
        let (description, is_bindings) = (step.describe(), matches!(step, Step::Bindings(_)));
        let result = match step {
            Step::Register(class, upload) => {
                extensions::activate(access, class, upload, false).await.map(drop)
            }
            Step::Configure(class, config) => extensions::configure(access, class, config, None).await,
            Step::Bindings(changes) => bindings::commit(access, changes, None).await.map(drop),
            Step::Lister(chosen) => lister::switch(access, chosen, None).await,
            Step::Remove(class) => extensions::remove_installed(access, class, false).await,
        };
        result.map_err(|error| {
            let done = if done.is_empty() { "nothing".to_owned() } else { done.join(", ") };
            // 422 would claim that nothing has changed.
            let status = if error.status == StatusCode::UNPROCESSABLE_ENTITY {
                StatusCode::CONFLICT
            } else {
                error.status
            };
            ApiError::new(
                status,
                format!(
                    "{description} failed: {}; completed before that: {done}; a second apply does the rest",
                    error.reason
                ),
            )
        })?;
        done.push(description);
        // An instance that got both at once would change its classes first. The response reports any that stays behind.
        if let Some(state) =
            access.admin.shared_state.as_ref().filter(|_| is_bindings && steps.peek().is_some())
        {
            state.confirm(CONFIRM_TIMEOUT).await;
        }
    }
    Ok(())
}
