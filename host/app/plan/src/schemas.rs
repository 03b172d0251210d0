//! The check of a required binding or a view against the schemas of its topics.

use std::collections::BTreeSet;
use std::sync::Arc;

use weir_filter::{Binding, BindingError, Bindings, Pinned, Target, Worker, holds_copies};
use weir_inspect::ReplayBatch;
use weir_pipeline::SchemaSource;
use weir_schema::decode::{Format, FormatSpec};
use weir_types::{TopicName, TopicSchemas};

use crate::context::Requester;
use crate::error::{PlanError, PlanResult};
use crate::reader::Reader;
use crate::recent::{Item, Scan, with_view};
use crate::topics::{MAX_PATTERN_TOPICS, matching_topics};

/// Number of a topic's recent messages in which a path is looked for, if its JSON schema lacks it.
const SAMPLED_MESSAGES: usize = 1000;

/// Returns a table with only one binding and the classes of `state`. The lookup tables that it reads need not exist.
pub(crate) fn own_table(state: &Bindings, binding: Binding) -> Result<Bindings, BindingError> {
    let table = Bindings::with_shadows(Arc::clone(state.shadows()));
    table.restore([binding]).remove(0).map(|()| table)
}

/// Refuses a required binding or a view that contradicts the schemas of its topics. A schema that cannot be read now is no obstacle,
/// because a message that the binding does not fit is withheld anyway.
pub(crate) async fn check_schemas(requester: &Requester, binding: &Binding) -> PlanResult<()> {
    if binding.required.is_none() && !requester.instance.bindings.is_known_view(binding) {
        return Ok(());
    }
    let instance = &requester.instance;
    let (state, own) = (Arc::clone(&instance.bindings), binding.clone());
    // Setting the binding reports why it is invalid.
    let Ok(table) = instance.blocking(move |_| own_table(&state, own)).await? else { return Ok(()) };
    let topics = match &binding.target {
        Target::Topic(topic) => vec![topic.clone()],
        pattern => matching_topics(instance, pattern, MAX_PATTERN_TOPICS).await.unwrap_or_default(),
    };
    // A copy need not have the schema of its source.
    let is_source = |topic: &TopicName| topics.len() == 1 || !holds_copies(topic);
    let sources = BTreeSet::from_iter(topics.iter().map(TopicName::base).filter(is_source));
    let sources = Vec::from_iter(sources.into_iter().map(|topic| (topic, instance.cluster.schema_source())));
    let subscription = binding.subscription.clone().unwrap_or_default();
    let load = move |_: &_| {
        let (first, _) = sources.first()?;
        let chain = table.chain_with(first, &subscription, &table.policy(first, None), None)?.pin();
        let schemas =
            sources.iter().filter_map(|(topic, source)| Some((topic.clone(), schemas_of(&**source, topic)?)));
        Some((chain, schemas.unzip::<_, _, Vec<_>, Vec<_>>()))
    };
    let Some((chain, (topics, mut schemas))) = instance.blocking(load).await? else { return Ok(()) };
    let check = |schemas: &[TopicSchemas]| {
        let (chain, schemas) = (chain.clone(), schemas.to_vec());
        instance.blocking(move |_| chain.check_schemas(&schemas))
    };
    if check(&schemas).await?.is_ok() {
        return Ok(());
    }
    for (topic, schemas) in topics.iter().zip(&mut schemas).filter(|(_, it)| it.latest.is_json_with_schema())
    {
        schemas.seen = seen_paths(requester, topic, &chain).await.unwrap_or_default();
    }
    check(&schemas).await?.map_err(PlanError::invalid)
}

/// Blocks.
fn schemas_of(source: &dyn SchemaSource, topic: &TopicName) -> Option<TopicSchemas> {
    let latest = Format::cached(source.latest(topic).ok()?);
    let versions =
        earlier_formats(source, topic, &latest).unwrap_or_default().into_iter().map(|(_, format)| format);
    Some(TopicSchemas { versions: versions.collect(), ..TopicSchemas::new(topic.as_str(), latest) })
}

/// Returns the formats of a topic's stored versions other than the latest. Blocks.
pub(crate) fn earlier_formats(
    source: &dyn SchemaSource,
    topic: &TopicName,
    latest: &Format,
) -> Result<Vec<(u64, Arc<Format>)>, String> {
    let Some(schema) = &latest.spec().latest else { return Ok(Vec::new()) };
    let format = |writer| Format::cached(FormatSpec { writer: Some(writer), ..latest.spec().clone() });
    let earlier = source.versions(topic)?.into_iter().filter(|(_, other)| other != schema);
    Ok(earlier.map(|(version, writer)| (version, format(writer))).collect())
}

/// Returns the paths of a chain's rules that recent messages have, as far as the caller may see them.
async fn seen_paths(
    requester: &Requester,
    topic: &TopicName,
    chain: &Pinned,
) -> PlanResult<BTreeSet<String>> {
    let topics = requester.instance.cluster.partitions(topic).await?;
    let reader = Reader::new(requester.clone()).through(chain.versions().iter().map(|filter| &filter.class));
    let (scan, chain) =
        (Scan { topics, count: SAMPLED_MESSAGES, entry: None, reader: Some(reader) }, chain.clone());
    let select = move |worker: &mut Worker, batch: &ReplayBatch| {
        let rows = with_view(batch, chain.reads(), |view| worker.evaluate_steps(&chain, view).len())?;
        let matches = worker.matches();
        let seen = matches.iter().flat_map(|(_, it)| it.iter()).filter(|(_, counts)| counts.matches > 0);
        let seen = Arc::new(Vec::from_iter(seen.map(|(rule, _)| rule.text.clone())));
        Ok((0..).take(rows).map(|row| Item { row, bytes: 0, value: Arc::clone(&seen) }).collect())
    };
    Ok(scan
        .run(&requester.instance, select)
        .await?
        .take()
        .iter()
        .flat_map(|seen| seen.iter().cloned())
        .collect())
}
