//! Pulsar's entry filter routes. They bind weir filters, by class name, to every subscription of a topic or
//! namespace.
//!
//! Entry filters are ordinary bindings. A topic's binding targets its name, and a namespace's binding a pattern.

use std::sync::Arc;

use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_broker::PolicyScope;
use weir_filter::{Binding, BindingError, BindingId, Bindings, Change, FilterRef, Target};
use weir_types::{ClassName, NamespaceName, TopicName};

use super::embedded::Embedded;
use super::lookup::{info, require_namespace};
use super::policies::OptionalJson;
use crate::http::errors::ApiResult;
use crate::http::extractors::{NoBody, QueryParams, RequestBody, from_json};
use crate::http::route_builder::{Api, routes};
use crate::weir::bindings;
use crate::weir::change::Changed;

const BODY: &str = "{\"entryFilterNames\": \"class,class\"}";

pub(crate) fn topic_routes() -> Api {
    routes! {
        /// Get the entry filters of a topic.
        GET "/entryFilters" [TenantAdmin] get_for_topic;
        /// Set the entry filters of a topic.
        POST "/entryFilters" [TenantAdmin] set, body::<EntryFilters>(BODY);
        /// Remove the entry filters of a topic.
        DELETE "/entryFilters" [TenantAdmin] remove;
    }
}

pub(crate) fn namespace_routes() -> Api {
    routes! {
        /// Get the entry filters of a namespace.
        GET "/entryFilters" [TenantAdmin] get_for_namespace;
        /// Set the entry filters of a namespace.
        POST "/entryFilters" [TenantAdmin] set, body::<EntryFilters>(BODY);
        /// Remove the entry filters of a namespace.
        DELETE "/entryFilters" [TenantAdmin] remove;
    }
}

/// Source: Pulsar's `EntryFilters`.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct EntryFilters {
    /// Comma-separated class names.
    #[serde(default)]
    entry_filter_names: Option<String>,
}

/// Parameters that Pulsar's admin clients send with policy requests. `authoritative` only matters between
/// brokers, and `isGlobal=true` is rejected on all routes.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RoutingParams {
    #[serde(rename = "authoritative")]
    #[schemars(skip)]
    _authoritative: Option<String>,
    #[serde(rename = "isGlobal")]
    #[schemars(skip)]
    _is_global: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct GetParams {
    #[serde(rename = "authoritative")]
    #[schemars(skip)]
    _authoritative: Option<String>,
    #[serde(rename = "isGlobal")]
    #[schemars(skip)]
    _is_global: Option<String>,
    /// Whether to return the effective policy, including an inherited one.
    #[serde(default)]
    applied: bool,
}

/// Builds the response. As in Pulsar, an unset policy has no body.
fn to_response(classes: Option<Vec<ClassName>>) -> OptionalJson<EntryFilters> {
    OptionalJson(classes.map(|classes| {
        let names: Vec<&str> = classes.iter().map(ClassName::as_str).collect();
        EntryFilters { entry_filter_names: Some(names.join(",")) }
    }))
}

/// Returns the binding target of a namespace or topic, which must exist.
fn target(admin: &Embedded, scope: &PolicyScope) -> ApiResult<Target> {
    match scope {
        PolicyScope::Topic(name) => info(admin, &name.base()).map(|_| Target::Topic(name.base())),
        PolicyScope::Namespace(name) => require_namespace(admin, name).map(|()| namespace_target(name)),
    }
}

async fn get_for_topic(
    admin: Embedded,
    name: TopicName,
    QueryParams(params): QueryParams<GetParams>,
) -> ApiResult<OptionalJson<EntryFilters>> {
    info(&admin, &name.base())?;
    Ok(to_response(match params.applied {
        true => Some(classes(admin.bindings.applied_to_all_subscriptions(&name)).unwrap_or_default()),
        false => classes(admin.bindings.for_all_subscriptions(&Target::Topic(name.base()))),
    }))
}

async fn get_for_namespace(
    admin: Embedded,
    scope: PolicyScope,
    _: QueryParams<RoutingParams>,
) -> ApiResult<OptionalJson<EntryFilters>> {
    Ok(to_response(classes(admin.bindings.for_all_subscriptions(&target(&admin, &scope)?))))
}

async fn set(
    admin: Embedded,
    scope: PolicyScope,
    _: QueryParams<RoutingParams>,
    RequestBody(body): RequestBody,
) -> ApiResult<Changed<StatusCode>> {
    let target = target(&admin, &scope)?;
    let EntryFilters { entry_filter_names } = from_json(&body, BODY)?;
    let names = entry_filter_names.unwrap_or_default();
    // Rights are checked before the classes are looked up, which rejects the invalid names.
    let classes: Vec<ClassName> =
        names.split(',').filter_map(|name| ClassName::new(name.trim()).ok()).collect();
    let filters = classes.iter().map(|class| FilterRef { class: class.clone(), config: None }).collect();
    let binding = Binding::new(target.clone(), filters);
    bindings::check(&admin.access, &binding).await?;
    let change = Change::set(replacement(&admin.bindings, target, &names)?);
    Ok(bindings::commit(&admin.access, vec![change], Some(&body)).await?.map(|_| StatusCode::NO_CONTENT))
}

async fn remove(
    admin: Embedded,
    scope: PolicyScope,
    _: QueryParams<RoutingParams>,
    _: NoBody,
) -> ApiResult<Changed<StatusCode>> {
    let change = Change::remove(BindingId::Ordinary(target(&admin, &scope)?, None));
    Ok(bindings::commit(&admin.access, vec![change], None).await?.map(|_| StatusCode::NO_CONTENT))
}

/// Returns the binding target that matches all topics of a namespace.
fn namespace_target(namespace: &NamespaceName) -> Target {
    Target::Pattern(format!("{}/.*", weir_filter::literal(namespace.as_str())))
}

fn classes(binding: Option<Arc<Binding>>) -> Option<Vec<ClassName>> {
    Some(binding?.filters.iter().map(|filter| filter.class.clone()).collect())
}

/// Returns the binding of `target` with these comma-separated classes. It keeps its failure policy and configurations.
fn replacement(bindings: &Bindings, target: Target, names: &str) -> Result<Binding, BindingError> {
    let before = bindings.for_all_subscriptions(&target);
    let mut filters = Vec::new();
    for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        let unknown = || BindingError::UnknownEntryFilter { name: name.chars().take(200).collect() };
        let class = ClassName::new(name).map_err(|_reason| unknown())?;
        if bindings.extensions().info(&class).is_none() {
            return Err(unknown());
        }
        let existing = before.iter().flat_map(|before| &before.filters).find(|filter| filter.class == class);
        filters.push(FilterRef { class, config: existing.and_then(|filter| filter.config.clone()) });
    }
    if filters.is_empty() {
        return Err(BindingError::NoEntryFilter);
    }
    let (on_failure, sees) = before.map_or_default(|before| (before.on_failure, before.sees));
    Ok(Binding { on_failure, sees, ..Binding::new(target, filters) })
}

#[cfg(test)]
mod tests {
    use weir_filter::OnFailure;

    use super::*;

    fn bindings() -> Bindings {
        Bindings::new(weir_registry::Registry::with_builtins(weir_filter::builtins()))
    }

    fn binding(topic: &str) -> Binding {
        let filter = FilterRef {
            class: ClassName::new("weir.Tag").unwrap(),
            config: Some(serde_json::json!({ "expression": "a" })),
        };
        Binding {
            on_failure: OnFailure::Discard,
            ..Binding::new(Target::Topic(TopicName::new(topic).unwrap()), vec![filter])
        }
    }

    #[test]
    fn replacement_keeps_the_failure_policy_and_configurations() {
        let (bindings, before) = (bindings(), Binding { subscription: None, ..binding("t") });
        bindings.put(before.clone(), []).unwrap();
        let replaced = |names| replacement(&bindings, before.target.clone(), names);
        assert_eq!(replaced(" weir.Tag, ").unwrap(), before);
        for (names, expected) in
            [("", "can't be empty"), (" , ", "can't be empty"), ("a.B", "'a.B' not found")]
        {
            let error = replaced(names).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn entry_filters_of_a_namespace_apply_only_to_its_topics() {
        let (bindings, topic) = (bindings(), TopicName::new("t").unwrap());
        let target = namespace_target(&topic.namespace());
        bindings.put(Binding { target, subscription: None, ..binding("t") }, []).unwrap();
        let applied = |name| classes(bindings.applied_to_all_subscriptions(&TopicName::new(name).unwrap()));
        assert_eq!(applied("t"), Some(vec![ClassName::new("weir.Tag").unwrap()]));
        assert_eq!(applied("persistent://public/defaults/t"), None);
        assert_eq!(classes(bindings.for_all_subscriptions(&Target::Topic(topic))), None);
    }
}
