//! The checks of a binding that someone asks for.

use weir_filter::{Binding, Target};
use weir_registry::Registry;
use weir_types::{ClassName, Form};

use crate::context::Requester;
use crate::error::{ErrorKind, PlanError, PlanResult};
use crate::ownership::{check_copy_patterns, check_ownership, check_quota, owner_of, tenant_of};
use crate::schemas::check_schemas;
use crate::table_uses::check_own_tables;

/// Returns a binding in the form of the API.
pub fn details(binding: &Binding) -> weir_model::Binding {
    serde_json::from_value(serde_json::json!(binding)).expect("both types have the same JSON")
}

/// Checks a binding that the caller owns.
pub async fn check(requester: &Requester, binding: &Binding) -> PlanResult<()> {
    let tenant = owner_of(&binding.id());
    check_ownership(binding)?;
    check_filters(requester, binding).await?;
    if requester.caller.is_superuser {
        return Ok(());
    }
    let mut all = requester.instance.bindings.list();
    all.retain(|it| it.id() != binding.id());
    all.push(binding.clone());
    check_tenant_quota(all, tenant.as_deref(), &requester.instance.extensions)
}

/// Checks that the caller may use the filters of a binding as it configures them, and that they fit the topics' schemas.
pub(crate) async fn check_filters(requester: &Requester, binding: &Binding) -> PlanResult<()> {
    // The other checks call the extensions.
    check_configs(requester, binding)?;
    if !requester.caller.is_superuser {
        check_copy_patterns(binding, requester.instance.bindings.find(&binding.id()).as_ref())?;
    }
    check_own_tables(requester, binding).await?;
    check_schemas(requester, binding).await
}

/// Checks that a tenant's admin configures no native library, which runs with weir's rights. It may keep what the binding has.
fn check_configs(requester: &Requester, binding: &Binding) -> PlanResult<()> {
    if requester.caller.is_superuser {
        return Ok(());
    }
    let kept = requester.instance.bindings.find(&binding.id()).map(|it| it.filters).unwrap_or_default();
    for filter in binding.filters.iter().filter(|it| it.config.is_some() && !kept.contains(it)) {
        let problem = match requester.instance.extensions.form_of(&filter.class) {
            Some(Form::Native) => "is a native library",
            // It could turn out to be native, or to read any table.
            None if filter.class.tenant().is_none() => "is not registered",
            _ => continue,
        };
        let reason = format!(
            "{} {problem}, so only a superuser can configure it; omit the configuration",
            filter.class
        );
        return Err(PlanError::new(ErrorKind::Forbidden, reason));
    }
    Ok(())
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
