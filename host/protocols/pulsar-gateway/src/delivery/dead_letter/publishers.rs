//! The tasks that publish dead letters, one for each dead-letter topic and identity.
//!
//! Ordered consumers wait for them, so a task keeps its producer open and sends all waiting letters together.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use weir_pulsar_common::RequestError;
use weir_types::TopicName;
use weir_wire::pulsar::command::CommandConnect;

use super::policies::Exemptions;
use super::setup;
use crate::Gateway;
use crate::cluster::credentials::Credentials;
use crate::cluster::rest::Rest;
use crate::cluster::side_producer::{EntryParts, SideProducer, chunk_of};
use crate::cluster::{Cluster, unavailable, until};

/// Time allowed for opening a producer.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Time for which a task takes letters.
const LIFETIME: Duration = Duration::from_secs(60);

/// Maximum number of tasks that wait for letters. A further task ends after its first request.
const MAX_KEPT: usize = 256;

/// Maximum number of requests that are sent together.
const MAX_GROUP: usize = 64;

/// The topic, the client's credentials if they are used, and whether the letters are encrypted.
type Key = (TopicName, Option<CommandConnect>, bool);

type Request = (Vec<EntryParts>, oneshot::Sender<Result<(), RequestError>>);

/// The running tasks. Each consumer has at most one request in their queues.
#[derive(Default)]
pub(super) struct Publishers {
    tasks: Mutex<HashMap<Key, mpsc::UnboundedSender<Request>>>,
    pub(super) exemptions: Arc<Exemptions>,
}

impl Publishers {
    /// Publishes entries with a client's credentials or else the gateway's, and waits for their receipts.
    pub(super) async fn publish(
        &self,
        gateway: &Gateway,
        client: Option<Credentials>,
        topic: TopicName,
        entries: Vec<EntryParts>,
    ) -> Result<(), RequestError> {
        let (sender, result) = oneshot::channel();
        self.submit(gateway, client, topic, (entries, sender));
        result.await.unwrap_or_else(|_aborted| Err(unavailable("the publisher has stopped")))
    }

    fn submit(&self, gateway: &Gateway, client: Option<Credentials>, topic: TopicName, mut request: Request) {
        let is_encrypted = request.0.iter().all(|(metadata, _)| !metadata.encryption_keys.is_empty());
        let key = (topic.clone(), client.as_ref().map(|client| client.connect.clone()), is_encrypted);
        let mut tasks = self.tasks.lock();
        if let Some(task) = tasks.get(&key) {
            let Err(ended) = task.send(request) else { return };
            request = ended.0;
        }
        let (task, requests) = mpsc::unbounded_channel();
        tasks.retain(|_, task| !task.is_closed());
        if tasks.len() < MAX_KEPT {
            tasks.insert(key, task);
        }
        let publisher = Publisher {
            cluster: Arc::clone(&gateway.cluster),
            rest: gateway.rest.acting_as(client.clone()),
            exemptions: Arc::clone(&self.exemptions),
            client,
            topic,
            is_encrypted,
            producer: None,
            has_opened: false,
            consumer_id: 0,
        };
        // A panic fails the waiting requests, and their retry starts another task.
        tokio::spawn(weir_tasks::contain_async(
            "a publisher of dead letters",
            publisher.run(request, requests),
        ));
    }
}

struct Publisher {
    cluster: Arc<Cluster>,
    rest: Arc<Rest>,
    exemptions: Arc<Exemptions>,
    client: Option<Credentials>,
    topic: TopicName,
    is_encrypted: bool,
    /// With the topic or partition that it publishes to.
    producer: Option<(SideProducer, TopicName)>,
    has_opened: bool,
    /// The id of the last consumer that has checked the subscription.
    consumer_id: u64,
}

impl Publisher {
    async fn run(mut self, first: Request, mut requests: mpsc::UnboundedReceiver<Request>) {
        let (deadline, mut group) = (Instant::now() + LIFETIME, vec![first]);
        loop {
            // The entries of a consumer that has gone are redelivered.
            group.retain(|(_, sender)| !sender.is_closed());
            if !group.is_empty() {
                let entries: Vec<_> = group.iter().flat_map(|(entries, _)| entries).collect();
                let mut rest = &entries[..];
                let result = self.publish(&mut rest).await;
                let (stored, mut end) = (entries.len() - rest.len(), 0);
                for (entries, sender) in group.drain(..) {
                    end += entries.len();
                    drop(sender.send(if end <= stored { Ok(()) } else { result.clone() }));
                }
            }
            let lost = async {
                match &mut self.producer {
                    Some((producer, _)) => producer.idle().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = sleep_until(deadline), if !requests.is_closed() => requests.close(),
                () = lost => self.producer = None,
                count = requests.recv_many(&mut group, MAX_GROUP) => if count == 0 { return },
            }
        }
    }

    /// Removes the entries from `rest` that are stored. It opens new producers for as long as each stores a message.
    async fn publish(&mut self, rest: &mut &[&EntryParts]) -> Result<(), RequestError> {
        // The topic may just have moved, so a kept producer's failure is not final.
        if let Some((mut producer, topic)) = self.producer.take()
            && until(Instant::now() + TIMEOUT, self.ensure_subscription(&mut producer, &topic)).await.is_ok()
            && self.send(producer, topic, rest).await.is_ok()
        {
            return Ok(());
        }
        loop {
            let (producer, topic) = until(Instant::now() + TIMEOUT, self.open()).await?;
            let before = rest.len();
            let result = self.send(producer, topic, rest).await;
            if result.is_ok() || rest.len() == before {
                return result;
            }
        }
    }

    /// Precedes each group of letters, because nothing would retain them if the subscription had been deleted, and a
    /// producer is not told of that.
    async fn ensure_subscription(
        &mut self,
        producer: &mut SideProducer,
        topic: &TopicName,
    ) -> Result<(), RequestError> {
        self.consumer_id += setup::IDS_PER_SUBSCRIBE;
        let connection = producer.connection();
        connection.resume();
        match setup::subscribe_on(connection, topic, self.consumer_id, false).await {
            Err(_refused) if !connection.is_dead() => self.prepare().await.map(drop),
            result => result,
        }
    }

    /// Keeps the producer if it succeeds.
    async fn send(
        &mut self,
        mut producer: SideProducer,
        topic: TopicName,
        rest: &mut &[&EntryParts],
    ) -> Result<(), RequestError> {
        let mut sent = 0;
        let send = async {
            for entry in *rest {
                sent += 1;
                producer.send((*entry).clone()).await?;
            }
            producer.confirm().await
        };
        let result = send.await;
        let mut stored = sent - producer.unconfirmed();
        // A chunked message is repeated from its first chunk.
        let chunk = rest.get(stored).and_then(|(metadata, _)| chunk_of(metadata));
        stored = stored.saturating_sub(chunk.map_or(0, |(index, _)| index));
        *rest = &rest[stored..];
        self.producer = result.is_ok().then_some((producer, topic));
        result
    }

    async fn prepare(&self) -> Result<setup::Prepared, RequestError> {
        let credentials = match &self.client {
            Some(credentials) => credentials.clone(),
            None => self.cluster.own_credentials().await?,
        };
        setup::prepare(&self.cluster, &credentials, &self.rest, &self.topic).await
    }

    async fn open(&mut self) -> Result<(SideProducer, TopicName), RequestError> {
        let ready = self.prepare().await?;
        let producer = SideProducer::open(ready.connection, &ready.topic, None, self.is_encrypted).await;
        // A new policy of the namespace may be what refused the producer, and a deletion what closed the last one.
        self.exemptions.ensure(&self.rest, &self.topic, ready.is_new || producer.is_err() || self.has_opened);
        self.has_opened = true;
        Ok((producer?, ready.topic))
    }
}
