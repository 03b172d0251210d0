use std::collections::BTreeMap;

use tokio::sync::{mpsc, oneshot};

use super::*;

type Reply = oneshot::Sender<Result<Properties, RequestError>>;

/// Returns a cache, and its requests for properties.
fn cache() -> (Arc<TopicCache>, mpsc::UnboundedReceiver<Reply>) {
    let (sender, requests) = mpsc::unbounded_channel();
    let fetch: Fetcher = Box::new(move |_name| {
        let (reply, replied) = oneshot::channel();
        sender.send(reply).unwrap();
        Box::pin(async { replied.await.unwrap_or_else(|_dropped| Err(unavailable("refused"))) })
    });
    (TopicCache::new(Duration::from_secs(3600), fetch), requests)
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
    let (cache, mut requests) = cache();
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
    let (cache, mut requests) = cache();
    let listing = tokio::spawn(cache.index(request(&cache), response(TOPICS), true));
    let mut open = Vec::new();
    while open.len() < MAX_UNKNOWN_FETCHES {
        open.push(requests.recv().await.unwrap());
    }
    listing.abort();
    assert!(listing.await.is_err_and(|error| error.is_cancelled()));
    assert!(requests.try_recv().is_err(), "too many concurrent requests");
    let reply = |reply: Reply| reply.send(Ok(Properties::default())).unwrap();
    open.into_iter().for_each(reply);
    for _ in MAX_UNKNOWN_FETCHES..TOPICS {
        reply(requests.recv().await.unwrap());
    }
    assert_eq!(count(cache.index(request(&cache), unchanged(), true).await), TOPICS);
    assert!(requests.try_recv().is_err(), "the retry fetched properties again");
}

#[tokio::test]
async fn one_failure_fails_the_listing_while_other_requests_hang() {
    let (cache, mut requests) = cache();
    let listing = tokio::spawn(cache.index(request(&cache), response(3), true));
    drop(requests.recv().await);
    let error = listing.await.unwrap().err().unwrap();
    assert_eq!(error, unavailable("the properties of persistent://t/n/0 are unknown: refused"));
    assert_eq!(count(cache.index(request(&cache), unchanged(), false).await), 3);
}

#[tokio::test]
async fn empty_and_idle_namespaces_are_not_kept() {
    let (cache, _requests) = cache();
    assert_eq!(count(cache.index(request(&cache), response(0), true).await), 0);
    assert!(cache.namespaces.lock().is_empty());
    assert_eq!(count(cache.index(request(&cache), response(1), false).await), 1);
    assert!(!cache.remove_if_idle(&(namespace(), None), Instant::now()));
    assert!(cache.remove_if_idle(&(namespace(), None), Instant::now() + IDLE_TIMEOUT));
    assert_eq!(request(&cache).command(1).topics_hash, None);
}

#[tokio::test]
async fn only_persistent_lists_are_shared_between_brokers() {
    for (mode, expected) in [(Mode::Persistent, 1), (Mode::All, 2)] {
        let (cache, _requests) = cache();
        let earlier = request_to(&cache, 1, mode);
        let later =
            NamesRequest { sent: earlier.sent + Duration::from_secs(1), ..request_to(&cache, 2, mode) };
        assert_eq!(count(cache.index(later, response(1), false).await), 1);
        assert_eq!(count(cache.index(earlier, response(2), false).await), expected, "{mode:?}");
    }
}
