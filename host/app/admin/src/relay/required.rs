//! The requests to Pulsar's admin API that would get around required bindings.

use axum::http::request::Parts;
use serde_json::Value;
use weir_auth::Caller;
use weir_types::TopicName;

use super::{Peer, decode};
use crate::access::Access;
use crate::errors::ApiResult;
use crate::required::refuse_if_applied;
use crate::{Shared, auth};

/// Refuses a request for stored messages, or for something in the cluster that copies them, if a required binding
/// applies to the caller.
pub(super) async fn check(admin: &Shared, peer: &Peer, parts: &Parts, body: &[u8]) -> ApiResult<()> {
    let segments = Vec::from_iter(parts.uri.path().trim_matches('/').split('/').filter_map(decode));
    let segments = Vec::from_iter(segments.iter().map(String::as_str));
    let is_read = matches!(
        segments[..],
        [_, _, _, _, _, .., "examinemessage"]
            | [.., "ledger", _, "entry", _]
            | [.., "subscription", _, "position", _]
    );
    if !(is_read || (!parts.method.is_safe() && copies(&segments, body))) {
        return Ok(());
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
    // Pulsar reads a plus sign in a topic's name as a space.
    if let (true, ["admin", "v2", domain, tenant, namespace, name, ..]) = (is_read, &segments[..])
        && !name.contains(['+', '/'])
        && let Ok(topic) = TopicName::new(&format!("{domain}://{tenant}/{namespace}/{name}"))
    {
        return access.require_originals(&topic).await;
    }
    let all = admin.bindings.policy_of_all_topics(access.caller.role.as_deref());
    let relevant = all.lifting(|name| name.tenant().is_some_and(|tenant| !segments.contains(&tenant)));
    refuse_if_applied(&access.lift_own(relevant).await?)
}

/// Returns whether a change sets up a function, a sink or a shadow topic. These read from the brokers directly.
fn copies(segments: &[&str], body: &[u8]) -> bool {
    let names_source = || {
        let json = serde_json::Deserializer::from_slice(body).into_iter::<Value>().next();
        // What only the cluster can parse may name one too.
        json.is_some_and(|json| json.map_or(true, |json| json.to_string().contains("PULSAR.SHADOW_SOURCE")))
    };
    let is_topic = segments.iter().take(3).any(|it| *it == "persistent");
    segments.iter().take(3).any(|it| ["functions", "sinks", "sink"].contains(it))
        || segments.last() == Some(&"shadowTopics")
        || (is_topic && names_source())
}
