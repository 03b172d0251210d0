//! Route for health, message counts and what needs attention. It reads no messages and loads no topic.

use std::time::Duration;

use axum::Json;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use weir_filter::chain::add_counts;
use weir_model::routes::GetOverview;
use weir_model::{VerdictCounts, build_label, timestamp};
use weir_registry::{ExtensionInfo, RolledBackVersion};
use weir_state::{SharedState, forget_command};

use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::declared::Answers;
use crate::http::errors::ApiResult;
use crate::http::extractors::QueryParams;
use crate::weir::attention::{self, Attention, AttentionKind};
use crate::weir::extensions::{is_for_everyone, missing};
use crate::weir::{bindings, status};

const MAX_ITEMS_PER_KIND: usize = 20;

/// How long a rollback is reported.
const ROLLBACK_NOTICE: Duration = Duration::from_secs(24 * 60 * 60);

/// The counts of this instance and what needs attention on any, limited to the caller's tenants.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Overview {
    /// The time of the counts, in milliseconds since the Unix epoch.
    at: u64,
    ready: bool,
    /// Why weir is not ready.
    reason: Option<String>,
    /// The outcomes of all chains since startup.
    counts: VerdictCounts,
    extensions: usize,
    bindings: usize,
    filtered_subscriptions: u64,
    /// At most 20 items of each kind.
    attention: Vec<Attention>,
    /// Includes the items that were left out.
    attention_total: usize,
}

impl Answers<Value> for Json<Overview> {}

pub(super) async fn overview(_: QueryParams<GetOverview>, access: Access) -> ApiResult<Json<Overview>> {
    let extensions = blocking(&access.admin, |extensions| extensions.list()).await?;
    let (scan, mut items) = attention::find(&access, |_| true).await?;
    for mut rollback in extensions.iter().flat_map(rollbacks) {
        access.screen(&mut rollback.reason);
        items.push(rollback);
    }
    items.extend(access.admin.shared_state.iter().flat_map(SharedState::lost_peers).map(unreachable));
    let mut items = access.own(items, Attention::tenant).await?;
    let (mut counts, mut filtered_subscriptions) = (VerdictCounts::default(), 0);
    let tenants =
        Vec::from_iter(scan.activity.iter().map(|(name, it)| (name.as_deref().map(str::to_owned), *it)));
    for (_, activity) in access.own(tenants, |(name, _)| name.clone()).await? {
        add_counts(&mut counts, activity.counts);
        filtered_subscriptions += activity.subscriptions;
    }
    for class in missing(&access).await? {
        items.push(Attention {
            class: Some(class.class),
            ..Attention::new(AttentionKind::MissingClass, class.reason)
        });
    }
    items.sort_by_key(|item| item.kind);
    let (installed, owned): (Vec<_>, Vec<_>) = extensions.into_iter().partition(is_for_everyone);
    let owned = access.own(owned, |info| info.key.class.tenant().map(str::to_owned)).await?;
    let bindings = bindings::visible(&access).await?.len();
    let reason = status::unready_reason(&access.admin).await;
    let kinds = items.chunk_by(|a, b| a.kind == b.kind);
    Ok(Json(Overview {
        at: scan.at,
        ready: reason.is_none(),
        reason,
        counts,
        extensions: installed.len() + owned.len(),
        bindings,
        filtered_subscriptions,
        attention: kinds.flat_map(|kind| kind.iter().take(MAX_ITEMS_PER_KIND)).cloned().collect(),
        attention_total: items.len(),
    }))
}

fn unreachable(instance: String) -> Attention {
    let reason = "it does not report, and may still filter, so no change can be confirmed; restart it, or forget it if it \
                  has stopped";
    Attention {
        command: Some(forget_command(&instance).to_string()),
        instance: Some(instance),
        ..Attention::new(AttentionKind::UnreachableInstance, reason.to_owned())
    }
}

fn rollbacks(info: &ExtensionInfo) -> impl Iterator<Item = Attention> {
    let recent = info.rolled_back.iter().filter(|it| it.at.elapsed().unwrap_or_default() < ROLLBACK_NOTICE);
    recent.map(|RolledBackVersion { sha256, version, reason, at, .. }| Attention {
        class: Some(info.summary.class.clone()),
        group: info.summary.scope.clone(),
        at: Some(timestamp(*at)),
        ..Attention::new(AttentionKind::Rollback, format!("{}: {reason}", build_label(version, sha256)))
    })
}
