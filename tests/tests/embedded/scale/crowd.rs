//! Load generator with many concurrent clients. Each has its own connection, topics, producers and consumers.

use serde_json::json;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use weir_client::{
    Client, ClientOptions, Consumer, ConsumerOptions, OutgoingMessage, Producer, ProducerOptions,
};
use weir_tests::weir::Weir;

/// Class of the filter on the filtered subscriptions.
pub(super) const LATE: &str = "demo.LateFlights";

/// Flight delays, in minutes, published to each topic. The filter passes the late ones. The last one is late,
/// so receiving it proves that all earlier ones were processed.
const DELAYS: [u32; 4] = [0, 90, 30, 120];
const LATE_DELAYS: [u32; 2] = [90, 120];

/// Size of the load. Topics are spread evenly over the connections, and subscriptions over the topics.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoadSize {
    pub(super) topics: usize,
    pub(super) connections: usize,
    pub(super) subscriptions: usize,
    /// Number of subscriptions that have a filter.
    pub(super) filtered: usize,
}

/// The load that weir must handle on two cores and 4 GiB.
pub(super) const TARGET_LOAD: LoadSize =
    LoadSize { topics: 10_000, connections: 1000, subscriptions: 5000, filtered: 100 };

/// The clients, which stay connected until this is dropped.
pub(super) struct Crowd {
    runtime: Runtime,
    members: Vec<CrowdClient>,
}

/// One client with its connection.
struct CrowdClient {
    /// Keeps the connection open.
    _client: Client,
    producers: Vec<Producer>,
    consumers: Vec<(Consumer, &'static [u32])>,
}

/// A topic and, if it has a subscription, the delays that the subscription must receive.
type TopicPlan = (String, Option<&'static [u32]>);

impl LoadSize {
    /// Returns the total number of deliveries after one round of publishing to every topic.
    pub(super) fn deliveries(self) -> usize {
        (self.subscriptions - self.filtered) * DELAYS.len() + self.filtered * LATE_DELAYS.len()
    }

    /// Returns the topics of each connection.
    fn topics(self) -> Vec<Vec<TopicPlan>> {
        let (topics_per_subscription, subscriptions_per_filter) =
            (self.topics / self.subscriptions, self.subscriptions / self.filtered);
        let mut all = vec![Vec::new(); self.connections];
        for n in 0..self.topics {
            let expected: &[u32] = if n % (topics_per_subscription * subscriptions_per_filter) == 0 {
                &LATE_DELAYS
            } else {
                &DELAYS
            };
            let topic = format!("persistent://public/default/many-{n}");
            all[n * self.connections / self.topics]
                .push((topic, (n % topics_per_subscription == 0).then_some(expected)));
        }
        all
    }
}

impl Crowd {
    /// Connects all clients. The late-flights sample filter must be registered in `weir`.
    ///
    /// # Panics
    /// Panics if a client is rejected.
    pub(super) fn gather(weir: &Weir, size: LoadSize) -> Self {
        let topics = size.topics();
        for (topic, expected) in topics.iter().flatten() {
            if *expected == Some(&LATE_DELAYS) {
                weir.bind(topic, "s", LATE, &json!({ "minutes": 60 }), "withhold");
            }
        }
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let url = weir.service_url();
        let members = runtime.block_on(async {
            let joining: JoinSet<CrowdClient> =
                topics.into_iter().map(|topics| CrowdClient::join(url.clone(), topics)).collect();
            joining.join_all().await
        });
        Self { runtime, members }
    }

    /// Publishes to all topics concurrently, and checks that every subscription receives and acknowledges
    /// exactly its expected messages, in order.
    ///
    /// # Panics
    /// Panics if a message is missing or unexpected.
    pub(super) fn exchange(&mut self) {
        let members = std::mem::take(&mut self.members);
        self.members = self.runtime.block_on(async {
            let working: JoinSet<CrowdClient> = members.into_iter().map(CrowdClient::exchange).collect();
            working.join_all().await
        });
    }
}

impl CrowdClient {
    async fn join(url: String, topics: Vec<TopicPlan>) -> Self {
        let client = Client::connect(&url, ClientOptions::default()).await.unwrap();
        let (mut producers, mut consumers) = (Vec::new(), Vec::new());
        for (topic, expected) in topics {
            if let Some(expected) = expected {
                let consumer =
                    client.subscribe(std::slice::from_ref(&topic), "s", ConsumerOptions::default()).await;
                consumers.push((consumer.unwrap(), expected));
            }
            let options = ProducerOptions { batch: None, ..ProducerOptions::default() };
            producers.push(client.producer(&topic, options).await.unwrap());
        }
        Self { _client: client, producers, consumers }
    }

    async fn exchange(mut self) -> Self {
        let mut receipts = Vec::new();
        for producer in &self.producers {
            for delay in DELAYS {
                let message = OutgoingMessage::new(producer.topic().to_owned());
                receipts.push(producer.enqueue(message.property("delay", delay.to_string())).await.unwrap());
            }
        }
        for receipt in receipts {
            receipt.wait().await.unwrap();
        }
        for (consumer, expected) in &mut self.consumers {
            let topic = consumer.topics().next().unwrap().to_owned();
            let mut received = Vec::new();
            for delay in *expected {
                let message = consumer.receive().await.unwrap();
                assert_eq!(message.properties, [("delay".to_owned(), delay.to_string())], "{topic}");
                assert_eq!(message.payload, topic);
                received.push(message);
            }
            consumer.acknowledge_all(&received).await.unwrap();
        }
        self
    }
}
