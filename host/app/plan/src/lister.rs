//! The choice of a lister.

use serde_json::Value;
use weir_commit::{ChosenLister, Proposal};
use weir_model::AuditRecord;
use weir_registry::Reader;
use weir_types::{ClassName, Kind};

use crate::audit;
use crate::context::Instance;
use crate::error::{PlanError, PlanResult};

/// Checks that a class can list topics in the state of a proposal. Blocks.
pub fn check_usable(proposal: &Proposal, class: &ClassName, config: Option<&Value>) -> PlanResult<()> {
    let classes = proposal.classes.registry();
    let lister = classes.configured(class, Kind::Lister, config);
    lister
        .and_then(|it| classes.snapshot().check_tables(&it, &Reader::Operator(None)))
        .map_err(PlanError::from)
        .map_err(|error| PlanError {
            reason: format!("{}{}", error.reason, classes.suggestion(class)),
            ..error
        })
}

/// Returns the audit record of a switch.
pub fn record(instance: &Instance, chosen: Option<&ChosenLister>, request: Option<&[u8]>) -> AuditRecord {
    let (action, class) =
        chosen.map_or(("lister.reset", &instance.listing.config().class), |it| ("lister.use", &it.class));
    AuditRecord {
        action: action.to_owned(),
        sha256: audit::digest(chosen, request),
        ..audit::of_class(class)
    }
}
