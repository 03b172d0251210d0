//! Pulsar's admin API on a gateway with `gateway.pulsar-admin-relay`.
//!
//! The cluster answers, and decides what the caller may do. Topic listings and backlog analyses depend on weir's
//! extensions, so weir answers them itself, after the cluster has allowed the caller a request that needs the same right.

mod header_case;
mod required;

use std::sync::Arc;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{ConnectInfo, Request};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use serde_json::Value;
use weir_auth::Caller;
use weir_filter::consumer_filter::{PROPERTY, check_new};
use weir_filter::observations::Behaviour;
use weir_filter::{Bindings, Target};
use weir_inspect::ToolError;
use weir_pulsar_gateway::{Gateway, RelayError, Relayed};
use weir_types::{NamespaceName, TopicName};

use crate::Shared;
use crate::http::access::Access;
use crate::http::announced::Announced;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::listener::Peer;
use crate::http::properties::decode;
use crate::http::{auth, browser_guard};
use crate::pulsar::{embedded, subscriptions};

pub(super) enum Outcome {
    /// The response of the cluster.
    Answered(Response),
    /// A request for weir's own routes.
    Own(Request),
}

pub(super) async fn handle(admin: &Shared, request: Request) -> ApiResult<Outcome> {
    let Some(gateway) = admin.admin_relay.as_ref().filter(|_| request.uri().path().starts_with("/admin/"))
    else {
        return Ok(Outcome::Own(request));
    };
    let (parts, body) = request.into_parts();
    let ConnectInfo::<Peer>(peer) = parts.extensions.get().expect("the server adds the peer");
    browser_guard::admit(admin, peer, &parts.method, &parts.headers)?;
    let path = parts.uri.path();
    if !stays_in_place(path) {
        return Err(ApiError::bad_request(
            "the path is not in normal form: it has an empty or dot segment, a semicolon, or needless or invalid percent-encoding",
        ));
    }
    let trimmed = path.trim_suffix('/');
    if parts.method == Method::POST
        && trimmed.starts_with("/admin/v2/scalable/")
        && trimmed.ends_with("/migrate")
    {
        return Err(ApiError::unsupported(
            "the gateway does not migrate a topic to a scalable one, because its consumers would get no further message, and \
             that cannot be undone",
        ));
    }
    let relay = Relay { gateway, parts: &parts, peer };
    if embedded::is_served_by_gateway(&parts.method, trimmed) {
        let permission = relay.send(&Method::GET, &same_right(trimmed), None, Bytes::new()).await?;
        return Ok(if permission.status().is_success() {
            Outcome::Own(Request::from_parts(parts, body))
        } else {
            Outcome::Answered(permission)
        });
    }
    let limit = admin.options.limits.admin_body;
    let unreadable = |error| {
        ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the body is unreadable or larger than {limit} (limits.admin-body): {error}"),
        )
    };
    let body = to_bytes(body, limit.bytes()).await.map_err(unreadable)?;
    let refusal_of_copies = required::check(admin, peer, &parts, &body).await?;
    let (admin, gateway) = (admin.clone(), Arc::clone(gateway));
    // In its own task, so that a client cannot keep a change out of the audit log by disconnecting.
    let relayed = tokio::spawn(async move { relay_and_audit(admin, &gateway, parts, body).await });
    let response = relayed.await.map_err(ApiError::internal)??;
    crate::http::copies::withhold(refusal_of_copies, response).await.map(Outcome::Answered)
}

async fn relay_and_audit(admin: Shared, gateway: &Gateway, parts: Parts, body: Bytes) -> ApiResult<Response> {
    let ConnectInfo::<Peer>(peer) = parts.extensions.get().expect("the server adds the peer");
    let relay = Relay { gateway, parts: &parts, peer };
    let bindings = Arc::clone(&admin.bindings);
    let mut caller = Caller::UNRESTRICTED;
    if !parts.method.is_safe() {
        caller = admin
            .authenticator
            .authenticate(auth::credentials(&parts.headers, peer), peer.address.ip())
            .await?;
        auth::refuse_read_only(&admin, &caller)?;
    }
    end_recoveries(&bindings, &relay).await?;
    let announced = match stored_filter(&parts, &body)? {
        Some((topic, subscription, filter)) => {
            let checked = gateway.check_new_filter(
                &topic,
                &subscription,
                filter.as_deref().unwrap_or_default().trim(),
                weir_pulsar_gateway::FilterBringer::Admin,
            );
            checked.await.map_err(|refusal| ApiError::bad_request(refusal.to_string()))?;
            let access = Access { admin, peer: peer.clone(), caller, sees_configs: true, may_bind: true };
            subscriptions::announce_filter(&access, &topic, &subscription, filter.as_deref()).await?
        }
        None => Announced::default(),
    };
    let response = relay.send(&parts.method, parts.uri.path(), parts.uri.query(), body).await?;
    announced.finish(response.status().is_success()).await;
    let status = response.status();
    // If one topic or partition fails or has consumers, the request has still changed the others.
    let may_be_partial = status.is_server_error() || status == StatusCode::PRECONDITION_FAILED;
    if let Some((topic, subscription, rest)) = subscription_in(&parts) {
        let behaviour = match (&parts.method, rest.first().map(String::as_str)) {
            (&Method::DELETE, None) => Some(Behaviour::Deleted),
            (&Method::POST, Some("resetcursor")) => Some(Behaviour::Sought),
            _ => None,
        };
        if behaviour == Some(Behaviour::Deleted) && status.is_success() {
            gateway.subscription_deleted(&topic, &subscription).await;
        } else if let Some(behaviour) = behaviour
            && (status.is_success()
                || may_be_partial && !matches!(gateway.partitions(&topic).await, Ok(None)))
        {
            bindings.observations().add(behaviour, &topic, &subscription);
        }
    }
    if let Some((namespace, subscription)) = unsubscribed_namespace(&parts)
        && (status.is_success() || may_be_partial)
    {
        bindings.observations().add_deleted_in(&namespace, &subscription);
    }
    // Creating a topic also sets its properties.
    if let Some((topic, rest)) =
        topic_in(&parts).filter(|_| !parts.method.is_safe() && response.status().is_success())
        && matches!(&*rest.join("/"), "" | "properties" | "partitions")
    {
        gateway.topic_changed(&topic).await;
    }
    Ok(response)
}

/// Ends the recoveries of the subscriptions that a request may move or delete, if the cluster lets its caller use them.
async fn end_recoveries(bindings: &Bindings, relay: &Relay<'_>) -> ApiResult<()> {
    let parts = relay.parts;
    let (Some(rest), Method::POST | Method::DELETE) =
        (parts.uri.path().strip_prefix("/admin/v2/"), parts.method.clone())
    else {
        return Ok(());
    };
    let segments = Vec::from_iter(rest.split('/').filter_map(decode));
    for (target, name) in
        bindings.controls().into_iter().filter(|it| it.recovery.is_some()).map(|it| it.subscriber)
    {
        let Target::Topic(topic) = target else { continue };
        let is_cleared = || match (
            &segments[..],
            ["unsubscribe", "clearBacklog"].map(|it| segments.iter().position(|own| own == it)),
        ) {
            ([kind, tenant, namespace, ..], [Some(at), _] | [_, Some(at)])
                if kind == "namespaces" && at > 2 =>
            {
                topic.namespace().to_string() == format!("{tenant}/{namespace}")
                    && segments.get(at + 1).is_none_or(|own| own.is_empty() || *own == name)
            }
            _ => false,
        };
        let (moved, check) = match subscription_in(parts) {
            Some((named, own, rest)) if named.base() == topic && own == name && moves_cursor(&rest) => {
                let start = Vec::from_iter(parts.uri.path().split('/').take(9)).join("/");
                (named, format!("{start}/properties"))
            }
            None if is_cleared() => (topic, same_right(parts.uri.path())),
            _ => continue,
        };
        let status = relay.send(&Method::GET, &check, None, Bytes::new()).await?.status();
        if ![StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&status) {
            bindings.end_recovery(&moved, &name).await.map_err(ToolError::Cluster)?;
        }
    }
    Ok(())
}

/// Returns whether the path below a subscription moves its cursor. An empty one deletes it.
fn moves_cursor(path: &[String]) -> bool {
    path.first()
        .is_none_or(|it| ["", "resetcursor", "skip", "skip_all", "expireMessages"].contains(&it.as_str()))
}

struct Relay<'a> {
    gateway: &'a Gateway,
    parts: &'a Parts,
    peer: &'a Peer,
}

impl Relay<'_> {
    async fn send(
        &self,
        method: &Method,
        path: &str,
        query: Option<&str>,
        body: Bytes,
    ) -> ApiResult<Response> {
        let (headers, peer) = (&self.parts.headers, self.peer.address.ip());
        let request = Relayed {
            method,
            path,
            query,
            headers,
            body,
            credentials: auth::credentials(headers, self.peer),
            peer,
        };
        let answer = self.gateway.relay_admin(request).await;
        let (status, headers, stream) =
            answer.map_err(|RelayError(status, reason)| ApiError::new(status, reason))?;
        let mut response = Response::new(Body::from_stream(stream));
        *response.status_mut() = status;
        *response.extensions_mut() = header_case::extensions().await.map_err(ApiError::internal)?;
        let is_passed = |name: &HeaderName| {
            [header::CONTENT_TYPE, header::RETRY_AFTER, header::WWW_AUTHENTICATE].contains(name)
                || name.as_str().starts_with("x-pulsar-")
        };
        let kept = headers.iter().filter(|(name, _)| is_passed(name));
        response.headers_mut().extend(kept.map(|(name, value)| (name.clone(), value.clone())));
        // A stored message must not become a page of the console's origin.
        response.headers_mut().insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
        response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        Ok(response)
    }
}

/// Returns whether a broker reads a path as it is written. Otherwise it could reach a lookup, or a listing that weir serves.
fn stays_in_place(path: &str) -> bool {
    let is_plain = |segment: &str| !["", ".", ".."].contains(&segment.split(';').next().unwrap_or_default());
    let is_letter = |rest: &str| {
        rest.get(..2)
            .and_then(|hex| u8::from_str_radix(hex, 16).ok())
            .is_some_and(|byte| byte.is_ascii_alphanumeric())
    };
    let inner = path.trim_suffix('/').strip_prefix('/');
    !path.contains(';')
        && !path.split('%').skip(1).any(is_letter)
        && inner.and_then(decode).is_some_and(|decoded| decoded.split(['/', '\\']).all(is_plain))
}

/// Returns a cheap request that Pulsar allows to the same roles as a listing or an analysis.
fn same_right(path: &str) -> String {
    match path.strip_suffix("/analyzeBacklog").filter(|rest| rest.contains("/subscription/")) {
        Some(subscription) => format!("{subscription}/properties"),
        None => format!(
            "/admin/v2/namespaces/{}/bundles",
            Vec::from_iter(path.split('/').skip(4).take(2)).join("/")
        ),
    }
}

/// Returns the topic, subscription and `weir.filter` of a request that stores one, or may remove one.
fn stored_filter(parts: &Parts, body: &[u8]) -> ApiResult<Option<(TopicName, String, Option<String>)>> {
    let request = subscription_in(parts).filter(|_| parts.method == Method::PUT);
    let Some(((topic, subscription, rest), json)) = request.zip(serde_json::from_slice::<Value>(body).ok())
    else {
        return Ok(None);
    };
    let properties = match &rest[..] {
        [] => &json["properties"],
        [last] if last == "properties" => &json,
        _ => return Ok(None),
    };
    let texts = properties.as_object().into_iter().flatten();
    let texts = texts.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect();
    check_new(&texts).map_err(|refusal| ApiError::bad_request(refusal.to_string()))?;
    let filter = properties[PROPERTY].as_str().map(str::to_owned);
    // A new subscription without a filter replaces none.
    Ok((filter.is_some() || !rest.is_empty()).then_some((topic, subscription, filter)))
}

/// Returns the topic that a path names, and its further segments.
fn topic_in(parts: &Parts) -> Option<(TopicName, Vec<String>)> {
    let path = parts.uri.path().strip_prefix("/admin/v2/")?;
    let segments = path.trim_end_matches('/').split('/').map(decode).collect::<Option<Vec<_>>>()?;
    let [domain, tenant, namespace, topic, rest @ ..] = &segments[..] else { return None };
    Some((TopicName::new(&format!("{domain}://{tenant}/{namespace}/{topic}")).ok()?, rest.to_vec()))
}

/// Returns the topic and the subscription that a path names, and its further segments.
fn subscription_in(parts: &Parts) -> Option<(TopicName, String, Vec<String>)> {
    let (topic, segments) = topic_in(parts)?;
    let [word, name, rest @ ..] = &segments[..] else { return None };
    (word == "subscription").then(|| (topic, decode(name).unwrap_or_else(|| name.clone()), rest.to_vec()))
}

/// Returns the namespace and the subscription of a request that deletes it from all topics, or from those of a bundle.
fn unsubscribed_namespace(parts: &Parts) -> Option<(NamespaceName, String)> {
    let path =
        parts.uri.path().strip_prefix("/admin/v2/namespaces/").filter(|_| parts.method == Method::POST)?;
    let segments = path.trim_end_matches('/').split('/').map(decode).collect::<Option<Vec<_>>>()?;
    let [tenant, namespace, .., word, name] = &segments[..] else { return None };
    let namespace = NamespaceName::new(&format!("{tenant}/{namespace}")).ok()?;
    (word == "unsubscribe").then(|| (namespace, name.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletion_of_a_subscription_from_a_namespace_is_recognized() {
        for (method, rest, expected) in [
            ("POST", "a/b/unsubscribe/s%201", Some("a/b s 1")),
            ("POST", "a/b/0x00000000_0x40000000/unsubscribe/s", Some("a/b s")),
            ("POST", "a/b/clearBacklog/s", None),
            ("POST", "a/unsubscribe/retention", None),
            ("GET", "a/b/unsubscribe/s", None),
        ] {
            let request = Request::builder().method(method).uri(format!("/admin/v2/namespaces/{rest}"));
            let found = unsubscribed_namespace(&request.body(()).unwrap().into_parts().0);
            assert_eq!(found.map(|(namespace, name)| format!("{namespace} {name}")).as_deref(), expected);
        }
    }

    #[test]
    fn paths_that_a_broker_would_rewrite_are_refused() {
        for path in [
            "/admin/v2/clusters",
            "/admin/v2/clusters/",
            "/admin/v2/persistent/a/b/c..d/subscription/x%252F..%252Fy",
        ] {
            assert!(stays_in_place(path), "{path}");
        }
        for rest in [
            "../lookup",
            "%2e%2E/lookup",
            "..%2Flookup",
            "..;a/lookup",
            "..%5Clookup",
            "./v2",
            "/v2",
            "v2//",
            "%ff",
            "v2/namespaces/a/b/topics;a",
            "v2/namespaces/a/b/%74opics",
        ] {
            assert!(!stays_in_place(&format!("/admin/{rest}")), "{rest}");
        }
    }
}
