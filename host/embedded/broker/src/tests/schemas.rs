//! Topic schema tests: versions, which clients may add a schema, deletion, and persistence across a restart.

use std::collections::BTreeMap;

use weir_schema::{Compatibility, Schema, SchemaError, SchemaKind};
use weir_types::TopicName;

use super::harness::*;
use crate::schemas::MAX_DEFINITION_BYTES;
use crate::*;

fn record(fields: &str) -> Schema {
    let data = format!(r#"{{"type":"record","name":"R","fields":[{fields}]}}"#);
    Schema { kind: SchemaKind::Json, data: data.into(), ..Schema::default() }
}

fn text() -> Schema {
    Schema { kind: SchemaKind::String, ..Schema::default() }
}

const AMOUNT: &str = r#"{"name":"amount","type":"int"}"#;
const OPTIONAL: &str = r#"{"name":"amount","type":"int"},{"name":"more","type":"int","default":0}"#;
const MORE: &str = r#"{"name":"amount","type":"int"},{"name":"more","type":"int"}"#;

fn name(text: &str) -> TopicName {
    TopicName::new(text).unwrap()
}

async fn versions(harness: &Harness, topic: &str) -> Vec<u64> {
    let schemas = harness.broker.schemas(&name(topic)).await.unwrap();
    schemas.into_iter().map(|schema| schema.version).collect()
}

#[track_caller]
fn assert_incompatible<T: std::fmt::Debug>(result: Result<T, BrokerError>) {
    let error = result.unwrap_err();
    assert!(matches!(error, BrokerError::Schema(SchemaError::Incompatible(_))), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn schema_versions_are_stable_and_not_reused() {
    let harness = Harness::new().await;
    harness.broker.create_topic(&name("t"), Some(2), BTreeMap::new()).await.unwrap();
    let topic = harness.broker.topic(&name("t-partition-1"), false).await.unwrap();
    assert_eq!(topic.add_schema(record(AMOUNT)).await.unwrap(), 0);
    assert_eq!(topic.add_schema(record(OPTIONAL)).await.unwrap(), 1);
    assert_eq!(topic.add_schema(record(AMOUNT)).await.unwrap(), 0);
    assert_incompatible(topic.add_schema(record(r#"{"name":"amount","type":"string"}"#)).await);
    assert_incompatible(topic.add_schema(text()).await);
    drop(topic);

    let harness = harness.restart().await;
    let schemas = harness.broker.schemas(&name("t-partition-0")).await.unwrap();
    assert_eq!(
        schemas.iter().map(|known| &known.schema).collect::<Vec<_>>(),
        [&record(AMOUNT), &record(OPTIONAL)]
    );
    // A deletion consumes a version number, so a version that a client knows never refers to a different
    // schema.
    assert_eq!(harness.broker.delete_schemas(&name("t")).await.unwrap(), 2);
    assert_eq!(versions(&harness, "t").await, [0; 0]);
    assert_eq!(harness.broker.add_schema(&name("t"), text()).await.unwrap(), 3);
    let harness = harness.restart().await;
    assert_eq!(versions(&harness, "t").await, [3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn schemas_are_deleted_with_their_topic() {
    let harness = Harness::new().await;
    let add = async |topic: &str| {
        harness.broker.topic(&name(topic), true).await.unwrap().add_schema(text()).await.unwrap();
    };
    for topic in ["t", "non-persistent://public/default/t", "t2"] {
        add(topic).await;
    }
    harness.broker.delete_topic(&name("t"), false).await.unwrap();
    assert_eq!(
        versions(&harness, "t").await,
        [0],
        "the non-persistent topic of the same name still uses the schema"
    );
    harness.broker.delete_topic(&name("non-persistent://public/default/t"), false).await.unwrap();
    assert_eq!(versions(&harness, "t").await, [0; 0]);
    assert_eq!(versions(&harness, "t2").await, [0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn consumer_adds_a_schema_only_to_an_unused_topic() {
    let harness = Harness::new().await;
    let idle = harness.broker.topic(&name("idle"), true).await.unwrap();
    let any = ConsumerOptions { accepts_any_schema: true, ..options(SubscriptionType::Shared) };
    let _any = idle.subscribe(any).await.unwrap();
    idle.check_schema(Schema { kind: SchemaKind::AutoConsume, ..Schema::default() }).await.unwrap();
    assert_eq!(versions(&harness, "idle").await, [0; 0]);
    idle.check_schema(record(OPTIONAL)).await.unwrap();
    assert_eq!(versions(&harness, "idle").await, [0]);
    // The consumer's schema only has to be able to read the existing one; it is not stored.
    idle.check_schema(record(AMOUNT)).await.unwrap();
    assert_eq!(versions(&harness, "idle").await, [0]);
    assert_incompatible(idle.check_schema(text()).await);

    let used = harness.broker.topic(&name("used"), true).await.unwrap();
    let consumer = used.subscribe(options(SubscriptionType::Shared)).await.unwrap();
    assert_incompatible(used.check_schema(text()).await);
    drop(consumer);
    let producer = add_producer(&used, None).await.unwrap();
    assert_incompatible(used.check_schema(text()).await);
    producer.publish_reserved(None, single("a"), 1).await.unwrap();
    drop(producer);
    assert_incompatible(used.check_schema(text()).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn namespace_policy_sets_the_compatibility_strategy() {
    let harness = Harness::new().await;
    let add = async |schema| harness.broker.add_schema(&name("t"), schema).await;
    let scope = PolicyScope::Namespace(name("t").namespace());
    add(record(MORE)).await.unwrap();
    assert_incompatible(add(record(AMOUNT)).await);
    let set_strategy = async |strategy| {
        let set = move |policy: &mut TopicPolicy| policy.schema_compatibility = strategy;
        harness.broker.change_topic_policy(scope.clone(), set).await.unwrap();
    };
    set_strategy(Some(Compatibility::Backward)).await;
    assert_eq!(add(record(AMOUNT)).await.unwrap(), 1);
    set_strategy(None).await;
    assert_incompatible(add(text()).await);
    assert_eq!(harness.broker.topic_policy(&scope).unwrap(), TopicPolicy::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn schema_size_is_limited() {
    let harness = Harness::new().await;
    let doc = "x".repeat(MAX_DEFINITION_BYTES);
    let large = record(&format!(r#"{{"name":"a","type":"int","doc":"{doc}"}}"#));
    let error = harness.broker.add_schema(&name("t"), large).await.unwrap_err().to_string();
    assert!(error.contains("exceeds the limit of 524288"), "{error}");
}
