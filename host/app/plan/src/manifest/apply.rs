//! Commits a validated manifest.

use weir_commit::Proposal;
use weir_model::Plan;

use super::options::Options;
use super::plan::{self, Drafted};
use super::problems::Problems;
use super::wanted::Wanted;
use crate::context::Requester;
use crate::error::{PlanError, PlanResult};
use crate::recovery::{self, Checkpoint};

/// Commits a draft of `wanted`. If someone else has committed since it was made, the manifest is applied to their state
/// instead. A strict apply is then refused, because its preview has compared another state.
/// Blocks. The outer error is that of the store.
pub fn commit(
    requester: &Requester,
    options: &Options,
    wanted: &Wanted,
    drafted: Drafted,
) -> std::io::Result<PlanResult<Plan>> {
    let Drafted { plan, proposal, recorder, refusal } = drafted;
    if let Some(reason) = refusal {
        return Ok(Err(PlanError::needs_force(reason)));
    }
    let instance = &requester.instance;
    let mut checkpoint = Checkpoint::default();
    checkpoint.prepare(instance, &proposal);
    if instance.committer.try_commit(proposal, &recorder)? {
        checkpoint.store(instance);
        return Ok(Ok(plan));
    }
    if options.strict {
        let reason =
            "someone else has changed the state since the preview, so nothing was applied; apply again";
        return Ok(Err(PlanError::conflict(reason)));
    }
    recovery::commit(instance, |proposal: &mut Proposal| {
        let (mut again, recorder) =
            plan::change(requester, options, wanted.clone(), proposal, Problems::default())?;
        again.preview.clone_from(&plan.preview);
        if let Some(preview) = &mut again.preview {
            again.warnings.retain(|warning| !preview.warnings.contains(warning));
            preview.unexamined.push("someone else changed the state after this preview".to_owned());
        }
        Ok((again, recorder))
    })
}
