//! The checks of a binding's new expressions that depend on its topics. What the cluster does not tell is no obstacle.

use std::collections::BTreeSet;
use std::sync::Arc;

use weir_filter::{Binding, Coverage, NewExpression, Target};
use weir_schema::decode::Format;
use weir_types::TopicName;

use crate::context::Instance;
use crate::error::{PlanError, PlanResult};
use crate::topics::{MAX_PATTERN_TOPICS, matching_topics};

/// Checks the expressions of a binding that the caller owns, except those of the binding that it replaces.
pub async fn check(instance: &Instance, binding: &Binding) -> PlanResult<()> {
    // Setting the binding reports an invalid scope.
    let coverage = Coverage::new(binding.target.clone(), None).ok();
    let Some(coverage) = coverage.filter(|_| !matches!(binding.target, Target::Group(_))) else {
        return Ok(());
    };
    let (table, new) = (Arc::clone(&instance.bindings), binding.clone());
    for (_, expression) in instance.blocking(move |_| table.new_expressions(&new)).await? {
        let mut named = expression.unpartitioned_topics();
        named.retain(|topic| coverage.covers(topic, ""));
        for topic in named {
            if let Ok(Some(_)) = instance.cluster.partition_count(&topic).await {
                expression.check_partitioned(&topic).map_err(PlanError::invalid)?;
            }
        }
        if expression.depends_on_schema() {
            check_schemas(instance, &binding.target, expression).await?;
        }
    }
    Ok(())
}

async fn check_schemas(instance: &Instance, target: &Target, expression: NewExpression) -> PlanResult<()> {
    let topics = match target {
        Target::Topic(topic) => vec![topic.clone()],
        pattern => matching_topics(instance, pattern, MAX_PATTERN_TOPICS).await.unwrap_or_default(),
    };
    let bases = BTreeSet::from_iter(topics.iter().map(TopicName::base));
    let sources = Vec::from_iter(bases.into_iter().map(|topic| (topic, instance.cluster.schema_source())));
    let check = move |_: &_| {
        sources.iter().try_for_each(|(topic, source)| {
            let Ok(latest) = source.latest(topic) else { return Ok(()) };
            let checked = expression.check_format(&Format::cached(latest));
            checked.map_err(|reason| PlanError::invalid(format!("with the schema of {topic}, {reason}")))
        })
    };
    instance.blocking(check).await?
}
