//! Delivery budget tests: a connection that does not read uses only its own share of memory and blocks no
//! other connection.

use std::sync::Arc;

use super::harness::*;
use crate::delivery_budget::DeliveryBudget;
use crate::*;

/// Maximum size of one read, in bytes.
const READ_BYTES: usize = 1 << 20;

const ENTRY_BYTES: usize = 100 << 10;

fn large(n: usize) -> Vec<bytes::Bytes> {
    (0..n).map(|i| single(&format!("{}{i}", "0".repeat(ENTRY_BYTES)))).collect()
}

/// Subscribes a consumer on the connection that owns `share`.
async fn subscribe_on(
    topic: &Arc<Topic>,
    share: &ConnectionBudget,
    subscription: &str,
    kind: SubscriptionType,
) -> Client {
    let subscription = subscription.to_owned();
    Client::with(topic, ConsumerOptions { subscription, budget: share.clone(), ..options(kind) }, 0).await
}

fn number(delivery: &Delivery) -> usize {
    texts(&delivery.entry)[0].parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_connection_does_not_block_other_consumers() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    publish(&topic, large(60)).await;
    let budget = DeliveryBudget::new(usize::MAX, READ_BYTES, READ_BYTES);
    let (stalled_share, other) = (budget.connection(), budget.connection());
    let stuck = subscribe_on(&topic, &stalled_share, "s", SubscriptionType::Shared).await;
    let mut client = subscribe_on(&topic, &other, "s", SubscriptionType::Shared).await;
    stuck.consumer.flow(1_000);
    let stats = until(&topic, |stats| stats.unacked_messages > 0).await;
    let queued = usize::try_from(stats.unacked_messages).unwrap();
    assert!(queued <= READ_BYTES / ENTRY_BYTES, "{queued} entries are queued for the stalled consumer");
    client.consumer.flow(1_000);
    let mut numbers = Vec::new();
    // The stalled consumer's queue may have grown since, but at least this many entries remain.
    while numbers.len() < 60 - READ_BYTES / ENTRY_BYTES {
        let delivery = client.next().await;
        numbers.push(number(&delivery));
        assert!(budget.reserved() <= 2 * READ_BYTES);
    }
    // The stalled consumer's entries go to the other consumer.
    drop(stuck);
    while numbers.len() < 60 {
        numbers.push(number(&client.next().await));
    }
    numbers.sort_unstable();
    assert_eq!(numbers, (0..60).collect::<Vec<_>>(), "each entry must be delivered once");
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_of_one_connection_do_not_starve_each_other() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    publish(&topic, large(30)).await;
    let budget = DeliveryBudget::new(usize::MAX, 2 * READ_BYTES, READ_BYTES);
    let share = budget.connection();
    let mut clients = Vec::new();
    for subscription in ["a", "b", "c", "d", "e"] {
        clients.push(subscribe_on(&topic, &share, subscription, SubscriptionType::Exclusive).await);
    }
    // Each read returns more entries than one permit allows. The remainder must not fill the connection's
    // share.
    for round in 0..30 {
        for client in &mut clients {
            client.consumer.flow(1);
            let delivery = client.next().await;
            assert_eq!(number(&delivery), round);
            assert!(budget.reserved() <= 2 * READ_BYTES);
        }
    }
    drop(clients);
    // The dispatcher tasks release their remaining memory when they finish.
    let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
    while budget.reserved() > 0 {
        assert!(
            tokio::time::Instant::now() < deadline,
            "{} bytes of the budget were not released",
            budget.reserved()
        );
        tokio::task::yield_now().await;
    }
}
