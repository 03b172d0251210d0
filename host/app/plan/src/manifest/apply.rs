//! The edit that applies a validated manifest.

use weir_auth::Announcer;
use weir_commit::Proposal;
use weir_model::Plan;

use super::options::Options;
use super::plan::{self, Drafted};
use super::problems::Problems;
use super::wanted::Wanted;
use crate::context::Requester;
use crate::error::{PlanError, PlanResult};

/// Returns the edit that commits a draft of `wanted`. If someone else has committed since it was made, the manifest is
/// applied to their state instead. A strict apply is then refused, because its preview has compared another state.
///
/// # Errors
/// Fails if the preview forbids the draft.
pub fn edit(
    requester: Requester,
    options: Options,
    wanted: Wanted,
    drafted: Drafted,
) -> PlanResult<impl FnMut(&mut Proposal) -> PlanResult<(Plan, Announcer)>> {
    let Drafted { plan, proposal, recorder, refusal } = drafted;
    if let Some(reason) = refusal {
        return Err(PlanError::needs_force(reason));
    }
    let mut draft = Some((proposal, recorder));
    Ok(move |proposal: &mut Proposal| {
        if let Some((previewed, recorder)) = draft.take() {
            *proposal = previewed;
            return Ok((plan.clone(), recorder));
        }
        if options.strict {
            let reason =
                "someone else has changed the state since the preview, so nothing was applied; apply again";
            return Err(PlanError::conflict(reason));
        }
        let (mut again, recorder) =
            plan::change(&requester, &options, wanted.clone(), proposal, Problems::default())?;
        again.preview.clone_from(&plan.preview);
        if let Some(preview) = &mut again.preview {
            again.warnings.retain(|warning| !preview.warnings.contains(warning));
            preview.unexamined.push("someone else changed the state after this preview".to_owned());
        }
        Ok((again, recorder))
    })
}
