//! Admin route for the objects that a copy of a data directory has inherited.

use std::sync::Arc;

use axum::http::StatusCode;
use weir_model::AuditRecord;
use weir_model::routes::ClaimObjects;

use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{NoBody, QueryParams};

pub(super) async fn claim(_: QueryParams<ClaimObjects>, access: Access, _: NoBody) -> ApiResult<StatusCode> {
    let broker = access.admin.backend().embedded().map(Arc::clone);
    let broker = broker.ok_or_else(|| ApiError::conflict("a gateway offloads nothing"))?;
    let announced = access.announce("objects.claim", AuditRecord::default()).await?;
    let claimed = blocking(&access.admin, move |_| broker.claim_objects()).await?;
    announced.finish(claimed.is_ok()).await;
    claimed?;
    Ok(StatusCode::NO_CONTENT)
}
