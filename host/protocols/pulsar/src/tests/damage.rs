//! A damaged entry in the store. The listener refuses one, so the test publishes through the broker.

use weir_broker::{Admission, ProducerOptions};
use weir_filter::{Binding, FilterRef, OnFailure, Target};
use weir_types::{ClassName, TopicName};
use weir_wire::pulsar::SingleMessageMetadata;
use weir_wire::pulsar::command::CompressionType;
use weir_wire::pulsar::entry::BatchBuilder;

use super::*;

fn batch(keys: [&str; 2]) -> Bytes {
    let mut batch = BatchBuilder::new();
    for key in keys {
        batch.push(SingleMessageMetadata { partition_key: Some(key.into()), ..Default::default() }, b"100");
    }
    batch.finish(MessageMetadata::default(), CompressionType::None).unwrap()
}

#[tokio::test]
async fn damaged_batch_is_withheld_or_delivered_as_it_is_stored() {
    let intact = batch(["yes", "yes"]);
    let mut damaged = batch(["no", "yes"]).to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let damaged = Bytes::from(damaged);
    for (on_failure, expected) in [
        (OnFailure::Deliver, vec![&intact, &damaged, &intact]),
        (OnFailure::Withhold, vec![&intact, &intact]),
    ] {
        let (host, name) = (Host::start(Limits::default()).await, TopicName::new("t").unwrap());
        let config = serde_json::from_str(r#"{"expression": "key == 'yes'"}"#).unwrap();
        let filters = vec![FilterRef { class: ClassName::new("weir.Cel").unwrap(), config: Some(config) }];
        host.bindings
            .put(Binding { on_failure, ..Binding::new(Target::Topic(name.clone()), filters) }, [])
            .unwrap();
        let mut peer = host.connect_with_handshake().await;
        peer.send(subscribe("t", 1, 1)).await;
        assert!(matches!(peer.command().await, Command::Success(_)));

        let topic = host.broker.topic(&name, false).await.unwrap();
        let Ok(Admission::Connected(producer)) = topic.admit(ProducerOptions::default()).await else {
            panic!("the producer was not admitted");
        };
        for entry in [&intact, &damaged, &intact] {
            producer.publish_reserved(None, entry.clone(), 2).await.unwrap();
        }
        peer.send(CommandFlow { consumer_id: 1, message_permits: 100 }).await;
        for expected in expected {
            let frame = peer.frame().await;
            assert!(matches!(&frame, Some(Frame::Payload(_, entry)) if entry == expected), "{frame:?}");
        }
    }
}
