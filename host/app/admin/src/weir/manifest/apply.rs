//! Commits a validated manifest.

use weir_commit::Proposal;
use weir_model::Plan;

use super::Options;
use super::plan::{self, Drafted};
use super::request::{Problems, Wanted};
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::weir::commit::in_turn;

/// Commits a draft of `wanted`. If someone else has committed since it was made, the manifest is applied to their state
/// instead. A strict apply is then refused, because its preview has compared another state.
pub(super) async fn commit(
    access: &Access,
    options: Options,
    wanted: Wanted,
    drafted: Drafted,
) -> ApiResult<Plan> {
    let (Drafted { plan, proposal, recorder }, caller) = (drafted, access.clone());
    let committed = in_turn(&access.admin, move |committer| {
        if committer.try_commit(proposal, &recorder)? {
            return Ok(Ok(plan));
        }
        if options.strict {
            let reason =
                "someone else has changed the state since the preview, so nothing was applied; apply again";
            return Ok(Err(ApiError::conflict(reason)));
        }
        committer.commit(|proposal: &mut Proposal| {
            let (mut again, recorder) =
                plan::change(&caller, &options, wanted.clone(), proposal, Problems::default())?;
            again.preview.clone_from(&plan.preview);
            if let Some(preview) = &mut again.preview {
                preview.unexamined.push("someone else changed the state after this preview".to_owned());
            }
            Ok((again, recorder))
        })
    });
    committed.await?
}
