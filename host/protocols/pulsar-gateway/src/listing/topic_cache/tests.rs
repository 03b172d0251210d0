use std::collections::BTreeMap;

use futures_util::FutureExt as _;
use tempfile::TempDir;
use tokio::sync::{mpsc, oneshot};
use weir_listing::Index;

use super::fetching::BATCH_TOPICS;
use super::*;

type Reply = oneshot::Sender<Result<Option<Properties>, RequestError>>;

/// Passes on the requests for properties, and lists two topics.
struct Scripted(mpsc::UnboundedSender<Reply>);

impl Source for Scripted {
    fn properties(&self, _: TopicName) -> BoxFuture<'_, Result<Option<Properties>, RequestError>> {
        let (reply, replied) = oneshot::channel();
        self.0.send(reply).unwrap();
        Box::pin(async { replied.await.unwrap_or_else(|_dropped| Err(unavailable("refused"))) })
    }

    fn names(
        &self,
        _: CommandGetTopicsOfNamespace,
        _: Option<SocketAddr>,
    ) -> BoxFuture<'_, Result<CommandGetTopicsOfNamespaceResponse, RequestError>> {
        Box::pin(async { Ok(response(2)) })
    }
}

/// Returns a cache, its requests for properties, and its data directory.
fn cache() -> (Arc<TopicCache>, mpsc::UnboundedReceiver<Reply>, TempDir) {
    let ((sender, requests), data) = (mpsc::unbounded_channel(), TempDir::new().unwrap());
    let options = IndexOptions { refresh: Duration::from_secs(3600), rate: 200, memory: 1 << 20 };
    let state = crate::tests::shared_state(data.path());
    (TopicCache::new(options, Box::new(Scripted(sender)), state), requests, data)
}

impl TopicCache {
    fn index(
        self: &Arc<Self>,
        request: NamesRequest,
        response: CommandGetTopicsOfNamespaceResponse,
        needs_properties: bool,
    ) -> impl Future<Output = Result<Arc<Index>, RequestError>> + use<> {
        let listed = self.apply(request, response);
        async move { listed.await?.serve(needs_properties, |index| std::future::ready(Ok(index))).await }
    }
}

fn namespace() -> NamespaceName {
    NamespaceName::new("t/n").unwrap()
}

fn request_to(cache: &TopicCache, port: u16, mode: Mode) -> NamesRequest {
    let request = ListRequest { namespace: namespace(), mode, properties: BTreeMap::new(), role: None };
    cache.request(&request, ([127, 0, 0, 1], port).into())
}

fn request(cache: &TopicCache) -> NamesRequest {
    request_to(cache, 1, Mode::Persistent)
}

/// Returns a response whose hash is its number of topics.
fn response(topics: usize) -> CommandGetTopicsOfNamespaceResponse {
    CommandGetTopicsOfNamespaceResponse {
        topics: (0..topics).map(|n| format!("persistent://t/n/{n}")).collect(),
        topics_hash: Some(topics.to_string()),
        ..CommandGetTopicsOfNamespaceResponse::default()
    }
}

fn unchanged() -> CommandGetTopicsOfNamespaceResponse {
    CommandGetTopicsOfNamespaceResponse { changed: Some(false), ..response(0) }
}

fn count(index: Result<Arc<Index>, RequestError>) -> usize {
    index.unwrap().topics().count()
}

#[tokio::test]
async fn unchanged_refers_to_the_list_whose_hash_was_sent() {
    let (cache, mut requests, _data) = cache();
    assert!(cache.index(request(&cache), unchanged(), false).await.is_err());
    assert_eq!(count(cache.index(request(&cache), response(2), false).await), 2);
    let (earlier, later) = (request(&cache), request(&cache));
    assert_eq!(later.command(1).topics_hash.as_deref(), Some("2"));
    assert_eq!(count(cache.index(earlier, response(3), false).await), 3);
    assert_eq!(count(cache.index(later, unchanged(), false).await), 2);
    assert!(requests.try_recv().is_err(), "no listing needed properties");
}

#[tokio::test]
async fn fetching_is_bounded_and_outlives_the_listing() {
    const TOPICS: usize = 2 * BATCH_TOPICS;
    let (cache, mut requests, _data) = cache();
    let listing = tokio::spawn(cache.index(request(&cache), response(TOPICS), true));
    let mut open = Vec::new();
    while open.len() < MAX_UNKNOWN_FETCHES {
        open.push(requests.recv().await.unwrap());
    }
    listing.abort();
    assert!(listing.await.is_err_and(|error| error.is_cancelled()));
    assert!(requests.try_recv().is_err(), "too many concurrent requests");
    let reply = |reply: Reply| reply.send(Ok(Some(Properties::default()))).unwrap();
    open.into_iter().for_each(reply);
    for _ in MAX_UNKNOWN_FETCHES..TOPICS {
        reply(requests.recv().await.unwrap());
    }
    assert_eq!(count(cache.index(request(&cache), unchanged(), true).await), TOPICS);
    assert!(requests.try_recv().is_err(), "the retry fetched properties again");
}

#[tokio::test]
async fn failure_fails_the_listing_only_if_the_topic_is_still_there() {
    let (cache, mut requests, _data) = cache();
    let listing = tokio::spawn(cache.index(request(&cache), response(3), true));
    // The last name is fetched first. The cluster no longer lists it.
    drop(requests.recv().await);
    for _ in 0..2 {
        requests.recv().await.unwrap().send(Ok(Some(Properties::default()))).unwrap();
    }
    assert_eq!(count(listing.await.unwrap()), 2);

    cache.topic_changed(&TopicName::new("t/n/0").unwrap()).await;
    let listing = cache.index(request(&cache), response(2), true);
    tokio::spawn(async move { while requests.recv().await.is_some() {} });
    let error = listing.await.err().unwrap();
    assert_eq!(error, unavailable("the properties of persistent://t/n/0 are unknown: refused"));
    assert_eq!(count(cache.index(request(&cache), unchanged(), false).await), 2);
}

#[tokio::test]
async fn fetch_waits_for_a_creation_without_holding_a_permit() {
    let ((cache, mut requests, _data), permits) = (cache(), Semaphore::new(1));
    let mut fetch = Box::pin(cache.fetch_topic(TopicName::new("t/n/0").unwrap(), true, &permits));
    assert!(fetch.as_mut().now_or_never().is_none());
    assert_eq!(permits.available_permits(), 0);
    requests.try_recv().unwrap().send(Ok(None)).unwrap();
    assert!(fetch.as_mut().now_or_never().is_none());
    assert_eq!(permits.available_permits(), 1);
    let reply = async { requests.recv().await.unwrap().send(Ok(Some(Properties::default()))).unwrap() };
    assert!(tokio::join!(fetch, reply).0.result.is_ok());
}

#[tokio::test]
async fn empty_and_idle_namespaces_are_not_kept() {
    let (cache, _requests, _data) = cache();
    assert_eq!(count(cache.index(request(&cache), response(0), true).await), 0);
    assert!(cache.namespaces.lock().is_empty());
    assert_eq!(count(cache.index(request(&cache), response(1), false).await), 1);
    assert!(!cache.remove_if_idle(&(namespace(), Mode::Persistent, None), Instant::now()));
    assert!(cache.remove_if_idle(&(namespace(), Mode::Persistent, None), Instant::now() + IDLE_TIMEOUT));
    assert_eq!(request(&cache).command(1).topics_hash, None);
}

#[tokio::test]
async fn only_persistent_lists_are_shared_between_brokers() {
    for (mode, expected) in [(Mode::Persistent, 1), (Mode::All, 2)] {
        let (cache, _requests, _data) = cache();
        let earlier = request_to(&cache, 1, mode);
        let later =
            NamesRequest { sent: earlier.sent + Duration::from_secs(1), ..request_to(&cache, 2, mode) };
        assert_eq!(count(cache.index(later, response(1), false).await), 1);
        assert_eq!(count(cache.index(earlier, response(2), false).await), expected, "{mode:?}");
    }
}
