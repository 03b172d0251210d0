//! The cache's requests to the cluster, above all for the properties of a topic.
//!
//! `…/properties` is not used, because it loads the topic. `…/internal-info` does not, but with topic-level policies it
//! makes a broker take over the bundle of the namespace's `__change_events`, and load the topics in that.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use serde::Deserialize;
use serde::de::IgnoredAny;
use weir_listing::Properties;
use weir_pulsar_common::RequestError;
use weir_types::{Domain, TopicName};
use weir_wire::pulsar::command::{CommandGetTopicsOfNamespace, CommandGetTopicsOfNamespaceResponse};

use super::names;
use super::topic_cache::Source;
use crate::cluster::rest::Rest;
use crate::cluster::{Cluster, unavailable};

/// The keys that a broker stores among a topic's properties.
///
/// Source: Pulsar `ManagedLedgerInterceptorImpl`, `ManagedLedgerImpl`, `PersistentTopic`, `ManagedLedgerConfig`.
const BROKER_KEYS: [&str; 4] = ["index", "migrated", "pulsar.topic.epoch", "PULSAR.SHADOW_SOURCE"];

/// Maximum size of the keys and values of one topic, as in the embedded broker.
const MAX_PROPERTIES_BYTES: usize = 64 << 10;

/// Time after which a broker gives up the creation of a topic. Source: Pulsar `topicLoadTimeoutSeconds`.
const CREATION_TIMEOUT: Duration = Duration::from_secs(60);

/// The part of a response that has the properties.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    /// The count of `…/partitions`. `…/internal-info` has an object here for a partitioned topic, which is refused.
    partitions: u32,
    properties: Option<BTreeMap<String, Option<String>>>,
    ledgers: Option<Vec<IgnoredAny>>,
    creation_date: Option<String>,
}

impl Metadata {
    /// A broker first stores an empty record, which makes the topic appear in listings. It adds the properties together
    /// with the first ledger. The record stays empty if that fails, and for a partition that has never been used.
    ///
    /// Source: Pulsar `MetaStoreImpl.getManagedLedgerInfo`.
    fn is_being_created(&self, now: SystemTime) -> bool {
        let is_empty = self.ledgers.as_ref().is_some_and(Vec::is_empty)
            && self.properties.as_ref().is_none_or(BTreeMap::is_empty);
        // The cluster's clock may be ahead.
        let is_recent =
            |created| now.duration_since(created).unwrap_or_else(|it| it.duration()) < CREATION_TIMEOUT;
        is_empty && self.creation_date.as_deref().and_then(parse_date).is_some_and(is_recent)
    }
}

/// Parses an RFC 3339 date. A broker writes it in its own time zone, and `humantime` reads only UTC.
fn parse_date(text: &str) -> Option<SystemTime> {
    if text.ends_with('Z') {
        return humantime::parse_rfc3339(text).ok();
    }
    let (local, offset) = text.rsplit_once(['+', '-'])?;
    let (hours, minutes) = offset.split_once(':')?;
    let minutes = u64::from(hours.parse::<u8>().ok()?) * 60 + u64::from(minutes.parse::<u8>().ok()?);
    let (time, offset) = (humantime::parse_rfc3339_weak(local).ok()?, Duration::from_secs(minutes * 60));
    if text[local.len()..].starts_with('+') { time.checked_sub(offset) } else { time.checked_add(offset) }
}

/// The cluster, with the gateway's own credentials.
pub(crate) struct ClusterSource(pub(crate) Arc<Cluster>, pub(crate) Arc<Rest>);

impl Source for ClusterSource {
    fn properties(&self, name: TopicName) -> BoxFuture<'_, Result<Option<Properties>, RequestError>> {
        Box::pin(async move {
            let metadata = fetch(&self.1, &name).await?;
            if metadata.is_being_created(SystemTime::now()) { Ok(None) } else { visible(metadata).map(Some) }
        })
    }

    fn names(
        &self,
        request: CommandGetTopicsOfNamespace,
        broker: Option<SocketAddr>,
    ) -> BoxFuture<'_, Result<CommandGetTopicsOfNamespaceResponse, RequestError>> {
        Box::pin(async move {
            match broker {
                Some(_) => names::of_broker(&self.0, broker, request).await,
                None => names::of_cluster(&self.0, &self.1, request).await,
            }
        })
    }
}

async fn fetch(rest: &Rest, name: &TopicName) -> Result<Metadata, RequestError> {
    // Partitions do not have the properties of their topic. A partition may outlive that topic, though.
    if name.partition().is_some()
        && let Some(metadata) = rest.get::<Metadata>(&name.base(), &["partitions"]).await?
        && metadata.partitions > 0
    {
        return Ok(metadata);
    }
    let metadata = match name.domain() {
        Domain::Persistent => rest.get(name, &["internal-info"]).await?,
        Domain::NonPersistent if name.partition().is_some() => rest.get(name, &["partitions"]).await?,
        // Nothing is stored for such a topic.
        Domain::NonPersistent => Some(Metadata::default()),
    };
    // Skipping the topic would let a wrong URL shorten the list.
    metadata.ok_or_else(|| {
        unavailable(format!(
            "the admin API does not know {name}; check that gateway.pulsar-admin-url is that of this cluster"
        ))
    })
}

/// Returns the properties that listers see.
fn visible(metadata: Metadata) -> Result<Properties, RequestError> {
    let properties = metadata.properties.into_iter().flatten();
    let properties = properties.filter(|(key, _)| !BROKER_KEYS.contains(&key.as_str()));
    let properties: BTreeMap<_, _> = properties.filter_map(|(key, value)| Some((key, value?))).collect();
    let bytes: usize = properties.iter().map(|(key, value)| key.len() + value.len()).sum();
    if bytes > MAX_PROPERTIES_BYTES {
        return Err(unavailable(format!("they have {bytes} bytes; the limit is {MAX_PROPERTIES_BYTES}")));
    }
    Ok(properties.into())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse(response: Value) -> Result<Value, RequestError> {
        visible(serde_json::from_value(response).unwrap()).map(|properties| json!(properties))
    }

    #[test]
    fn hides_the_brokers_keys() {
        let properties = json!({ "env": "prod", "index": "41", "pulsar.topic.epoch": "2", "unset": null });
        assert_eq!(parse(json!({ "ledgers": [], "properties": properties })), Ok(json!({ "env": "prod" })));
        assert_eq!(parse(json!({ "partitions": 2, "properties": null })), Ok(json!({})));
    }

    #[test]
    fn only_a_recent_empty_record_is_being_created() {
        let now = humantime::parse_rfc3339("2026-12-31T16:33:00Z").unwrap();
        let is_being_created =
            |response: Value| serde_json::from_value::<Metadata>(response).unwrap().is_being_created(now);
        for (date, expected) in [
            ("2026-12-31T16:32:59.96Z", true),
            ("2027-01-01T00:32:01+08:00", true),
            ("2026-12-31T13:02:59.5-03:30", true),
            ("2026-12-31T16:33:00+01:00", false),
            ("2026-12-31T16:33:30Z", true),
            ("2026-12-31T16:32:00Z", false),
            ("2026-12-31T16:34:00Z", false),
            ("today", false),
        ] {
            let empty = json!({ "version": 0, "creationDate": date, "ledgers": [], "cursors": {} });
            assert_eq!(is_being_created(empty), expected, "{date}");
        }
        let date = "2026-12-31T16:33:00Z";
        assert!(!is_being_created(json!({ "creationDate": date, "ledgers": [{ "ledgerId": 43 }] })));
        assert!(!is_being_created(
            json!({ "creationDate": date, "ledgers": [], "properties": { "a": "b" } })
        ));
        assert!(!is_being_created(json!({ "partitions": 2 })));
    }

    #[test]
    fn fuzz_date() {
        weir_fuzz::fuzz(
            &["2026-12-31T16:32:59.96Z".into(), "2027-01-01T00:32:01+08:00".into()],
            |bytes, _| {
                let text = String::from_utf8_lossy(bytes);
                if let Some((local, time)) = text.strip_suffix("+08:00").zip(parse_date(&text)) {
                    assert_eq!(
                        parse_date(&format!("{local}-01:00")),
                        Some(time + Duration::from_secs(9 * 3600))
                    );
                }
            },
        );
    }

    #[test]
    fn oversized_properties_are_an_error() {
        let error = parse(json!({ "properties": { "k": "x".repeat(MAX_PROPERTIES_BYTES) } })).unwrap_err();
        assert_eq!(error.text, "they have 65537 bytes; the limit is 65536");
    }
}
