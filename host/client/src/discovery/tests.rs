use tokio::join;
use tokio::net::TcpStream;
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{
    CommandError, CommandGetTopicsOfNamespace, CommandGetTopicsOfNamespaceResponse,
    CommandWatchTopicListSuccess, FeatureFlags, KeyValue,
};

use super::*;
use crate::client::ClientOptions;
use crate::testing::{Peer, Server, with_timeout};

const PATTERN: &str = "persistent://public/default/orders.*";

fn full_names(locals: &[&str]) -> Vec<String> {
    locals.iter().map(|local| format!("persistent://public/default/{local}")).collect()
}

fn hash(locals: &[&str]) -> String {
    topic_list_hash(&full_names(locals).into_iter().collect::<BTreeSet<_>>())
}

fn watcher_flags() -> FeatureFlags {
    FeatureFlags { supports_topic_watchers: Some(true), ..FeatureFlags::default() }
}

fn options() -> DiscoveryOptions {
    let properties = vec![("env".to_owned(), "prod".to_owned())];
    DiscoveryOptions { properties, ..DiscoveryOptions::default() }
}

/// Expects a listing request and responds like a server that applies patterns.
async fn answer_list(peer: &mut Peer<TcpStream>, locals: &[&str]) -> CommandGetTopicsOfNamespace {
    let Command::GetTopicsOfNamespace(request) = peer.command().await else { panic!("expected a listing") };
    let changed = request.topics_hash.as_deref() != Some(&hash(locals));
    peer.send(CommandGetTopicsOfNamespaceResponse {
        request_id: request.request_id,
        topics: if changed { full_names(locals) } else { Vec::new() },
        filtered: Some(true),
        topics_hash: Some(hash(locals)),
        changed: Some(changed),
    })
    .await;
    request
}

async fn answer_watch(peer: &mut Peer<TcpStream>, locals: &[&str]) -> CommandWatchTopicList {
    let Command::WatchTopicList(request) = peer.command().await else { panic!("expected a watch") };
    let is_known = request.topics_hash.as_deref() == Some(&hash(locals));
    peer.send(CommandWatchTopicListSuccess {
        request_id: request.request_id,
        watcher_id: request.watcher_id,
        topic: if is_known { Vec::new() } else { full_names(locals) },
        topics_hash: hash(locals),
    })
    .await;
    request
}

async fn update(peer: &mut Peer<TcpStream>, watcher_id: u64, new: &[&str], deleted: &[&str], hash: String) {
    let update = CommandWatchTopicUpdate {
        watcher_id,
        new_topics: full_names(new),
        deleted_topics: full_names(deleted),
        topics_hash: hash,
    };
    peer.send(update).await;
}

async fn connected(server: &Server, flags: FeatureFlags) -> (Client, Peer<TcpStream>) {
    let connect = Client::connect(&server.url, ClientOptions::default());
    let (client, peer) = join!(connect, server.accept_with(flags));
    (client.unwrap(), peer)
}

fn change(gained: &[&str], lost: &[&str]) -> TopicChange {
    TopicChange { gained: full_names(gained), lost: full_names(lost) }
}

#[tokio::test]
async fn watch_updates_are_applied() {
    let server = Server::start().await;
    let (client, mut peer) = connected(&server, watcher_flags()).await;
    let (discovery, id) = join!(client.discover(PATTERN, options()), async {
        let request = answer_list(&mut peer, &["orders-a"]).await;
        assert_eq!((request.namespace.as_str(), request.topics_pattern()), ("public/default", PATTERN));
        assert_eq!(request.properties, [KeyValue::new("env", "prod")]);
        // A topic is created between the listing and the watch.
        let request = answer_watch(&mut peer, &["orders-a", "orders-b"]).await;
        assert_eq!(request.topics_hash(), hash(&["orders-a"]));
        request.watcher_id
    });
    let mut discovery = discovery.unwrap();
    assert!(discovery.is_watched());
    assert_eq!(discovery.topics().collect::<Vec<_>>(), full_names(&["orders-a", "orders-b"]));
    update(&mut peer, id, &["orders-c"], &["orders-a"], hash(&["orders-b", "orders-c"])).await;
    assert_eq!(with_timeout(discovery.next()).await, change(&["orders-c"], &["orders-a"]));

    // An update with a mismatching hash triggers a full listing, which reports the missed change.
    update(&mut peer, id, &[], &["orders-b"], hash(&["orders-c", "orders-d"])).await;
    assert_eq!(with_timeout(discovery.next()).await, change(&[], &["orders-b"]));
    let (reported, ()) = join!(with_timeout(discovery.next()), async {
        let request = answer_list(&mut peer, &["orders-c", "orders-d"]).await;
        assert_eq!(request.topics_hash(), hash(&["orders-c"]));
    });
    assert_eq!(reported, change(&["orders-d"], &[]));

    // After a disconnect, the client lists and watches again with the hash of its known topics.
    drop(peer);
    let (reported, (_peer, request)) = join!(with_timeout(discovery.next()), async {
        let mut peer = server.accept_with(watcher_flags()).await;
        answer_list(&mut peer, &["orders-c", "orders-d", "orders-e"]).await;
        let request = answer_watch(&mut peer, &["orders-c", "orders-d", "orders-e"]).await;
        (peer, request)
    });
    assert_eq!(reported, change(&["orders-e"], &[]));
    assert_eq!(request.topics_hash(), hash(&["orders-c", "orders-d", "orders-e"]));
}

#[tokio::test]
async fn server_without_watches_is_polled() {
    let server = Server::start().await;
    let (client, mut peer) = connected(&server, FeatureFlags::default()).await;
    let options = DiscoveryOptions { period: Duration::from_millis(20), ..options() };
    let (discovery, _) = join!(client.discover(PATTERN, options), answer_list(&mut peer, &["orders-a"]));
    let mut discovery = discovery.unwrap();
    assert!(!discovery.is_watched());
    let (reported, ()) = join!(with_timeout(discovery.next()), async {
        // First no change, then a failure that must not remove any topic, then a new topic.
        answer_list(&mut peer, &["orders-a"]).await;
        let Command::GetTopicsOfNamespace(request) = peer.command().await else {
            panic!("expected a listing")
        };
        let error = ServerError::MetadataError as i32;
        peer.send(CommandError { request_id: request.request_id, error, message: "no database".into() })
            .await;
        answer_list(&mut peer, &["orders-a", "orders-b"]).await;
    });
    assert_eq!(reported, change(&["orders-b"], &[]));
}

#[tokio::test]
async fn other_servers_are_not_watched_with_properties() {
    let server = Server::start().await;
    let connect = Client::connect(&server.url, ClientOptions::default());
    let (client, mut peer) = join!(connect, server.accept_as("Pulsar Server 4.2.4", watcher_flags()));
    let client = client.unwrap();
    let listed = DiscoveryOptions { period: Duration::from_millis(20), ..options() };
    let (discovery, _) = join!(client.discover(PATTERN, listed), answer_list(&mut peer, &["orders-a"]));
    let mut discovery = discovery.unwrap();
    assert!(!discovery.is_watched());
    let (reported, request) = join!(with_timeout(discovery.next()), answer_list(&mut peer, &["orders-b"]));
    assert_eq!(reported, change(&["orders-b"], &["orders-a"]));
    assert_eq!(request.properties, [KeyValue::new("env", "prod")]);
    drop(discovery);
    // Without properties, watching is safe on any server.
    let (discovery, ()) = join!(client.discover(PATTERN, DiscoveryOptions::default()), async {
        answer_list(&mut peer, &["orders-a"]).await;
        answer_watch(&mut peer, &["orders-a"]).await;
    });
    assert!(discovery.unwrap().is_watched());
}

#[tokio::test]
async fn rejected_watch_falls_back_to_polling() {
    let server = Server::start().await;
    let (client, mut peer) = connected(&server, watcher_flags()).await;
    let options = DiscoveryOptions { period: Duration::from_millis(20), ..options() };
    let (discovery, ()) = join!(client.discover(PATTERN, options), async {
        answer_list(&mut peer, &[]).await;
        let Command::WatchTopicList(request) = peer.command().await else { panic!("expected a watch") };
        let error = ServerError::NotAllowedError as i32;
        peer.send(CommandError { request_id: request.request_id, error, message: "not here".into() }).await;
    });
    let mut discovery = discovery.unwrap();
    assert_eq!((discovery.is_watched(), discovery.topics().len()), (false, 0));
    let (reported, _) = join!(with_timeout(discovery.next()), async {
        // The rejected watch is closed.
        assert!(matches!(peer.command().await, Command::WatchTopicListClose(_)));
        answer_list(&mut peer, &["orders-a"]).await
    });
    assert_eq!(reported, change(&["orders-a"], &[]));
}

#[tokio::test]
async fn pattern_is_applied_locally_if_the_server_does_not() {
    let names = full_names(&["tp-partition-0", "tp-partition-01", "tp2", "xtp"]);
    let local =
        |pattern: &str| -> Vec<String> { matching(pattern, names.clone()).unwrap().into_iter().collect() };
    assert_eq!(local("persistent://public/default/tp"), full_names(&["tp-partition-0"]));
    assert_eq!(local("public/default/tp.*"), full_names(&["tp-partition-0", "tp-partition-01", "tp2"]));
    assert_eq!(local("public/default/.*tp"), full_names(&["tp-partition-0", "xtp"]));
    let error = matching("public/default/(?!x).*", names).unwrap_err().to_string();
    assert!(error.contains("the client cannot compile it"), "{error}");
}

#[tokio::test]
async fn pattern_must_start_with_a_namespace() {
    let server = Server::start().await;
    let (client, _peer) = connected(&server, watcher_flags()).await;
    for pattern in ["orders.*", "public/orders.*", "persistent:///x/.*"] {
        let error = client.discover(pattern, options()).await.unwrap_err();
        assert!(error.to_string().contains("tenant/namespace/REGEX"), "{error}");
    }
}

#[test]
fn topic_list_hash_matches_the_servers() {
    assert_eq!(hash(&[]), "00000000");
    assert_eq!(hash(&["orders", "orders-eu", "orders-us"]), "5958c183");
    assert_eq!(hash(&["\u{FF5E}", "\u{10000}"]), "c829bc65");
}
