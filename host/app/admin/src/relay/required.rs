//! The requests to Pulsar's admin API that would get around required bindings.

use axum::http::Method;
use axum::http::request::Parts;
use serde_json::Value;
use weir_auth::Caller;
use weir_filter::consumer_filter::PROPERTY;
use weir_plan::PlanError;
use weir_plan::reader::refuse_if_applied;
use weir_types::TopicName;

use super::{Peer, decode};
use crate::Shared;
use crate::http::access::Access;
use crate::http::auth;
use crate::http::errors::ApiResult;

/// The topic property that makes a topic a shadow of another.
const SHADOW_SOURCE: &str = "PULSAR.SHADOW_SOURCE";

/// Refuses a request that reads, copies or reinterprets stored messages, or sets a filter on them, if a required binding
/// applies to the caller. Otherwise returns its refusal in case the message that it reads is a copy.
pub(super) async fn check(
    admin: &Shared,
    peer: &Peer,
    parts: &Parts,
    body: &[u8],
) -> ApiResult<Option<PlanError>> {
    let segments = Vec::from_iter(parts.uri.path().trim_matches('/').split('/').filter_map(decode));
    let segments = Vec::from_iter(segments.iter().map(String::as_str));
    let is_read = matches!(
        segments[..],
        [_, _, _, _, _, .., "examinemessage"]
            | [.., "ledger", _, "entry", _]
            | [.., "subscription", _, "position", _]
    );
    let deletes_schema = parts.method == Method::DELETE && segments.iter().take(3).any(|it| *it == "schemas");
    let sets_filter =
        parts.method == Method::PUT && segments.contains(&"subscription") && may_name(body, PROPERTY);
    if !(is_read || deletes_schema || sets_filter || (!parts.method.is_safe() && copies(&segments, body))) {
        return Ok(None);
    }
    // Without authentication, only the cluster knows who the caller is.
    let may_bind = admin.authenticator.is_enabled();
    let caller = match may_bind {
        true => {
            admin
                .authenticator
                .authenticate(auth::credentials(&parts.headers, peer), peer.address.ip())
                .await?
        }
        false => Caller::UNRESTRICTED,
    };
    let access = Access { admin: admin.clone(), peer: peer.clone(), caller, sees_configs: false, may_bind };
    let is_about_one_topic = is_read || deletes_schema || sets_filter;
    let copies_own_messages = !is_about_one_topic && copies_own(&segments) && !may_name(body, SHADOW_SOURCE);
    // Pulsar reads a plus sign in a topic's name as a space.
    if let (true, ["admin", "v2", domain, tenant, namespace, name, ..]) =
        (is_about_one_topic || copies_own_messages, &segments[..])
        && !name.contains(['+', '/'])
        && let domain = if deletes_schema { &"persistent" } else { domain }
        && let Ok(topic) = TopicName::new(&format!("{domain}://{tenant}/{namespace}/{name}"))
    {
        if sets_filter && !is_read {
            return access.require_any_subscription(&topic).await.map(|()| None);
        }
        access.require_originals(&topic).await?;
        if copies_own_messages {
            access.require_any_subscription(&topic).await?;
        }
        return Ok(access.requester().refusal_of_copies(&topic).await?.filter(|_| is_read));
    }
    // A function, a sink or a shadow topic can read any topic, wherever it is created.
    let prefix = match segments[..] {
        ["admin", "v2", "namespaces", tenant, namespace, _] if copies_own_messages => {
            format!("{tenant}/{namespace}/")
        }
        _ => String::new(),
    };
    let all = admin.bindings.policy_of_all_topics(&prefix, access.caller.role.as_deref());
    let relevant = all.lifting(|name| name.tenant().is_some_and(|tenant| !segments.contains(&tenant)));
    refuse_if_applied(&access.requester().lift_own(relevant).await?)?;
    Ok(None)
}

/// Returns whether a change makes the cluster copy the messages of the topic or namespace in its path.
fn copies_own(segments: &[&str]) -> bool {
    segments.last().is_some_and(|it| ["shadowTopics", "offloadPolicies", "replication"].contains(it))
}

/// Returns whether a change sets up something in the cluster that reads from the brokers directly.
fn copies(segments: &[&str], body: &[u8]) -> bool {
    let is_topic = segments.iter().take(3).any(|it| *it == "persistent");
    segments.iter().take(3).any(|it| ["functions", "sinks", "sink"].contains(it))
        || copies_own(segments)
        || (is_topic && may_name(body, SHADOW_SOURCE))
}

/// Returns whether a JSON body contains a name. What only the cluster can parse may contain it too.
fn may_name(body: &[u8], name: &str) -> bool {
    let json = serde_json::Deserializer::from_slice(body).into_iter::<Value>().next();
    json.is_some_and(|json| json.map_or(true, |json| json.to_string().contains(name)))
}
