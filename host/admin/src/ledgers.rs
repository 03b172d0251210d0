//! Internal topic stats: ledgers and cursors.

use axum::Json;
use axum::extract::State;
use weir_broker::InternalStats;

use super::Shared;
use super::errors::ApiError;
use super::extractors::TopicPath;

/// Returns the internal stats of a topic or a single partition, as Pulsar does. The `metadata` parameter is
/// not read because weir's ledgers have no metadata.
pub(super) async fn internal_stats(
    State(admin): Shared,
    TopicPath(name): TopicPath,
) -> Result<Json<InternalStats>, ApiError> {
    if name.partition().is_none() && admin.broker.info(&name).is_some_and(|info| info.partitions.is_some()) {
        return Err(ApiError::not_found(format!(
            "{name} is a partitioned topic; request the internalStats of its partitions"
        )));
    }
    Ok(Json(admin.broker.internal_stats(&name).await?))
}
