//! What needs attention on this instance and on the others. Finding it reads no messages and loads no topic.

mod paths;
mod steps;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_filter::chain::TenantActivity;
use weir_filter::recovery::Phase;
use weir_filter::{Applicant, ConsumerRefusal, PauseStatus, Target};
use weir_model::{ErrorCode, Notice, timestamp};
use weir_plan::recovery::Progress;
use weir_pulsar_gateway::Gateway;
use weir_types::TopicName;

pub(crate) use self::paths::missing_paths;
use self::steps::{absent, absent_names, stops, unmatched_rule};
use super::gateway_status;
use crate::Admin;
use crate::backend::Findings;
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};

/// A scan is reused for this multiple of the time that it took, which limits its share of a CPU.
const REUSE_FACTOR: u32 = 10;
const MAX_REUSE: Duration = Duration::from_secs(10);

/// The most urgent comes first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum AttentionKind {
    UnreachableInstance,
    #[default]
    Paused,
    UnusableTable,
    RejectsAll,
    RuleUnmatched,
    MissingPath,
    AbsentName,
    MissingClass,
    RefusedRole,
    RefusedConsumer,
    WaitingRetries,
    Warning,
    Recovering,
    Quarantine,
    Skipped,
    RefusedFile,
    Rollback,
}

/// Something that an operator should look at. Fields that do not apply to its kind are null.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Attention {
    pub(crate) kind: AttentionKind,
    pub(crate) reason: String,
    /// The kind of a pause.
    pub(crate) code: Option<ErrorCode>,
    pub(crate) topic: Option<String>,
    pub(crate) subscription: Option<String>,
    /// A RocketMQ `TOPIC@GROUP`.
    pub(crate) group: Option<String>,
    pub(crate) class: Option<String>,
    pub(crate) table: Option<String>,
    pub(crate) path: Option<String>,
    /// The number of messages.
    pub(crate) count: Option<u64>,
    /// In milliseconds since the Unix epoch.
    pub(crate) at: Option<u64>,
    /// The instance on which it has happened, if instances share their state.
    pub(crate) instance: Option<String>,
    /// The required binding.
    pub(crate) required: Option<String>,
    /// Its redaction rule, or the absent names, if the caller may see the configuration.
    pub(crate) rule: Option<String>,
    /// Whether the admins of the topic's tenant can change that configuration.
    #[serde(default, rename = "of-tenant")]
    pub(crate) is_of_tenant: bool,
    /// The command that delivers the affected messages again, or ends the pause.
    pub(crate) command: Option<String>,
}

impl TryFrom<Attention> for Notice {
    type Error = ApiError;

    /// Both have the same JSON. The public type has its kind as text, because a newer server can add kinds.
    fn try_from(item: Attention) -> ApiResult<Self> {
        serde_json::to_value(item).and_then(serde_json::from_value).map_err(ApiError::internal)
    }
}

impl Attention {
    pub(crate) fn new(kind: AttentionKind, reason: String) -> Self {
        Self { kind, reason, ..Self::default() }
    }

    fn of_target(kind: AttentionKind, reason: String, target: &Target, subscription: &str) -> Self {
        match target {
            Target::Topic(topic) => Self::of_subscription(kind, reason, topic, subscription),
            Target::Group(name) | Target::Pattern(name) => {
                Self { group: Some(name.clone()), ..Self::new(kind, reason) }
            }
        }
    }

    fn of_subscription(kind: AttentionKind, reason: String, topic: &TopicName, name: &str) -> Self {
        Self {
            topic: Some(topic.to_string()),
            subscription: Some(name.to_owned()),
            ..Self::new(kind, reason)
        }
    }

    fn of_pause(PauseStatus { code, mut reason, .. }: PauseStatus) -> Self {
        // That error is also the answer to many requests, which need no remedy.
        if code == ErrorCode::MissingClass {
            reason.push_str("; register it, add its file to the plugin directory, or remove the filter");
        }
        Self { code: Some(code), ..Self::new(AttentionKind::Paused, reason) }
    }

    fn is_same_recovery(&self, other: &Self) -> bool {
        (self.kind, self.at, &self.topic, &self.subscription)
            == (other.kind, other.at, &other.topic, &other.subscription)
    }

    /// Returns the tenant whose admins may see it.
    pub(crate) fn tenant(&self) -> Option<String> {
        match &self.topic {
            Some(topic) => topic.split('/').nth(2),
            None => self
                .class
                .as_ref()
                .or(self.table.as_ref())
                .filter(|_| self.group.is_none())
                .and_then(|it| Some(it.split_once('@')?.1)),
        }
        .map(str::to_owned)
    }

    /// Returns the reason, with the instance if that is another one.
    pub(crate) fn reason_on(&self, admin: &Admin) -> String {
        match self.instance.as_ref().filter(|name| Some(*name) != own_name(admin).as_ref()) {
            Some(name) => format!("{} (on instance {name})", self.reason),
            None => self.reason.clone(),
        }
    }
}

fn own_name(admin: &Admin) -> Option<String> {
    admin.shared_state.as_ref().map(|state| state.instance().name)
}

/// The result of visiting this instance's chains, subscriptions and groups.
pub(crate) struct Scan {
    pub(crate) at: u64,
    pub(crate) activity: BTreeMap<Option<Arc<str>>, TenantActivity>,
    /// Sorted by kind.
    items: Vec<Attention>,
}

impl Scan {
    fn new(admin: &Admin) -> Self {
        let (at, activity) = (timestamp(SystemTime::now()), admin.bindings.activity_by_tenant());
        let mut items = subscriptions(admin);
        items.extend(paused_groups(admin).chain(refused_files(admin)).chain(unusable_tables(admin)));
        items.extend(
            admin.bindings.step_reports().iter().flat_map(|step| stops(step).into_iter().chain(absent(step))),
        );
        items.extend(missing_paths(admin).iter().map(paths::item));
        items.extend(admin.bindings.refusals().recent().into_iter().map(refusal));
        items.extend(kept_subscriptions(admin));
        items.sort_by_key(|item| item.kind);
        let instance = own_name(admin);
        items.iter_mut().for_each(|item| item.instance.clone_from(&instance));
        Self { at, activity, items }
    }
}

/// The last scan, which all callers share, and its expiry.
#[derive(Default)]
pub(crate) struct SharedScan(Mutex<Option<(Arc<Scan>, Instant)>>);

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

/// Returns the warnings about this instance as a whole.
fn problems(admin: &Admin) -> impl Iterator<Item = Attention> + use<> {
    let instance = own_name(admin);
    let item = move |reason| Attention {
        instance: instance.clone(),
        ..Attention::new(AttentionKind::Warning, reason)
    };
    weir_tasks::problems().into_iter().map(item)
}

/// Starts to look for problems, and lets the other instances show this one's items.
pub(crate) fn share(admin: &Arc<Admin>) {
    gateway_status::watch_admin_api(admin);
    let (Some(state), admin) = (&admin.shared_state, Arc::downgrade(admin)) else { return };
    state.share_notices(move || {
        let Some(admin) = admin.upgrade() else { return Vec::new() };
        let scan = admin.console.scan.get(&admin);
        let problems = problems(&admin).chain(driven_recoveries(&admin)).map(|item| serde_json::json!(item));
        let chosen = super::chosen_classes::of_instance(&admin).into_iter().map(|it| serde_json::json!(it));
        problems.chain(chosen).chain(scan.items.iter().map(|item| serde_json::json!(item))).collect()
    });
}

/// Returns this instance's scan, and the items of all instances for which `is_wanted` holds. The caller must check that
/// it may show them.
pub(crate) async fn find(
    access: &Access,
    is_wanted: impl Fn(&Attention) -> bool,
) -> ApiResult<(Arc<Scan>, Vec<Attention>)> {
    let admin = access.admin.clone();
    let scan = blocking(&access.admin, move |_| admin.console.scan.get(&admin)).await?;
    let mut items = Vec::from_iter(scan.items.iter().filter(|item| is_wanted(item)).cloned());
    items.extend(problems(&access.admin).chain(controls(&access.admin)).filter(&is_wanted));
    items.extend(dead_letters(&access.admin).filter(&is_wanted));
    if let Some(state) = &access.admin.shared_state {
        let others = match state.notices().await {
            // A later release may have further kinds.
            Ok(all) => {
                all.iter().flat_map(|(_, it)| it).filter_map(|it| Attention::deserialize(it).ok()).collect()
            }
            Err(error) => {
                let names = state.known_peers().join(", ");
                let unseen = if names.is_empty() { "any that run" } else { &names };
                let reason = format!(
                    "what needs attention on other instances is unknown: {error}; ask {unseen} directly, with --url"
                );
                vec![Attention {
                    instance: own_name(&access.admin),
                    ..Attention::new(AttentionKind::Warning, reason)
                }]
            }
        };
        for other in others.into_iter().filter(is_wanted) {
            if other.kind != AttentionKind::Recovering {
                items.push(other);
            } else if let Some(own) = items.iter_mut().find(|own| own.is_same_recovery(&other)) {
                own.reason = other.reason;
            }
        }
    }
    // Several instances can have the same stored stop.
    let mut stops = HashSet::new();
    items.retain(|it| {
        it.kind != AttentionKind::RejectsAll
            || stops.insert((it.command.clone(), it.class.clone(), it.required.clone()))
    });
    for item in &mut items {
        match item.kind {
            AttentionKind::Paused => access.screen_pause(item.code, &mut item.reason),
            _ => access.screen(&mut item.reason),
        }
        let is_own = access.caller.is_superuser
            || item.is_of_tenant
            || item.required.as_ref().is_some_and(|name| name.contains('@'));
        item.rule.take_if(|_| !(access.sees_configs && is_own));
        match (&item.rule, item.kind, item.count) {
            (Some(names), AttentionKind::AbsentName, _) => item.reason = absent_names(Some(names), item),
            (Some(names), AttentionKind::MissingPath, _) => item.reason = paths::describe(Some(names), item),
            (Some(rule), _, Some(messages)) => {
                item.reason = unmatched_rule(Some(rule), item.required.as_deref(), messages);
            }
            _ => {}
        }
    }
    items.sort_by_key(|item| item.kind);
    Ok((scan, items))
}

/// Returns the pauses and recoveries, which are the same on every instance.
fn controls(admin: &Admin) -> Vec<Attention> {
    let (mut items, progress) = (Vec::new(), admin.recoveries.progress());
    for control in admin.bindings.controls() {
        let item =
            |kind, reason| Attention::of_target(kind, reason, &control.subscriber.0, &control.subscriber.1);
        if let (Some(pause), Some(reason)) = (&control.pause, control.obstacle()) {
            items.push(Attention {
                code: Some(ErrorCode::PausedByOperator),
                at: Some(pause.since),
                command: Some(control.resume_command().to_string()),
                ..item(AttentionKind::Paused, reason.to_string())
            });
        }
        if let Some(recovery) = &control.recovery {
            let reason = match (&recovery.phase, progress.get(&control.subscriber)) {
                (Phase::Searching(_), _) => "a recovery is searching for the missed messages".to_owned(),
                (Phase::Moving, _) => "a recovery is moving the cursors".to_owned(),
                (Phase::Delivering, Some(progress)) => describe_progress(*progress),
                (Phase::Delivering, None) => "a recovery has started".to_owned(),
            };
            items.push(Attention { at: Some(recovery.id), ..item(AttentionKind::Recovering, reason) });
        }
    }
    items
}

fn describe_progress(Progress { passed, total, is_stalled }: Progress) -> String {
    let stall =
        if is_stalled { ", and has not advanced for an hour; check that a consumer is running" } else { "" };
    format!("a recovery has passed {passed} of {total} entries{stall}")
}

/// Returns the recoveries that this instance drives, for the others to show their progress.
fn driven_recoveries(admin: &Admin) -> impl Iterator<Item = Attention> + use<> {
    let (mut items, driven) = (Vec::new(), admin.recoveries.progress());
    for (subscriber, progress) in driven {
        let item = Attention::of_target(
            AttentionKind::Recovering,
            describe_progress(progress),
            &subscriber.0,
            &subscriber.1,
        );
        items.extend(
            admin.bindings.control(subscriber).recovery.map(|it| Attention { at: Some(it.id), ..item }),
        );
    }
    items.into_iter()
}

/// Returns the quarantines whose backlog a gateway has measured. They are the same on every instance.
fn dead_letters(admin: &Admin) -> impl Iterator<Item = Attention> + use<> {
    let sizes = admin.backend().gateway().map(Gateway::quarantine_sizes).unwrap_or_default();
    sizes.into_iter().filter(|(_, size)| size.is_measured).map(|((topic, name), size)| {
        let reason = match size.messages {
            1 => "1 message in quarantine".to_owned(),
            count => format!("{count} messages in quarantine, counting any chunks and duplicates"),
        };
        let item = Attention::of_subscription(AttentionKind::Quarantine, reason, &topic, &name);
        Attention { count: Some(size.messages), ..item }
    })
}

fn refusal((applicant, refusal): (Applicant, ConsumerRefusal)) -> Attention {
    let role = match &applicant.role {
        Some(role) => format!(" with the role {role:?}"),
        None if refusal.is_for_role => " without a role".to_owned(),
        None => String::new(),
    };
    let kind = if refusal.is_for_role { AttentionKind::RefusedRole } else { AttentionKind::RefusedConsumer };
    let reason = format!("a consumer{role} was refused: {}", refusal.reason);
    Attention {
        at: Some(timestamp(refusal.at)),
        ..Attention::of_target(kind, reason, &applicant.target, &applicant.subscription)
    }
}

fn kept_subscriptions(admin: &Admin) -> impl Iterator<Item = Attention> {
    admin.bindings.observations().kept().recent().into_iter().map(|((topic, name), kept)| Attention {
        at: Some(timestamp(kept.at)),
        ..Attention::of_subscription(AttentionKind::Warning, kept.reason, &topic, &name)
    })
}

/// Returns the subscriptions that have findings, with their partitions merged.
fn subscriptions(admin: &Admin) -> Vec<Attention> {
    let mut found = BTreeMap::<(TopicName, String), Findings>::new();
    let mut add = |topic: &TopicName, name: &str, findings: Findings| {
        if findings != Findings::default() {
            let merged = found.entry((topic.base(), name.to_owned())).or_default();
            merged.paused = merged.paused.take().or(findings.paused.filter(PauseStatus::is_fault));
            merged.warning = merged.warning.take().or(findings.warning);
            merged.quarantined += findings.quarantined;
            merged.skipped += findings.skipped;
        }
    };
    admin.backend().visit_subscriptions(&mut add);
    let state = admin.backend().quarantine().counted();
    let mut items = Vec::new();
    for ((topic, subscription), Findings { paused, warning, quarantined, skipped }) in found {
        let item = |kind, reason| Attention::of_subscription(kind, reason, &topic, &subscription);
        items.extend(paused.map(|pause| Attention {
            topic: Some(topic.to_string()),
            subscription: Some(subscription.clone()),
            ..Attention::of_pause(pause)
        }));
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
        let pause = admin
            .bindings
            .group_activity(topic, group)?
            .paused
            .map(|it| it.status())
            .filter(PauseStatus::is_fault)?;
        Some(Attention { group: Some(name), ..Attention::of_pause(pause) })
    })
}

fn refused_files(admin: &Admin) -> impl Iterator<Item = Attention> {
    admin.extensions.rejected_files().into_iter().map(|file| Attention {
        path: Some(file.path.display().to_string()),
        at: Some(timestamp(file.since)),
        ..Attention::new(AttentionKind::RefusedFile, file.reason.to_string())
    })
}

fn unusable_tables(admin: &Admin) -> impl Iterator<Item = Attention> {
    admin.extensions.tables().into_iter().filter_map(|table| {
        Some(Attention {
            table: Some(table.name),
            ..Attention::new(AttentionKind::UnusableTable, table.problem?)
        })
    })
}
