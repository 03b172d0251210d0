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
    if matches!(binding.target, Target::Group(_)) || Coverage::new(binding.target.clone(), None).is_err() {
        return Ok(());
    }
    let (table, new) = (Arc::clone(&instance.bindings), binding.clone());
    for (_, expression) in instance.blocking(move |_| table.new_expressions(&new)).await? {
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
        if sources.is_empty() {
            return expression.check_format(Format::schemaless()).map_err(PlanError::invalid);
        }
        sources.iter().try_for_each(|(topic, source)| {
            let Ok(latest) = source.latest(topic) else { return Ok(()) };
            let checked = expression.check_format(&Format::cached(latest));
            checked.map_err(|reason| PlanError::invalid(format!("on {topic}, {reason}")))
        })
    };
    instance.blocking(check).await?
}
