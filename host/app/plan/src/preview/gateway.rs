//! Warnings about a binding that apply only to the Pulsar gateway.

use std::time::Duration;

use weir_filter::{Binding, OnFailure, Target};
use weir_pulsar_gateway::Gateway;
use weir_types::Finding::{Advice, Effect};
use weir_types::{Finding, TopicName};

use crate::context::Instance;
use crate::error::{ErrorKind, PlanError, PlanResult};
use crate::topics::{MAX_PATTERN_TOPICS, matching_topics, named_topic};

/// Time allowed for checking quarantines. The command line waits for it.
const TIMEOUT: Duration = Duration::from_secs(5);

const ROUTING: &str = "a filter reads the consumer or its role, so it can route between consumers. The gateway cannot \
    split a batch with messages for different consumers: that batch stays in the backlog and can pause delivery. Each \
    entry that it hands back to the broker gets a higher redelivery count, which clients' own dead-letter policies \
    act on. Use one subscription for each audience instead";

/// Returns the warnings, also for topics that do not exist yet. An incomplete check fails unless it has some.
pub(crate) async fn warnings(
    instance: &Instance,
    gateway: &Gateway,
    binding: &Binding,
    reads_consumer: bool,
) -> PlanResult<Vec<Finding>> {
    let mut warnings = Vec::new();
    if let Target::Group(_) = binding.target {
        return Ok(warnings);
    }
    warnings.extend(reads_consumer.then(|| Effect(ROUTING.to_owned())));
    let named = named_topic(&binding.target);
    let (checked, of_settings) = tokio::join!(
        tokio::time::timeout(TIMEOUT, check_quarantines(instance, gateway, binding, &mut warnings)),
        gateway.delivery_warnings(named.as_ref()),
    );
    warnings.extend(of_settings.into_iter().map(Advice));
    let late = PlanError::new(ErrorKind::TimedOut, "the cluster's admin API did not answer in time");
    if let Err(error) = checked.unwrap_or(Err(late)) {
        let suffix = TopicName::DEAD_LETTER_SUFFIX;
        let reason =
            format!("the quarantine in TOPIC-SUBSCRIPTION{suffix} could not be checked: {}", error.reason);
        if warnings.is_empty() {
            return Err(PlanError { reason, ..error });
        }
        warnings.push(Effect(reason));
    }
    Ok(warnings)
}

/// Checks the quarantine of one topic in each namespace.
async fn check_quarantines(
    instance: &Instance,
    gateway: &Gateway,
    binding: &Binding,
    warnings: &mut Vec<Finding>,
) -> PlanResult<()> {
    if !matches!(binding.on_failure, OnFailure::Withhold | OnFailure::Discard) {
        return Ok(());
    }
    let mut topics = match &binding.target {
        Target::Topic(topic) => vec![topic.clone()],
        pattern => matching_topics(instance, pattern, MAX_PATTERN_TOPICS).await?,
    };
    if topics.is_empty() {
        topics.extend(named_topic(&binding.target));
    }
    topics.dedup_by_key(|topic| topic.namespace());
    for topic in &topics {
        warnings.extend(
            gateway.quarantine_warnings(topic, binding.subscription.as_deref()).await.into_iter().map(Effect),
        );
    }
    Ok(())
}
