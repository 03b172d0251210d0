//! Route for health, message counts and what needs attention. It reads no messages and loads no topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use axum::Json;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;
use weir_filter::chain::{TenantActivity, add_counts};
use weir_model::{VerdictCounts, build_label, timestamp};
use weir_registry::{ExtensionInfo, RolledBackVersion};
use weir_types::TopicName;

use crate::backend::Findings;
use crate::http::access::Access;
use crate::http::errors::ApiResult;
use crate::http::route_builder::{Api, get};
use crate::weir::extensions::{blocking, is_for_everyone, missing};
use crate::weir::{bindings, status};
use crate::{Admin, Shared};

const MAX_ITEMS_PER_KIND: usize = 20;

/// How long a rollback is reported.
const ROLLBACK_NOTICE: Duration = Duration::from_secs(24 * 60 * 60);

/// A scan is reused for this multiple of the time that it took, which limits its share of a CPU.
const REUSE_FACTOR: u32 = 10;
const MAX_REUSE: Duration = Duration::from_secs(10);

pub(super) fn routes() -> Api {
    Api::new().route("/overview", get(overview, "Get health, message counts and what needs attention"))
}

/// The state of this instance, limited to the caller's tenants.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
struct Overview {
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

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum AttentionKind {
    #[default]
    Paused,
    MissingClass,
    Warning,
    Quarantine,
    Skipped,
    RefusedFile,
    Rollback,
}

/// Something that an operator should look at. Fields that do not apply to its kind are null.
#[derive(Clone, Default, Serialize, JsonSchema)]
struct Attention {
    kind: AttentionKind,
    reason: String,
    topic: Option<String>,
    subscription: Option<String>,
    /// A RocketMQ `TOPIC@GROUP`.
    group: Option<String>,
    class: Option<String>,
    path: Option<String>,
    /// The number of messages.
    count: Option<u64>,
    /// In milliseconds since the Unix epoch.
    at: Option<u64>,
    /// The tenant whose admins may see the item.
    #[serde(skip)]
    tenant: Option<String>,
}

impl Attention {
    fn new(kind: AttentionKind, reason: String) -> Self {
        Self { kind, reason, ..Self::default() }
    }
}

/// One tenant's part of a scan.
#[derive(Default)]
struct TenantScan {
    activity: TenantActivity,
    /// At most [`MAX_ITEMS_PER_KIND`] of each kind.
    attention: Vec<Attention>,
    left_out: usize,
}

/// The result of visiting all chains, subscriptions and groups.
struct Scan {
    at: u64,
    tenants: BTreeMap<Option<String>, TenantScan>,
}

impl Scan {
    fn new(admin: &Admin) -> Self {
        let (at, mut tenants) = (timestamp(SystemTime::now()), BTreeMap::<_, TenantScan>::new());
        for (name, activity) in admin.bindings.activity_by_tenant() {
            tenants.entry(name.as_deref().map(str::to_owned)).or_default().activity = activity;
        }
        for item in subscriptions(admin).into_iter().chain(paused_groups(admin)) {
            let tenant = tenants.entry(item.tenant.clone()).or_default();
            if tenant.attention.iter().filter(|it| it.kind == item.kind).count() < MAX_ITEMS_PER_KIND {
                tenant.attention.push(item);
            } else {
                tenant.left_out += 1;
            }
        }
        Self { at, tenants }
    }
}

/// The last scan, which all callers share, and its expiry.
#[derive(Default)]
pub(super) struct SharedScan(Mutex<Option<(Arc<Scan>, Instant)>>);

impl SharedScan {
    /// Blocks while another caller scans.
    fn get(&self, admin: &Admin) -> Arc<Scan> {
        let mut last = self.0.lock();
        let start = Instant::now();
        if let Some((scan, _)) = last.as_ref().filter(|(_, expiry)| start < *expiry) {
            return Arc::clone(scan);
        }
        let scan = Arc::new(Scan::new(admin));
        *last = Some((Arc::clone(&scan), Instant::now() + (start.elapsed() * REUSE_FACTOR).min(MAX_REUSE)));
        scan
    }
}

async fn overview(admin: Shared, access: Access) -> ApiResult<Json<Overview>> {
    let (extensions, items, scan) = blocking(&access.admin, move |registry| {
        let extensions = registry.list();
        let items = Vec::from_iter(refused_files(&admin).chain(extensions.iter().flat_map(rollbacks)));
        (extensions, items, admin.console.scan.get(&admin))
    })
    .await?;
    let mut items = access.own(items, |item| item.tenant.clone()).await?;
    let (mut counts, mut filtered_subscriptions, mut left_out) = (VerdictCounts::default(), 0, 0);
    for name in access.own(scan.tenants.keys().cloned().collect(), Option::clone).await? {
        let tenant = &scan.tenants[&name];
        add_counts(&mut counts, tenant.activity.counts);
        filtered_subscriptions += tenant.activity.subscriptions;
        items.extend_from_slice(&tenant.attention);
        left_out += tenant.left_out;
    }
    for class in missing(access.clone()).await?.0 {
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
        attention_total: items.len() + left_out,
    }))
}

/// Returns the subscriptions that have findings, with their partitions merged.
fn subscriptions(admin: &Admin) -> Vec<Attention> {
    let mut found = BTreeMap::<(TopicName, String), Findings>::new();
    let mut add = |topic: &TopicName, name: &str, findings: Findings| {
        if findings != Findings::default() {
            let merged = found.entry((topic.base(), name.to_owned())).or_default();
            merged.paused = merged.paused.take().or(findings.paused);
            merged.warning = merged.warning.take().or(findings.warning);
            merged.quarantined += findings.quarantined;
            merged.skipped += findings.skipped;
        }
    };
    admin.backend().visit_subscriptions(&mut add);
    let state = admin.backend().quarantine().counted();
    let mut items = Vec::new();
    for ((topic, subscription), Findings { paused, warning, quarantined, skipped }) in found {
        let item = |kind, reason| Attention {
            topic: Some(topic.to_string()),
            subscription: Some(subscription.clone()),
            tenant: Some(topic.namespace().tenant().to_owned()),
            ..Attention::new(kind, reason)
        };
        items.extend(paused.map(|reason| item(AttentionKind::Paused, reason)));
        items.extend(warning.map(|reason| item(AttentionKind::Warning, reason)));
        let counts = [
            (AttentionKind::Quarantine, quarantined, state),
            (AttentionKind::Skipped, skipped, "skipped because a filter failed"),
        ];
        for (kind, count, state) in counts.into_iter().filter(|(_, count, _)| *count > 0) {
            let reason = format!("{count} {} {state}", if count == 1 { "message" } else { "messages" });
            items.push(Attention { count: Some(count), ..item(kind, reason) });
        }
    }
    items
}

fn paused_groups(admin: &Admin) -> impl Iterator<Item = Attention> {
    admin.bindings.filtered_groups().into_iter().filter_map(|name| {
        let (topic, group) = name.split_once('@')?;
        let reason = admin.bindings.group_activity(topic, group)?.paused?.to_string();
        Some(Attention { group: Some(name), ..Attention::new(AttentionKind::Paused, reason) })
    })
}

fn refused_files(admin: &Admin) -> impl Iterator<Item = Attention> {
    admin.extensions.rejected_files().into_iter().map(|file| Attention {
        path: Some(file.path.display().to_string()),
        at: Some(timestamp(file.since)),
        ..Attention::new(AttentionKind::RefusedFile, file.reason)
    })
}

fn rollbacks(info: &ExtensionInfo) -> impl Iterator<Item = Attention> {
    let recent = info.rolled_back.iter().filter(|it| it.at.elapsed().unwrap_or_default() < ROLLBACK_NOTICE);
    recent.map(|RolledBackVersion { sha256, version, reason, at }| Attention {
        class: Some(info.summary.class.clone()),
        group: info.summary.scope.clone(),
        at: Some(timestamp(*at)),
        tenant: info.key.class.tenant().map(str::to_owned),
        ..Attention::new(AttentionKind::Rollback, format!("{}: {reason}", build_label(version, sha256)))
    })
}
