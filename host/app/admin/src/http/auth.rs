//! Authenticates each request, and checks the permission of its route.
//!
//! While authentication is off, every client may do everything, except that an admin token guards the changes
//! through weir's own routes, and the reading of configurations, messages, rows of tables, the audit log and a gateway's
//! topics.

use axum::extract::{ConnectInfo, FromRequestParts as _, MatchedPath, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use serde::Deserialize;
use weir_auth::{Caller, Credentials};
use weir_model::policy;
use weir_model::route::{Need, Policy, Rule, Shows};
use weir_plan::PlanError;
use weir_table::TableName;
use weir_types::access::Permission;
use weir_types::{ClassName, NamespaceName, TopicName};

use super::access::Access;
use super::errors::{ApiError, ApiResult};
use super::extractors::{PathNames, QueryParams};
use super::listener::Peer;
use super::signature::Operations;
use super::{paths, receipts};
use crate::Shared;
use crate::pulsar::embedded;

/// Adds the [`Caller`] to a request, unless authentication is off or the route needs no credentials.
pub(crate) async fn authenticate(admin: &Shared, request: &mut Request) -> ApiResult<()> {
    if !admin.authenticator.is_enabled() || paths::needs_no_credentials(request.uri().path()) {
        return Ok(());
    }
    let (ConnectInfo::<Peer>(peer), headers) =
        (request.extensions().get().expect("the server adds the peer"), request.headers());
    let caller = admin.authenticator.authenticate(credentials(headers, peer), peer.address.ip()).await?;
    request.extensions_mut().insert(caller);
    Ok(())
}

pub(crate) fn credentials<'a>(headers: &'a HeaderMap, peer: &'a Peer) -> Credentials<'a> {
    Credentials { token: token(headers), certificate: peer.certificate.as_deref() }
}

/// Refuses a change by a role in `auth.read-only-roles`.
pub(crate) fn refuse_read_only(admin: &Shared, caller: &Caller) -> ApiResult<()> {
    match admin.authenticator.is_read_only(caller) {
        true => Err(ApiError::new(
            StatusCode::FORBIDDEN,
            format!("role {:?} is read-only (auth.read-only-roles)", caller.name()),
        )),
        false => Ok(()),
    }
}

/// Middleware that checks the permission of the route, and adds the [`Access`] to the request.
pub(crate) async fn guard(
    State((admin, operations)): State<(Shared, Operations)>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    request: Request,
    next: Next,
) -> ApiResult<Response> {
    let (mut parts, body) = request.into_parts();
    let operation = operations.matched(&parts.method, &parts.extensions);
    let route = parts.extensions.get::<MatchedPath>().cloned();
    let route = route.as_ref().map_or("", MatchedPath::as_str);
    let policy = match operation {
        Some(operation) => operation.policy,
        // A path without a route only learns that it is unsupported.
        None if route.is_empty() => policy!(Role),
        None => policy!(Superuser),
    };
    let access = authorize(admin, peer, route, policy, &mut parts).await?;
    let refusal_of_copies = match policy.required.filter(|_| route.starts_with("/admin/")) {
        Some(rule) => enforce_required(&access, rule, &mut parts).await?,
        None => None,
    };
    parts.extensions.insert(access.clone());
    let only_reads = ["/analyzeBacklog", "/preview", "/check", "/diff"].iter().any(|it| route.ends_with(it));
    let request = Request::from_parts(parts, body);
    let Some(change) = operation.filter(|it| !it.method.is_safe() && !only_reads) else {
        return Ok(super::copies::withhold(refusal_of_copies, next.run(request).await).await.into_response());
    };
    let receipt = receipts::name(change, &access, &request)?;
    // In its own task, so that a client cannot keep a change out of the audit log by disconnecting.
    let response = tokio::spawn(async move {
        match receipt {
            Some(name) => receipts::run_once(access, name, request, next).await,
            None => Ok(next.run(request).await),
        }
    });
    response.await.map_err(|error| ApiError::internal(format!("the operation was aborted: {error}")))?
}

async fn authorize(
    admin: Shared,
    peer: Peer,
    route: &str,
    policy: Policy,
    parts: &mut Parts,
) -> ApiResult<Access> {
    if !admin.authenticator.is_enabled() {
        return check_admin_token(admin, peer, route, policy, parts);
    }
    let mut caller =
        parts.extensions.remove().unwrap_or(Caller { is_superuser: false, ..Caller::UNRESTRICTED });
    // For a read-only role, that handler only compares what the role can read.
    if parts.method.is_safe() || route == "/weir/v1/manifest/diff" {
        caller.is_superuser |= admin.authenticator.is_read_only(&caller)
            && route.starts_with("/weir/")
            && policy.shows != Shows::Content;
    } else {
        refuse_read_only(&admin, &caller)?;
    }
    let access = Access { admin, peer, caller, sees_configs: true, may_bind: true };
    if !access.caller.is_superuser
        && let Some(permission) = permission(policy.need, &access, parts).await?
    {
        access.require(&permission).await?;
    }
    Ok(access)
}

/// Refuses a route of Pulsar's API that would show a caller what required bindings hide from it. Otherwise returns its
/// refusal in case the message is a copy.
async fn enforce_required(access: &Access, rule: Rule, parts: &mut Parts) -> ApiResult<Option<PlanError>> {
    let topic = topic_in_path(&access.admin, parts).await?;
    if rule == Rule::RefusedWithExemptions {
        return access.require_any_subscription(&topic).await.map(|()| None);
    }
    access.require_originals(&topic).await?;
    Ok(access.requester().refusal_of_copies(&topic).await?)
}

async fn topic_in_path(admin: &Shared, parts: &mut Parts) -> ApiResult<TopicName> {
    let names = PathNames::from_request_parts(parts, admin).await?;
    // The layer that marks a route's domain runs later.
    let is_non_persistent = parts.uri.path().starts_with("/admin/v2/non-persistent/");
    names.topic_in(match names.domain.as_str() {
        "" if is_non_persistent => "non-persistent",
        "" => "persistent",
        named => named,
    })
}

/// Fills in the names that a need refers to. They are parsed by the extractors that the handlers use.
async fn permission(need: Need, access: &Access, parts: &mut Parts) -> ApiResult<Option<Permission>> {
    #[derive(Deserialize)]
    struct TopicParam {
        topic: Option<TopicName>,
        subscription: Option<String>,
    }
    let admin = &access.admin;
    let owner = |tenant: Option<&str>| {
        tenant.map_or(Permission::Superuser, |it| Permission::TenantAdmin(it.to_owned()))
    };
    Ok(Some(match need {
        Need::Nothing | Need::Role | Need::OwnTenants => return Ok(None),
        Need::Metrics
            if admin.authenticator.config().metrics_roles.iter().any(|it| it == access.caller.name()) =>
        {
            return Ok(None);
        }
        Need::Metrics | Need::Superuser => Permission::Superuser,
        Need::TenantAdmin => {
            Permission::TenantAdmin(PathNames::from_request_parts(parts, admin).await?.tenant)
        }
        Need::ClassOwner => owner(ClassName::from_request_parts(parts, admin).await?.tenant()),
        Need::TableOwner => owner(TableName::from_request_parts(parts, admin).await?.tenant()),
        Need::TopicOwner => {
            let QueryParams(TopicParam { topic, .. }) = QueryParams::from_request_parts(parts, admin).await?;
            owner(topic.map(|topic| topic.namespace()).as_ref().map(NamespaceName::tenant))
        }
        Need::Subscriber => match QueryParams::from_request_parts(parts, admin).await? {
            QueryParams(TopicParam { topic: Some(topic), subscription: Some(name) }) => {
                Permission::Consume(topic, Some(name))
            }
            // The handler names the missing parameter.
            _ => return Ok(None),
        },
        Need::List => Permission::List(NamespaceName::from_request_parts(parts, admin).await?),
        Need::Lookup | Need::Produce | Need::Consume => {
            let names = PathNames::from_request_parts(parts, admin).await?;
            let topic = topic_in_path(admin, parts).await?;
            match need {
                Need::Lookup => Permission::Lookup(topic),
                Need::Produce => Permission::Produce(topic),
                _ => Permission::Consume(topic, Some(names.subscription).filter(|name| !name.is_empty())),
            }
        }
    }))
}

fn check_admin_token(
    admin: Shared,
    peer: Peer,
    route: &str,
    policy: Policy,
    parts: &Parts,
) -> ApiResult<Access> {
    let may_bind = !admin.authenticator.has_admin_token();
    let mut access = Access { admin, peer, caller: Caller::UNRESTRICTED, sees_configs: true, may_bind };
    let authenticator = &access.admin.authenticator;
    let is_gateway = access.admin.backend().embedded().is_none();
    // With the relay, the cluster has already checked the caller's own credentials.
    let uses_own_credentials = is_gateway
        && access.admin.admin_relay.is_none()
        && embedded::is_served_by_gateway(&parts.method, parts.uri.path());
    let is_own_route = route.starts_with("/weir/") || route.ends_with("/entryFilters");
    let is_guarded = uses_own_credentials
        || (is_own_route && !parts.method.is_safe())
        || matches!(policy.shows, Shows::Secrets | Shows::Content)
        || (policy.shows == Shows::Topics && is_gateway);
    // Pulsar's clients may send other tokens to Pulsar's other routes.
    if !authenticator.has_admin_token() || !(is_own_route || is_guarded) {
        return Ok(access);
    }
    match token(&parts.headers).map(|token| authenticator.authenticate_admin(token, access.peer.address.ip()))
    {
        Some(Ok(caller)) => (access.caller, access.may_bind) = (caller, true),
        // Signing in with a wrong token must not appear to succeed.
        Some(Err(error)) if is_guarded || route.ends_with("/session") => return Err(error.into()),
        _ if !is_guarded => access.sees_configs = false,
        _ => {
            let reason = "making changes, and reading configurations, messages, rows, logs or a gateway's topics, \
                 requires the admin token (\"Authorization: Bearer TOKEN\")";
            return Err(ApiError::new(StatusCode::UNAUTHORIZED, reason));
        }
    }
    Ok(access)
}

fn token(headers: &HeaderMap) -> Option<&str> {
    bearer(headers.get(header::AUTHORIZATION)?.to_str().ok()?)
}

/// Returns the token of an `Authorization` header, or `None` for a scheme other than `Bearer`. Schemes are
/// case-insensitive (RFC 9110).
fn bearer(header: &str) -> Option<&str> {
    let (scheme, token) = header.trim().split_once(' ')?;
    scheme.eq_ignore_ascii_case("Bearer").then_some(token.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheme_is_case_insensitive_and_token_keeps_its_case() {
        for (header, token) in [
            ("Bearer Abc", Some("Abc")),
            ("bearer Abc", Some("Abc")),
            ("BEARER  Abc ", Some("Abc")),
            ("Basic Abc", None),
            ("BearerAbc", None),
            ("Bearer", None),
            ("", None),
        ] {
            assert_eq!(bearer(header), token, "{header:?}");
        }
    }
}
