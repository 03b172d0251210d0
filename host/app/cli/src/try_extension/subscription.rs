//! The properties of the subscription for which a topic's messages are tried.

use std::collections::BTreeMap;

use weir_client::Admin;
use weir_client::admin::routes::ListSubscriptions;
use weir_types::Field;

use super::sample::Sample;
use crate::output;

type Properties = BTreeMap<String, String>;

/// Gives each sample the properties that the subscription has on its partition, if `reads` needs them.
///
/// Returns a note for each thing that the extension would get from a server, but does not get here.
pub(super) async fn add_properties(
    admin: &Admin,
    subscription: Option<&str>,
    reads: &[Field],
    samples: &mut [Sample],
) -> Vec<String> {
    let mut notes = Vec::new();
    if reads.iter().any(Field::needs_subscription_properties) {
        let missing = match subscription {
            Some(name) => fill(admin, name, samples).await.err(),
            None => Some("name a subscription with -s".to_owned()),
        };
        notes.extend(missing.map(|reason| {
            format!("the extension reads the subscription's properties, and was tried without them: {reason}")
        }));
    }
    if reads.iter().any(Field::is_consumer_field) {
        notes.push(
            "the extension reads the consumer's name, properties or role, and was tried without a consumer; \
             the lines of --input can set them"
                .to_owned(),
        );
    }
    notes
}

/// Returns why some or all samples were left without properties.
async fn fill(admin: &Admin, name: &str, samples: &mut [Sample]) -> Result<(), String> {
    let mut partitions = BTreeMap::<String, Option<Properties>>::new();
    for Sample { message, .. } in &*samples {
        if !partitions.contains_key(&message.topic) {
            let all =
                admin.call(ListSubscriptions { topic: message.topic.clone(), subscription: None }).await;
            let all = all.map_err(|error| format!("cannot read those of {name:?}: {error}"))?;
            let found = all.into_iter().find(|subscription| subscription.name == name);
            partitions.insert(message.topic.clone(), found.map(|subscription| subscription.properties));
        }
    }
    for Sample { message, .. } in samples {
        message.delivery.subscription_properties = partitions[&message.topic].clone().unwrap_or_default();
    }
    let lacking =
        Vec::from_iter(partitions.iter().filter(|(_, found)| found.is_none()).map(|(topic, _)| topic));
    match lacking[..] {
        [] => Ok(()),
        [topic] => Err(format!("{topic} has no subscription {name:?}")),
        [topic, ref others @ ..] => {
            let others = output::pluralize(others.len() as u64, "other partition", "other partitions");
            Err(format!("{topic} and {others} have no subscription {name:?}"))
        }
    }
}
