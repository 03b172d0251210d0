//! Which tenant a binding belongs to, and which classes it may use.

use axum::http::StatusCode;
use regex_syntax::hir::{HirKind, Literal};
use weir_filter::{MAX_PATTERN_BYTES, Target};
use weir_types::ClassName;

use super::errors::{ApiError, ApiResult};

/// Returns the only tenant whose topics a target can cover. A pattern must start with the literal text `TENANT/`.
pub(super) fn tenant_of(target: &Target) -> Option<String> {
    let pattern = match target {
        Target::Topic(topic) => return Some(topic.namespace().tenant().to_owned()),
        Target::Pattern(pattern) if pattern.len() <= MAX_PATTERN_BYTES => pattern,
        Target::Pattern(_) | Target::Group(_) => return None,
    };
    let pattern = pattern.strip_prefix('^').unwrap_or(pattern);
    let expression = pattern.split_once("://").map_or(pattern, |(_domain, rest)| rest);
    // The parsed form, because `a/.*|b/.*` and `a/?.*` also start with `a/`.
    let parsed = regex_syntax::parse(expression).ok()?;
    let first = if let HirKind::Concat(parts) = parsed.kind() { parts.first()? } else { &parsed };
    let HirKind::Literal(Literal(prefix)) = first.kind() else { return None };
    Some(str::from_utf8(prefix).ok()?.split_once('/')?.0.to_owned())
}

/// Checks that a class may see the messages of `tenant`. This applies to superusers too, because the class's owner
/// can read whatever it logs.
pub(super) fn check_use(class: &ClassName, tenant: Option<&str>) -> ApiResult<()> {
    match class.tenant() {
        Some(owner) if Some(owner) != tenant => {
            let reason = format!("{class} can be used only for the topics of its own tenant");
            Err(ApiError::new(StatusCode::FORBIDDEN, reason))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_belongs_to_a_tenant_only_if_it_cannot_match_another() {
        for (pattern, tenant) in [
            ("acme/.*", Some("acme")),
            ("^persistent://acme/shop/(a|b)", Some("acme")),
            ("non-persistent://acme/shop/orders", Some("acme")),
            (r"a\.b\-c/shop/.*", Some("a.b-c")),
            ("a.b/shop/.*", None),
            ("acme/.*|other/.*", None),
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
