//! Delivery budget tests: a connection that does not read uses only its own share of memory and blocks no
//! other connection.

use std::sync::Arc;

use super::rig::*;
use crate::budget::Budget;
use crate::*;

/// Maximum size of one read, in bytes.
const READ: usize = 1 << 20;

const ENTRY: usize = 100 << 10;

fn large(n: usize) -> Vec<bytes::Bytes> {
    (0..n).map(|i| single(&format!("{}{i}", "0".repeat(ENTRY)))).collect()
}

/// Subscribes a consumer on the connection that owns `share`.
async fn on(topic: &Arc<Topic>, share: &Share, subscription: &str, kind: SubscriptionType) -> Client {
    let subscription = subscription.to_owned();
    Client::with(topic, ConsumerOptions { subscription, share: share.clone(), ..options(kind) }, 0).await
}

fn number(delivery: &Delivery) -> usize {
    texts(&delivery.entry)[0].parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_connection_does_not_block_other_consumers() {
    let rig = Rig::new().await;
    let topic = rig.topic("t").await;
    publish(&topic, large(60)).await;
    let budget = Budget::new(usize::MAX, READ, READ);
    let (deaf, other) = (budget.share(), budget.share());
    let stuck = on(&topic, &deaf, "s", SubscriptionType::Shared).await;
    let mut client = on(&topic, &other, "s", SubscriptionType::Shared).await;
    stuck.consumer.flow(1_000);
    let stats = until(&topic, |stats| stats.unacked_messages > 0).await;
    let kept = usize::try_from(stats.unacked_messages).unwrap();
    assert!(kept <= READ / ENTRY, "{kept} entries are queued for the stalled consumer");
    client.consumer.flow(1_000);
    let mut numbers = Vec::new();
    // The stalled consumer's queue may have grown since, but at least this many entries remain.
    while numbers.len() < 60 - READ / ENTRY {
        let delivery = client.next().await;
        numbers.push(number(&delivery));
        assert!(budget.held() <= 2 * READ);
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
    let rig = Rig::new().await;
    let topic = rig.topic("t").await;
    publish(&topic, large(30)).await;
    let budget = Budget::new(usize::MAX, 2 * READ, READ);
    let share = budget.share();
    let mut clients = Vec::new();
    for subscription in ["a", "b", "c", "d", "e"] {
        clients.push(on(&topic, &share, subscription, SubscriptionType::Exclusive).await);
    }
    // Each read returns more entries than one permit allows. The remainder must not fill the connection's
    // share.
    for round in 0..30 {
        for client in &mut clients {
            client.consumer.flow(1);
            let delivery = client.next().await;
            assert_eq!(number(&delivery), round);
            assert!(budget.held() <= 2 * READ);
        }
    }
    drop(clients);
    // The dispatcher tasks release their remaining memory when they finish.
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while budget.held() > 0 {
        assert!(
            tokio::time::Instant::now() < deadline,
            "{} bytes of the budget were not released",
            budget.held()
        );
        tokio::task::yield_now().await;
    }
}
