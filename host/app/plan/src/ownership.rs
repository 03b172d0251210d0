//! Which tenant a binding belongs to, which classes it may use, and how much a tenant may bind.

use std::collections::BTreeSet;

use weir_filter::{Binding, FilterRef, Origin, Target};
pub(crate) use weir_filter::{owner_of, tenant_of_target as tenant_of};
use weir_types::ClassName;

use crate::context::Instance;
use crate::error::{ErrorKind, PlanError, PlanResult};

/// Maximum number of a tenant's bindings.
const MAX_BINDINGS: usize = 1000;

/// Maximum size of the configurations in a tenant's bindings, which all instances of `gateway.state` hold.
const MAX_CONFIG_BYTES: usize = 1 << 20;

/// Maximum number of different configurations with which a tenant binds installed classes. Each needs instances, whose
/// memory does not count against the tenant's limit.
const MAX_INSTALLED_CONFIGS: usize = 32;

/// Checks that a binding covers only its owner's topics, and that nobody else can replace its classes.
pub(crate) fn check_ownership(binding: &Binding) -> PlanResult<()> {
    let owner = owner_of(&binding.id());
    let foreign = binding.filters.iter().find(|it| it.class.tenant().is_some());
    let reason = match (&binding.required, &owner, foreign) {
        (Some(name), Some(tenant), _) if tenant_of(&binding.target) != owner => {
            format!(
                "{name} can cover only the topics of its tenant, whose names and patterns start with {tenant}/"
            )
        }
        (Some(name), None, Some(FilterRef { class, .. })) => format!(
            "a tenant's admins can replace {class}, and could thus lift {name}; install the class without a tenant, or \
             name the binding NAME@TENANT"
        ),
        _ => return binding.filters.iter().try_for_each(|filter| check_use(&filter.class, owner.as_deref())),
    };
    Err(PlanError::new(ErrorKind::Forbidden, reason))
}

/// Checks that a tenant's admin names only that tenant's topics as holding copies or none. It may keep what a superuser has named.
pub(crate) fn check_copy_patterns(binding: &Binding, stored: Option<&Binding>) -> PlanResult<()> {
    let owner = owner_of(&binding.id());
    let [stored_in, stored_not_in] = stored.map_or([&[][..]; 2], |it| [&it.copies_in, &it.no_copies_in]);
    let new_in = binding.copies_in.iter().filter(|it| !stored_in.contains(it));
    let mut new = new_in.chain(binding.no_copies_in.iter().filter(|it| !stored_not_in.contains(it)));
    match new.find(|pattern| tenant_of(&Target::Pattern((*pattern).clone())) != owner).zip(owner.as_ref()) {
        Some((pattern, tenant)) => Err(PlanError::new(
            ErrorKind::Forbidden,
            format!(
                "the pattern {pattern:?} can match the topics of other tenants; start it with {tenant}/, or ask a superuser"
            ),
        )),
        None => Ok(()),
    }
}

/// Checks that a class may see the messages of `tenant`. This applies to superusers too, because the class's owner
/// can read whatever it logs.
pub fn check_use(class: &ClassName, tenant: Option<&str>) -> PlanResult<()> {
    match class.tenant() {
        Some(owner) if Some(owner) != tenant => {
            let reason = format!("{class} can be used only for the topics of its own tenant");
            Err(PlanError::new(ErrorKind::Forbidden, reason))
        }
        _ => Ok(()),
    }
}

/// Checks that a tenant can be deleted, because a new one of the same name would inherit nothing. Blocks.
pub fn check_owns_nothing(instance: &Instance, tenant: &str) -> PlanResult<()> {
    let (classes, tables) = (instance.extensions.list(), instance.extensions.tables());
    let bindings = [instance.bindings.list(), instance.bindings.hidden()].concat();
    let is_own = |it: &&Binding| it.origin == Origin::Rest && owner_of(&it.id()).as_deref() == Some(tenant);
    let bindings = bindings.iter().filter(is_own).map(|it| format!("the binding of {}", it.scope()));
    let classes = classes.iter().map(|it| &it.key.class).filter(|class| class.tenant() == Some(tenant));
    let tables = tables.iter().map(|it| &it.name).filter(|name| name.ends_with(&format!("@{tenant}")));
    let mut owned = bindings
        .chain(classes.map(|class| format!("the class {class}")))
        .chain(tables.map(|name| format!("the table {name}")));
    owned.next().map_or(Ok(()), |first| {
        Err(PlanError::conflict(format!(
            "tenant {tenant} still has {first}, which a new tenant of that name would inherit; remove its bindings, \
             classes and tables first (weir filter unbind, weir extension remove, weir table remove)"
        )))
    })
}

/// Checks that one tenant's bindings leave room for the others'. `is_built_in` identifies the classes that are cheap to
/// configure.
pub(crate) fn check_quota(bindings: &[Binding], is_built_in: impl Fn(&ClassName) -> bool) -> PlanResult<()> {
    let filters = bindings.iter().flat_map(|binding| &binding.filters);
    let configs: Vec<_> =
        filters.filter_map(|it| Some((&it.class, it.config.as_ref()?.to_string()))).collect();
    let distinct: BTreeSet<_> = configs.iter().filter(|(class, _)| class.tenant().is_none()).collect();
    for (what, count, limit) in [
        ("bindings", bindings.len(), MAX_BINDINGS),
        (
            "bytes of configuration in its bindings",
            configs.iter().map(|(_, json)| json.len()).sum(),
            MAX_CONFIG_BYTES,
        ),
        (
            "different configurations for installed classes",
            distinct.iter().filter(|(class, _)| !is_built_in(class)).count(),
            MAX_INSTALLED_CONFIGS,
        ),
    ] {
        if count > limit {
            return Err(PlanError::conflict(format!(
                "the tenant would have {count} {what}, but the limit is {limit}"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn quota_counts_bindings_bytes_and_configurations_of_installed_classes() {
        let check = |count: usize, class: &str, padding: usize| {
            let filter = |n| json!({ "class": class, "config": [n, "x".repeat(padding)] });
            let binding = |n| json!({ "topic": "a/b/t", "filters": [filter(n)], "origin": "rest" });
            let bindings: Vec<Binding> =
                (0..count).map(|n| serde_json::from_value(binding(n)).unwrap()).collect();
            check_quota(&bindings, |class| class.as_str() == "weir.Sql92").map_err(|error| error.reason)
        };
        assert_eq!(
            [check(1000, "weir.Sql92", 0), check(1000, "own.A@a", 0), check(32, "all.A", 0)],
            [const { Ok(()) }; 3]
        );
        assert!(check(1001, "own.A@a", 0).unwrap_err().contains("1001 bindings"));
        assert!(check(5, "own.A@a", 250_000).unwrap_err().contains("bytes of configuration"));
        assert!(check(33, "all.A", 0).unwrap_err().contains("33 different configurations"));
    }

    #[test]
    fn pattern_belongs_to_a_tenant_only_if_it_cannot_match_another() {
        for (pattern, tenant) in [
            ("acme/.*", Some("acme")),
            ("^persistent://acme/shop/(a|b)", Some("acme")),
            ("non-persistent://acme/shop/orders", Some("acme")),
            (r"a\.b\-c/shop/.*", Some("a.b-c")),
            ("a.b/shop/.*", None),
            ("acme/.*|other/.*", None),
            ("other/shop/a|persistent://acme/shop/b", None),
            ("persistent://acme/shop/a|persistent://other/shop/b", None),
            ("acme/?.*", None),
            ("(?i)acme/.*", None),
            ("acme.*", None),
            ("acme/.*)|(.*", None),
            (".*", None),
            ("", None),
        ] {
            let found = tenant_of(&Target::Pattern(pattern.to_owned()));
            assert_eq!(found.as_deref(), tenant, "{pattern}");
        }
    }
}
