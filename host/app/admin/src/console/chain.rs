//! The chain of a subscription or group, as a caller may see it.

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use weir_filter::{Binding, ChainActivity, FilterRef, OnFailure, tenant_of_target as tenant_of};
use weir_model::VerdictCounts;
use weir_types::Scope;

use crate::http::access::Access;

/// The filters that apply, with this instance's counts since they last changed.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct ChainView {
    /// Null if only consumers have chosen a filter, or if the binding is not the caller's.
    #[schemars(with = "Option<weir_model::Binding>")]
    binding: Option<Binding>,
    #[schemars(with = "String")]
    on_failure: OnFailure,
    #[serde(flatten)]
    counts: VerdictCounts,
    steps: Vec<ChainStep>,
}

/// One filter, with its verdicts on the messages that reached it.
#[derive(Serialize, JsonSchema)]
struct ChainStep {
    class: String,
    /// `TOPIC@GROUP`, if the class is that RocketMQ group's own registration.
    #[serde(skip_serializing_if = "Option::is_none")]
    scope: Option<String>,
    config: Option<Value>,
    /// `required`, `binding` or `consumer`.
    source: &'static str,
    /// The name of its required binding.
    #[serde(skip_serializing_if = "Option::is_none")]
    required: Option<String>,
    #[serde(flatten)]
    counts: VerdictCounts,
    /// The latest verdicts: those of about five seconds, and at least a hundred.
    recent: VerdictCounts,
}

impl ChainView {
    /// The caller must own the topic. A pattern that spans tenants is shown only to superusers.
    pub(crate) fn new(access: &Access, activity: ChainActivity) -> Self {
        let ChainActivity { binding, filters, required, on_failure, counts, recent, .. } = activity;
        let bound = required.len() + binding.as_ref().map_or(0, |binding| binding.filters.len());
        let is_own = |binding: &&Binding| access.caller.is_superuser || tenant_of(&binding.target).is_some();
        let mut binding = binding.as_deref().filter(is_own).cloned();
        if !access.sees_configs {
            binding
                .iter_mut()
                .flat_map(|binding| &mut binding.filters)
                .for_each(|filter| filter.config = None);
        }
        let is_visible = |index: usize| match required.get(index) {
            Some(name) => access.caller.is_superuser || name.tenant().is_some(),
            None => binding.is_some() || index >= bound,
        };
        let step = |(index, (filter, counts)): (usize, (FilterRef, _))| ChainStep {
            class: filter.class.to_string(),
            scope: None,
            config: filter.config.filter(|_| access.sees_configs && is_visible(index)),
            source: if index < required.len() {
                "required"
            } else if index < bound {
                "binding"
            } else {
                "consumer"
            },
            required: required.get(index).map(ToString::to_string),
            counts,
            recent: recent[index],
        };
        let steps = filters.into_iter().zip(counts.steps).enumerate().map(step).collect();
        Self { binding, on_failure, counts: counts.total, steps }
    }

    /// Returns the chain of a RocketMQ group, where the consumers' class comes before the binding's filters.
    pub(crate) fn of_group(access: &Access, group: &Scope, activity: ChainActivity) -> Self {
        let bound = activity.binding.as_ref().map_or(0, |binding| binding.filters.len());
        let registration = access.admin.extensions.group_registration(group);
        let mut view = Self::new(access, activity);
        let mut steps = view.steps.iter_mut().rev();
        steps.by_ref().take(bound).for_each(|step| step.source = "binding");
        if let Some(own) = steps.next() {
            own.source = "consumer";
            let reference = registration.as_ref().and_then(|it| it.refers_to.as_ref());
            own.config = reference.and_then(|it| it.config.clone()).filter(|_| access.sees_configs);
            own.scope = registration.and(group.group()).map(str::to_owned);
        }
        view
    }
}
