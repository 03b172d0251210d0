//! The search for topics whose messages claim a source, without being known to hold its copies or to hold none.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::{self, StreamExt as _};
use weir_filter::{Binding, Bindings, Holding, ways_to_state_copies};
use weir_inspect::Findings;
use weir_inspect::Level::{NotChecked, Warning};
use weir_pulsar_common::RequestError;
use weir_types::message::{Claims, claims_in};
use weir_types::{Position, TopicName};
use weir_wire::pulsar::codec::MAX_UNCOMPRESSED_SIZE;
use weir_wire::pulsar::entry::Entry;

use super::survey::{Survey, in_time, namespaces_of};
use super::{CHECK_AGAIN, CONCURRENT_CHECKS};
use crate::cluster::reader::Reader;

const COPIES: &str = "pulsar.copies";

/// Maximum number of topics and partitions that are read in one namespace, because a broker has to load each.
const MAX_TOPICS: usize = 1000;

/// Number of entries that are read at the end of a topic.
const ENTRIES: u64 = 100;

impl Survey {
    /// Reads the last entries of the topics in each namespace that a required binding names. `table` must be a copy.
    pub async fn check_copies(&self, table: &Bindings) -> Findings {
        let mut findings = Findings::default();
        // A role may have been exempt before, or become so.
        table.note_exemptions();
        let required = Vec::from_iter(table.list().into_iter().filter(|it| it.required.is_some()));
        for namespace in namespaces_of(&required) {
            match self.claims_of_topics(&namespace).await {
                Ok((claims, unread)) => {
                    let warnings = findings.count(Warning);
                    claims
                        .iter()
                        .for_each(|(topic, claims)| check_topic(table, topic, claims, &mut findings));
                    if unread > 0 {
                        let message = format!("{unread} topics of {namespace} were not searched for copies");
                        findings.add(NotChecked, COPIES, message, CHECK_AGAIN);
                    } else if findings.count(Warning) == warnings {
                        findings.ok(
                            COPIES,
                            format!("the latest messages in {namespace} have no copy in an unexpected topic"),
                        );
                    }
                }
                Err(error) => {
                    let message = format!("cannot search {namespace} for copies: {}", error.text);
                    findings.add(NotChecked, COPIES, message, CHECK_AGAIN);
                }
            }
        }
        findings
    }

    /// Returns the claims by base topic, and the number of topics that were not read.
    async fn claims_of_topics(
        &self,
        namespace: &str,
    ) -> Result<(BTreeMap<TopicName, Claims>, usize), RequestError> {
        let names = self.rest.get_path::<Vec<String>>(&format!("persistent/{namespace}"), None).await?;
        let topics = names.iter().flatten().filter_map(|name| TopicName::new(name).ok());
        let topics = Vec::from_iter(topics.filter(|topic| !topic.is_system()));
        let reads =
            topics.iter().take(MAX_TOPICS).map(async |topic| (topic, in_time(self.last_claims(topic)).await));
        let mut reads = stream::iter(reads).buffered(CONCURRENT_CHECKS);
        let (mut all, mut unread) = (BTreeMap::<_, Claims>::new(), topics.len());
        while let Some((topic, claims)) = reads.next().await {
            if let Ok(claims) = claims {
                all.entry(topic.base()).or_default().extend(claims);
                unread -= 1;
            }
        }
        Ok((all, unread))
    }

    async fn last_claims(&self, topic: &TopicName) -> Result<Claims, RequestError> {
        let credentials = self.cluster.own_credentials().await?;
        let mut reader = Reader::connect(&self.cluster, &credentials, topic, "reader", false).await?;
        reader.start(Position { ledger: 0, entry: 0 }, None).await?;
        let mut claims = Claims::new();
        let Some((last, true)) = reader.last().await? else { return Ok(claims) };
        reader.start(Position { entry: last.entry.saturating_sub(ENTRIES - 1), ..last }, None).await?;
        loop {
            let entry = reader.next().await?;
            // An encrypted batch shows no properties.
            if let Ok(open) = Entry::parse(&entry.bytes).and_then(|it| it.open(MAX_UNCOMPRESSED_SIZE)) {
                claims.extend(open.messages().flat_map(|it| claims_in(&Vec::from_iter(it.properties()))));
            }
            if entry.position() >= last {
                return Ok(claims);
            }
        }
    }
}

fn check_topic(table: &Bindings, topic: &TopicName, claims: &Claims, findings: &mut Findings) {
    let own = BTreeSet::from_iter(table.policy_of_source(topic).names().cloned());
    let mut unknown = BTreeMap::new();
    for source in claims {
        let policy = table.policy_of_source(source);
        for binding in policy.own_applied().filter(|it| table.holding(it, topic, source) == Holding::Unknown)
        {
            let Binding { required: Some(name), .. } = &**binding else { continue };
            if !own.contains(name) {
                unknown.insert(name.clone(), source);
            }
        }
    }
    for (name, source) in unknown {
        let message = format!(
            "messages in {topic} name {source} as their source; the required binding {name} does not change them \
             there, and once any role has been exempt, those that it would change fail"
        );
        findings.add(Warning, COPIES, message, ways_to_state_copies(&name.to_string(), topic));
    }
}
