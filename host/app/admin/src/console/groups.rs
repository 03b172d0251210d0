//! Route that lists RocketMQ consumer groups, with their backlogs and chains.

use std::collections::BTreeMap;

use axum::Json;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use weir_filter::PauseReason;
use weir_model::ErrorCode;
use weir_model::routes::SearchGroups;
use weir_types::Scope;

use super::chain::ChainView;
use super::paging::Page;
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::declared::Answers;
use crate::http::errors::ApiResult;
use crate::http::extractors::QueryParams;
use crate::weir::attention::{self, Attention, AttentionKind};
use crate::weir::rocketmq::describe_topic;
use crate::{Admin, Shared};

/// A page of RocketMQ groups, sorted by topic and group.
#[derive(Serialize, JsonSchema)]
pub(super) struct GroupPage {
    /// The number of matches on all pages.
    total: usize,
    groups: Vec<GroupRow>,
}

impl Answers<Value> for Json<GroupPage> {}

/// A consumer group on one topic.
#[derive(Serialize, JsonSchema)]
struct GroupRow {
    topic: String,
    group: String,
    /// Null on a gateway, and until the group commits an offset.
    backlog: Option<u64>,
    /// The reason why delivery is paused.
    paused: Option<String>,
    /// The kind of that reason.
    #[serde(rename = "paused-code")]
    paused_code: Option<ErrorCode>,
    chain: Option<ChainView>,
    /// The classes of the group's binding, if the consumers' own class takes its place.
    #[serde(rename = "displaced-classes")]
    displaced_classes: Vec<String>,
    /// Its pauses and refused consumers, on any instance.
    attention: Vec<Attention>,
}

pub(super) async fn list(
    QueryParams(SearchGroups { search, offset, limit }): QueryParams<SearchGroups>,
    admin: Shared,
    access: Access,
) -> ApiResult<Json<GroupPage>> {
    let page = Page::new(search, offset, limit)?;
    let is_shown = |item: &Attention| {
        matches!(item.kind, AttentionKind::Paused | AttentionKind::RefusedConsumer) && item.group.is_some()
    };
    let mut items = BTreeMap::<String, Vec<Attention>>::new();
    for item in attention::find(&access, is_shown).await?.1 {
        items.entry(item.group.clone().unwrap_or_default()).or_default().push(item);
    }
    blocking(&admin, move |_| {
        let bindings = &access.admin.bindings;
        let bound = |name: &str| bindings.group_binding(name).map(|it| it.binding().filters.clone());
        let text = |(name, _): &(String, _)| {
            let activity =
                name.split_once('@').and_then(|(topic, group)| bindings.group_activity(topic, group));
            let filters =
                activity.into_iter().flat_map(|it| it.filters).chain(bound(name).unwrap_or_default());
            filters.fold(name.clone(), |text, filter| format!("{text} {}", filter.class))
        };
        let mut groups = BTreeMap::from_iter(items.keys().map(|name| (name.clone(), None)));
        groups.extend(backlogs(&access.admin));
        let (total, found) = page.select(groups.into_iter(), text);
        let row = |(name, backlog): (String, _)| {
            let (topic, group) = name.split_once('@')?;
            let activity = bindings.group_activity(topic, group);
            let displaced = bound(&name).filter(|_| activity.as_ref().is_some_and(|it| it.binding.is_none()));
            let own =
                activity.as_ref().and_then(|activity| activity.paused.as_ref()).map(PauseReason::status);
            let pause = own.map(|mut own| {
                access.screen_pause(Some(own.code), &mut own.reason);
                (own.reason, Some(own.code))
            });
            let attention = items.get(&name).cloned().unwrap_or_default();
            let elsewhere = attention.iter().find(|item| item.kind == AttentionKind::Paused);
            let pause = pause.or_else(|| elsewhere.map(|it| (it.reason_on(&access.admin), it.code)));
            Some(GroupRow {
                topic: topic.to_owned(),
                group: group.to_owned(),
                backlog,
                attention,
                displaced_classes: displaced.iter().flatten().map(|it| it.class.to_string()).collect(),
                paused_code: pause.as_ref().and_then(|(_, code)| *code),
                paused: pause.map(|(reason, _)| reason),
                chain: activity
                    .map(|activity| ChainView::of_group(&access, &Scope::of_group(topic, group), activity)),
            })
        };
        Json(GroupPage { total, groups: found.into_iter().filter_map(row).collect() })
    })
    .await
}

/// Returns each group that has a filter or an offset, by `topic@group`.
fn backlogs(admin: &Admin) -> BTreeMap<String, Option<u64>> {
    let registered = admin.extensions.list().into_iter().filter_map(|info| info.summary.scope);
    let mut groups: BTreeMap<_, _> =
        registered.chain(admin.bindings.filtered_groups()).map(|name| (name, None)).collect();
    for topic in admin.queues.names().iter().filter_map(|name| admin.queues.topic(name)) {
        for group in describe_topic(&admin.queues, &topic).groups {
            // Every push consumer also subscribes to the retry topic of its group.
            if group.behind == 0 && topic.name().starts_with("%RETRY%") {
                continue;
            }
            groups.insert(format!("{}@{}", topic.name(), group.group), Some(group.behind));
        }
    }
    groups
}
