//! A binding that someone asks for, and its checks.

use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::IgnoredAny;
use weir_filter::{Binding, FilterRef, OnFailure, Origin, RequiredName, Target};
use weir_model::BindingDetails;
use weir_registry::Registry;
use weir_types::{ClassName, Form, TopicName};

use crate::context::Requester;
use crate::error::{PlanError, PlanResult};
use crate::ownership::{check_ownership, check_quota, owner_of, tenant_of};
use crate::schemas::check_schemas;
use crate::table_uses::check_own_tables;

/// A binding in a request or a manifest.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct BindingRequest {
    topic: Option<TopicName>,
    pattern: Option<String>,
    /// RocketMQ `topic@group`.
    group: Option<String>,
    subscription: Option<String>,
    #[schemars(with = "Vec<weir_model::Filter>")]
    filters: Vec<FilterRef>,
    #[serde(default)]
    on_failure: OnFailure,
    /// Whether the binding of a RocketMQ group also applies after a consumer's own expression or class.
    #[serde(default)]
    all_consumers: bool,
    /// The name of a required binding: `NAME` for a superuser's, or `NAME@TENANT`.
    required: Option<RequiredName>,
    /// The roles to which a required binding does not apply.
    #[serde(default)]
    except_roles: Vec<String>,
    /// Ignored, so that a listed binding can be sent back.
    #[serde(default, rename = "origin")]
    #[schemars(with = "Option<String>")]
    _origin: IgnoredAny,
    /// Ignored, so that a listed binding can be sent back.
    #[serde(default, rename = "revision")]
    #[schemars(with = "Option<String>")]
    _revision: IgnoredAny,
}

impl BindingRequest {
    /// Checks that it has one target.
    pub fn into_binding(self) -> PlanResult<Binding> {
        Ok(Binding {
            target: target(self.topic, self.pattern, self.group)?,
            subscription: self.subscription,
            filters: self.filters,
            on_failure: self.on_failure,
            all_consumers: self.all_consumers,
            required: self.required,
            except_roles: self.except_roles,
            origin: Origin::Rest,
        })
    }
}

/// Returns a binding in the form of the API.
pub fn details(binding: &Binding) -> BindingDetails {
    serde_json::from_value(serde_json::json!(binding)).expect("both types have the same JSON")
}

/// Checks a binding that the caller owns.
pub async fn check(requester: &Requester, binding: &Binding) -> PlanResult<()> {
    let tenant = owner_of(&binding.id());
    check_ownership(binding)?;
    check_own_tables(requester, binding).await?;
    check_schemas(requester, binding).await?;
    if requester.caller.is_superuser {
        return Ok(());
    }
    let mut all = requester.instance.bindings.list();
    all.retain(|it| it.id() != binding.id());
    all.push(binding.clone());
    check_tenant_quota(all, tenant.as_deref(), &requester.instance.extensions)
}

/// Checks the quota of one tenant's part of `bindings`.
pub(crate) fn check_tenant_quota(
    mut bindings: Vec<Binding>,
    tenant: Option<&str>,
    extensions: &Registry,
) -> PlanResult<()> {
    bindings.retain(|it| owner_of(&it.id()).as_deref() == tenant);
    let is_built_in = |class: &ClassName| extensions.form_of(class) == Some(Form::BuiltIn);
    check_quota(&bindings, is_built_in)
}

/// Returns the less specific bindings that `binding` takes the place of. Of a pattern that spans tenants, only a
/// superuser sees more than the classes. Blocks.
pub fn overridden(requester: &Requester, table: &weir_filter::Bindings, binding: &Binding) -> Vec<Binding> {
    let is_pattern = matches!(binding.target, Target::Pattern(_));
    let known = if is_pattern { requester.instance.cluster.known_topics() } else { Vec::new() };
    let mut found = table.overridden_by(binding, &known);
    for other in
        found.iter_mut().filter(|it| !requester.caller.is_superuser && tenant_of(&it.target).is_none())
    {
        other.target = Target::Pattern("<visible only to superusers>".to_owned());
        other.filters.iter_mut().for_each(|filter| filter.config = None);
    }
    found
}

/// Returns the one of these that a request has given.
pub fn target(
    topic: Option<TopicName>,
    pattern: Option<String>,
    group: Option<String>,
) -> PlanResult<Target> {
    match (topic, pattern, group) {
        (Some(topic), None, None) => Ok(Target::Topic(topic)),
        (None, Some(pattern), None) => Ok(Target::Pattern(pattern)),
        (None, None, Some(group)) => Ok(Target::Group(group)),
        (None, None, None) => Err(PlanError::malformed("one of topic, pattern or group is required")),
        _ => Err(PlanError::malformed("only one of topic, pattern and group may be specified")),
    }
}
