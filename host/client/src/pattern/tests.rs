use tokio::join;
use tokio::net::TcpStream;
use weir_wire::pulsar::Command;
use weir_wire::pulsar::command::{
    CommandGetTopicsOfNamespaceResponse, CommandSubscribe, CommandSuccess, CommandWatchTopicListSuccess,
    CommandWatchTopicUpdate, FeatureFlags,
};

use super::*;
use crate::client::ClientOptions;
use crate::discovery::topic_list_hash;
use crate::testing::{Peer, Server, with_timeout};

/// Two overlapping patterns.
const PATTERNS: [&str; 2] = ["public/default/orders.*", "public/default/.*"];

fn full_names(locals: &[&str]) -> Vec<String> {
    locals.iter().map(|local| format!("persistent://public/default/{local}")).collect()
}

async fn connected(server: &Server) -> (Client, Peer<TcpStream>) {
    let flags = FeatureFlags { supports_topic_watchers: Some(true), ..FeatureFlags::default() };
    let connect = Client::connect(&server.url, ClientOptions::default());
    let (client, peer) = join!(connect, server.accept_with(flags));
    (client.unwrap(), peer)
}

/// Responds to a listing with `topics` and confirms the watch that follows. Returns the watcher id.
async fn list(peer: &mut Peer<TcpStream>, topics: &[String]) -> u64 {
    let Command::GetTopicsOfNamespace(request) = peer.command().await else { panic!("expected a listing") };
    peer.send(CommandGetTopicsOfNamespaceResponse {
        request_id: request.request_id,
        topics: topics.to_vec(),
        filtered: Some(true),
        changed: Some(true),
        ..Default::default()
    })
    .await;
    let Command::WatchTopicList(request) = peer.command().await else { panic!("expected a watch") };
    peer.send(CommandWatchTopicListSuccess {
        request_id: request.request_id,
        watcher_id: request.watcher_id,
        topics_hash: request.topics_hash().to_owned(),
        ..Default::default()
    })
    .await;
    request.watcher_id
}

/// Returns the next SUBSCRIBE without responding to it.
async fn subscribe(peer: &mut Peer<TcpStream>) -> CommandSubscribe {
    loop {
        match peer.command().await {
            Command::Subscribe(request) => return request,
            Command::Flow(_) => {}
            other => panic!("expected SUBSCRIBE, not {}", other.name()),
        }
    }
}

async fn succeed(peer: &mut Peer<TcpStream>, request: &CommandSubscribe) {
    peer.send(CommandSuccess { request_id: request.request_id, schema: None }).await;
}

#[tokio::test]
async fn topic_matching_two_patterns_is_subscribed_once() {
    let server = Server::start().await;
    let (client, mut peer) = connected(&server).await;
    let patterns = PATTERNS.map(str::to_owned);
    let (consumer, watchers) =
        join!(client.subscribe_patterns(&patterns, "all", PatternOptions::default()), async {
            let watchers = [
                list(&mut peer, &full_names(&["orders-a"])).await,
                list(&mut peer, &full_names(&["orders-a", "z"])).await,
            ];
            let mut topics = Vec::new();
            for _ in 0..2 {
                let request = subscribe(&mut peer).await;
                assert_eq!(request.initial_position(), InitialPosition::Latest);
                succeed(&mut peer, &request).await;
                topics.push(request.topic);
            }
            topics.sort();
            assert_eq!(topics, full_names(&["orders-a", "z"]));
            watchers
        });
    let mut consumer = consumer.unwrap();
    assert_eq!(consumer.consumer().topics().len(), 2);

    // Both watches report `orders-b`, and one also reports `y`. A duplicate subscribe for `orders-b` would
    // arrive before `y`.
    for (watcher_id, old, new) in [
        (watchers[0], &["orders-a"][..], &["orders-b"][..]),
        (watchers[1], &["orders-a", "z"], &["orders-b", "y"]),
    ] {
        let topics_hash = topic_list_hash(&full_names(&[old, new].concat()).into_iter().collect());
        let new_topics = full_names(new);
        peer.send(CommandWatchTopicUpdate {
            watcher_id,
            new_topics,
            deleted_topics: Vec::new(),
            topics_hash,
        })
        .await;
    }
    let mut later = Vec::new();
    let receiving = async {
        let received = consumer.receive().await;
        panic!("no message was sent, but receive returned {received:?}")
    };
    let subscribing = async {
        while later.len() < 2 {
            match peer.command().await {
                Command::Subscribe(request) => {
                    assert_eq!(
                        request.initial_position(),
                        InitialPosition::Earliest,
                        "a new topic must be consumed from its first message"
                    );
                    succeed(&mut peer, &request).await;
                    later.push(request.topic);
                }
                Command::Flow(_) => {}
                other => panic!("unexpected {}", other.name()),
            }
        }
    };
    tokio::select! {
        () = receiving => {}
        () = with_timeout(subscribing) => {}
    }
    assert_eq!(later, full_names(&["orders-b", "y"]));
}

#[tokio::test]
async fn topics_are_subscribed_concurrently() {
    let server = Server::start().await;
    let (client, mut peer) = connected(&server).await;
    let topics: Vec<String> = (0..40).map(|n| format!("persistent://public/default/{n}")).collect();
    let patterns = [PATTERNS[1].to_owned()];
    let (consumer, ()) =
        join!(client.subscribe_patterns(&patterns, "all", PatternOptions::default()), async {
            list(&mut peer, &topics).await;
            let mut unanswered = Vec::new();
            for n in 0..topics.len() {
                unanswered.push(subscribe(&mut peer).await);
                if unanswered.len() == 16 || n + 1 == topics.len() {
                    for request in unanswered.drain(..) {
                        succeed(&mut peer, &request).await;
                    }
                }
            }
        });
    assert_eq!(consumer.unwrap().consumer().topics().len(), topics.len());
}
