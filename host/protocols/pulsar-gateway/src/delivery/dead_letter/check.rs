//! The check whether a quarantine will work in a namespace. It changes nothing in the cluster.

use serde::de::IgnoredAny;
use weir_pulsar_common::RequestError;
use weir_types::TopicName;

use super::policies::{Inherited, POLICIES, Policy};
use super::{SUBSCRIPTION, SUFFIX, topic_of};
use crate::Gateway;
use crate::cluster::rest::Rest;

impl Gateway {
    /// Returns the reasons why the quarantine of a topic's subscription, or of any, may refuse or lose messages.
    pub async fn quarantine_warnings(&self, topic: &TopicName, subscription: Option<&str>) -> Vec<String> {
        let letters = match topic_of(topic, subscription.unwrap_or("SUBSCRIPTION")) {
            Ok(letters) => letters,
            Err(error) => {
                return vec![format!(
                    "messages cannot be quarantined, because TOPIC-SUBSCRIPTION{SUFFIX} is not a valid name: {error}"
                )];
            }
        };
        let problems = problems(&self.rest, &topic.base(), &letters).await.unwrap_or_else(|error| {
            let remedy = match Rest::is_outage(&error) {
                true => "repeat the check with --dry-run".to_owned(),
                false => format!(
                    "give the gateway admin access to the tenant, or else create that topic with the subscription \
                     {SUBSCRIPTION} and without a TTL, subscription expiry or backlog quota, and let the gateway \
                     produce to it and consume from it"
                ),
            };
            vec![format!("may refuse or lose messages: its policies cannot be read ({}); {remedy}", error.text)]
        });
        problems.into_iter().map(|problem| format!("the quarantine in {letters} {problem}")).collect()
    }
}

async fn problems(rest: &Rest, topic: &TopicName, letters: &TopicName) -> Result<Vec<String>, RequestError> {
    let (inherited, mut problems) = (Inherited::fetch(rest, topic).await?, Vec::new());
    for policy in &POLICIES {
        if inherited.has(policy)
            && (inherited.broker.get("systemTopicEnabled") == Some(false)
                || !is_supported(rest, topic, policy).await?)
        {
            problems.push(format!("may refuse or lose messages: {}", policy.cannot_be_turned_off()));
        }
    }
    if inherited.namespace.encryption_required
        || inherited.broker.get("encryptionRequireOnProducer") == Some(true)
    {
        problems.push(
            "takes only encrypted messages, because encryption is required; an older, unencrypted message that a \
             filter fails on stays in the backlog"
                .to_owned(),
        );
    }
    if let Some(limit) =
        inherited.positive(inherited.namespace.max_topics_per_namespace, &["maxTopicsPerNamespace"])
    {
        let path = format!("persistent/{}", topic.namespace());
        let mut topics: Vec<String> = rest.get_path(&path, None).await?.unwrap_or_default();
        let exists =
            |name: &TopicName| topics.iter().any(|it| TopicName::new(it).is_ok_and(|it| it.base() == *name));
        let (has_letters, has_topic) = (exists(letters), exists(topic));
        topics.extend((!has_topic).then(|| topic.to_string()));
        if !has_letters && u32::try_from(topics.len()).map_or(limit, f64::from) >= limit {
            problems.push(format!(
                "cannot be created: the namespace is at its limit of {limit} topics; raise that limit"
            ));
        }
    }
    Ok(problems)
}

/// Returns whether the cluster has a policy for single topics, as far as it tells for `topic`.
async fn is_supported(rest: &Rest, topic: &TopicName, policy: &Policy) -> Result<bool, RequestError> {
    match rest.get::<IgnoredAny>(topic, &[policy.resource]).await {
        Ok(Some(_)) => Ok(true),
        // Either the topic or the route is missing.
        Ok(None) => rest.has_route(topic, policy.resource).await,
        Err(error) if Rest::is_outage(&error) && !Rest::is_unknown_route(&error) => Err(error),
        Err(_disabled) => Ok(false),
    }
}
