//! Carries out a validated plan, with the operations and audit records of the other routes.

use serde_json::Value;
use weir_filter::Change;
use weir_registry::Upload;
use weir_state::ChosenLister;
use weir_types::ClassName;

use crate::access::Access;
use crate::errors::{ApiError, ApiResult};
use crate::{bindings, extensions, lister};

/// An atomic change.
pub(super) enum Step {
    Register(ClassName, Upload),
    Configure(ClassName, Option<Value>),
    Bindings(Vec<Change>),
    Lister(Option<ChosenLister>),
    Remove(ClassName),
}

/// A step can still fail because of a store, or of someone else's change. Those before it stay.
pub(super) async fn run(access: &Access, steps: Vec<Step>) -> ApiResult<()> {
    let count = steps.len();
    for (done, step) in steps.into_iter().enumerate() {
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
            let reason = format!(
                "stopped after {done} of {count} steps; apply the manifest again to finish: {}",
                error.reason
            );
            ApiError { reason, ..error }
        })?;
    }
    Ok(())
}
