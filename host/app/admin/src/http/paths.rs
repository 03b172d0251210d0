//! Path normalization that follows Pulsar's decoding rules. Paths are rewritten before routing, so that
//! handlers percent-decode exactly once.
//!
//! - One trailing slash is ignored.
//! - Pulsar's admin clients form-encode a topic name, so `+` is a space.
//! - They form-encode a subscription name twice in topic paths and once in namespace paths.
//!
//! A name that was percent-encoded only once is still resolved if nothing exists under Pulsar's
//! interpretation. For mutating requests this fallback applies only without a `User-Agent` header.
//! Otherwise a deletion retried by a Pulsar client could match a different name.
//!
//! Source: Pulsar `BaseResource.addParts`, `TopicsImpl` and `PersistentTopics`.

use std::fmt::Write as _;
use std::sync::Arc;

use axum::extract::Request;
use axum::http::{Uri, header};
use weir_broker::Broker;
use weir_types::TopicName;
use weir_types::names::MAX_NAME_BYTES;

use super::errors::{ApiError, ApiResult};
use super::properties::decode;

/// Rewrites the request path, or rejects the request if a name in it is too long.
pub(crate) async fn normalize(request: &mut Request, broker: Option<&Arc<Broker>>) -> ApiResult<()> {
    let sent = without_slash(request.uri().path()).to_owned();
    let mut path = canonical(&sent)?;
    let (as_pulsar, as_sent) = (Target::from_path(&path), Target::from_path(&sent));
    if let (Some(as_pulsar), Some(as_sent), Some(broker)) = (as_pulsar, as_sent, broker)
        && as_pulsar != as_sent
        && (request.method().is_safe() || !request.headers().contains_key(header::USER_AGENT))
        && as_sent.existing(broker).await > as_pulsar.existing(broker).await
    {
        path = sent;
    }
    path.extend(request.uri().query().map(|query| format!("?{query}")));
    *request.uri_mut() =
        path.parse::<Uri>().map_err(|error| ApiError::bad_request(format!("invalid URL: {error}")))?;
    Ok(())
}

/// Returns whether a path is that of the readiness endpoint.
pub(crate) fn is_readiness_check(path: &str) -> bool {
    matches!(path, "/weir/v1/ready" | "/weir/v1/ready/")
}

/// Returns whether a path is served without credentials.
pub(crate) fn needs_no_credentials(path: &str) -> bool {
    is_readiness_check(path) || path == "/weir/v1/sign-in"
}

/// The topic and subscription that a path names when it is percent-decoded once.
#[derive(PartialEq)]
struct Target {
    topic: TopicName,
    subscription: Option<String>,
}

impl Target {
    fn from_path(path: &str) -> Option<Self> {
        let once = |segment: &str| decode(&segment.replace('+', "%2B"));
        let segments: Vec<&str> = path.split('/').collect();
        let (domain, [tenant, namespace, topic, rest @ ..]) = (match &segments[..] {
            ["", "admin", "v2", "schemas", rest @ ..] => ("persistent", rest),
            ["", "admin", "v2", domain, rest @ ..] | ["", "lookup", "v2", "topic", domain, rest @ ..] => {
                (*domain, rest)
            }
            _ => return None,
        }) else {
            return None;
        };
        let topic = format!("{domain}://{}/{}/{}", once(tenant)?, once(namespace)?, once(topic)?);
        let subscription = if let ["subscription", name, ..] = rest { once(name) } else { None };
        Some(Self { topic: TopicName::new(&topic).ok()?, subscription })
    }

    /// Returns whether the topic exists and whether the subscription exists.
    async fn existing(&self, broker: &Arc<Broker>) -> (bool, bool) {
        let Ok(partitions) = broker.partitions(&self.topic, false) else { return (false, false) };
        let Some(subscription) = &self.subscription else { return (true, false) };
        let name = partitions.map_or_else(|| self.topic.clone(), |_| self.topic.with_partition(0));
        // A topic that cannot be loaded is reported by the handler.
        let topic = broker.topic(&name, false).await;
        (true, topic.is_ok_and(|topic| topic.subscriptions().contains(subscription)))
    }
}

fn without_slash(path: &str) -> &str {
    path.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(path)
}

/// Rejects a name that exceeds the maximum name length.
pub(crate) fn check_length(subject: &str, name: &str) -> ApiResult<()> {
    if name.len() <= MAX_NAME_BYTES {
        return Ok(());
    }
    Err(ApiError::bad_request(format!("{subject} is {} bytes, the limit is {MAX_NAME_BYTES}", name.len())))
}

fn canonical(path: &str) -> ApiResult<String> {
    let segments: Vec<&str> = without_slash(path).split('/').collect();
    let mut rewritten = Vec::with_capacity(segments.len());
    for (index, segment) in segments.iter().enumerate() {
        let name = match segments[..index] {
            ["", "admin", "v2", "persistent" | "non-persistent" | "schemas", _, _]
            | ["", "admin", "v2", "namespaces", _, _, "clearBacklog" | "unsubscribe"]
            | ["", "lookup", "v2", "topic", _, _, _] => decode(segment),
            // A name that cannot be decoded again, such as `50%`, was encoded only once.
            ["", "admin", "v2", "persistent" | "non-persistent", _, _, _, "subscription"] => {
                decode(segment).map(|once| decode(&once).unwrap_or(once))
            }
            _ => None,
        };
        // A segment that cannot be decoded is left to its handler.
        let decoded = name.clone().or_else(|| decode(segment));
        check_length("a name in the path", decoded.as_deref().unwrap_or(segment))?;
        rewritten.push(name.map_or_else(|| (*segment).to_owned(), |name| encode(&name)));
    }
    Ok(rewritten.join("/"))
}

fn encode(name: &str) -> String {
    let mut encoded = String::with_capacity(name.len());
    for byte in name.bytes() {
        match byte.is_ascii_alphanumeric() || b"-._".contains(&byte) {
            true => encoded.push(byte.into()),
            false => write!(encoded, "%{byte:02X}").expect("writing to a string cannot fail"),
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_left_percent_encoded_once() {
        let topic = |rest: &str| format!("/admin/v2/persistent/t/n/{rest}");
        let same = |path: &str| (path.to_owned(), path.to_owned());
        for (sent, routed) in [
            same("/"),
            same("/weir/v1/extensions/a+b"),
            ("/metrics/".to_owned(), "/metrics".to_owned()),
            (topic("a+b/stats/"), topic("a%20b/stats")),
            same(&topic("a%2Bb")),
            same(&topic("a%2525b")),
            same(&topic("%ff")),
            (topic("x/subscription/a%2Bb/skip_all"), topic("x/subscription/a%20b/skip_all")),
            (topic("x/subscription/a%252Bb"), topic("x/subscription/a%2Bb")),
            (topic("x/subscription/a%252Fb"), topic("x/subscription/a%2Fb")),
            same(&topic("x/subscription/a%2Fb")),
            same(&topic("x/subscription/50%25")),
            same(&topic("subscription/subscriptions")),
        ] {
            assert_eq!(canonical(&sent), Ok(routed), "{sent}");
        }
    }

    #[test]
    fn short_names_round_trip_through_admin_client_encoding() {
        const ALPHABET: [char; 8] = ['%', '+', ' ', '/', '?', '2', 'B', 'ü'];
        let form = |name: &str| encode(name).replace("%20", "+");
        let path = |topic: &str, name: &str| format!("/admin/v2/persistent/t/n/{topic}/subscription/{name}");
        for digits in 0..ALPHABET.len().pow(4) {
            let name: String = (0..4).map(|position| ALPHABET[digits >> (3 * position) & 7]).collect();
            let sent = path(&form(&name), &form(&form(&name)));
            assert_eq!(canonical(&sent), Ok(path(&encode(&name), &encode(&name))), "{name:?}");
            // An unencoded name is ambiguous, but it must not cause an error.
            assert!(canonical(&path(&name, &name)).is_ok(), "{name:?}");
        }
    }

    #[test]
    fn name_length_is_checked_after_decoding() {
        let path = |bytes| format!("/admin/v2/persistent/t/n/x/subscription/{}", "%253A".repeat(bytes));
        assert!(canonical(&path(MAX_NAME_BYTES)).is_ok());
        assert_eq!(canonical(&path(MAX_NAME_BYTES + 1)).unwrap_err().status, 400);
    }
}
