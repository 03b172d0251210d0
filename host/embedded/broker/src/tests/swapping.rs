//! Tests for replacing or unbinding a filter while a client holds part of a batch. The verdicts on that batch
//! remain valid, and the acknowledgement applies to the messages that were delivered.

use weir_filter::OnFailure;
use weir_registry::Builtin;
use weir_types::{CallFailure, Cell, ClassName, Field, MessageFilter, Verdict};

use weir_filter::Target;
use weir_types::{Messages, TopicName};

use super::harness::*;
use crate::*;

/// Filter that accepts only `no…` messages.
struct InvertedFilter;

impl MessageFilter for InvertedFilter {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        verdicts.extend(rows.iter().map(|row| match messages.cell(*row, 0) {
            Cell::Bytes(text) if text.starts_with(b"no") => Verdict::Accept,
            _ => Verdict::Reject,
        }));
        Ok(())
    }
}

/// Applies `change` while a client holds part of a batch. `afterwards` is the expected delivery from a batch
/// of `no2` and `d` that is published after the change.
async fn check(change: impl AsyncFn(&Harness), afterwards: &[&str]) {
    for kind in [SubscriptionType::Exclusive, SubscriptionType::Shared] {
        for (unacked, remaining) in [(None, vec![]), (Some(vec![0, 2]), vec!["a", "c"])] {
            let (harness, topic) = filtered(OnFailure::Withhold).await;
            let position = publish(&topic, [batch(&["no0", "a", "no1", "b", "c"])]).await[0];
            let mut client = Client::new(&topic, kind, 100).await;
            assert_eq!(texts(&client.next().await.entry), ["a", "b", "c"]);
            change(&harness).await;
            client.ack(position, unacked).await;
            assert_eq!(until(&topic, |_| true).await.msg_backlog, remaining.len() as u64, "{kind:?}");

            client.consumer.redeliver(None);
            if !remaining.is_empty() {
                assert_eq!(client.read(1).await, remaining, "{kind:?}");
            }
            // Any unexpected redelivery would arrive before this batch.
            publish(&topic, [batch(&["no2", "d"])]).await;
            assert_eq!(client.read(1).await, afterwards, "{kind:?}, after {remaining:?}");
            let stats = until(&topic, |_| true).await;
            assert_eq!((stats.msg_backlog, stats.unacked_messages), (0, 0), "{kind:?}, after {remaining:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_batch_is_acked_after_its_filter_is_replaced() {
    let swap = async |harness: &Harness| {
        let class = ClassName::new("test.Words").unwrap();
        harness
            .extensions
            .put_builtin(Builtin::filter(class, vec![Field::Payload], |_| Ok(Box::new(InvertedFilter))));
    };
    check(swap, &["no2"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_batch_is_acked_after_its_filter_is_unbound() {
    let unbind = async |harness: &Harness| {
        let target = Target::Topic(TopicName::new("t").unwrap());
        harness.remove_binding(&target, Some("s"));
    };
    check(unbind, &["no2", "d"]).await;
}
