use tokio::join;
use weir_wire::pulsar::Frame;
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{
    CommandError, CommandGetTopicsOfNamespaceResponse, CommandLookupTopicResponse,
    CommandPartitionedTopicMetadataResponse,
};

use super::*;
use crate::testing::{Peer, Server};

/// Connects a client and returns it with the server's end of the connection.
async fn connected(server: &Server) -> (Client, Peer<TcpStream>) {
    let (client, peer) = join!(Client::connect(&server.url, ClientOptions::default()), server.accept());
    (client.unwrap(), peer)
}

#[tokio::test]
async fn listing_request_carries_properties() {
    let server = Server::start().await;
    let (client, mut peer) = connected(&server).await;
    let properties = [("env".to_owned(), "prod".to_owned()), ("region".to_owned(), "us-west".to_owned())];
    let listing = client.topics_of_namespace(
        "public/default",
        TopicsMode::All,
        Some("persistent://public/default/.*"),
        &properties,
        Some("3b616a66"),
    );
    let (list, ()) = join!(listing, async {
        let Command::GetTopicsOfNamespace(request) = peer.command().await else {
            panic!("expected GET_TOPICS_OF_NAMESPACE")
        };
        assert_eq!(request.namespace, "public/default");
        assert_eq!(request.mode(), TopicsMode::All);
        assert_eq!(request.topics_pattern(), "persistent://public/default/.*");
        assert_eq!(request.topics_hash(), "3b616a66");
        assert_eq!(request.properties, [KeyValue::new("env", "prod"), KeyValue::new("region", "us-west")]);
        peer.send(CommandGetTopicsOfNamespaceResponse {
            request_id: request.request_id,
            topics: vec!["persistent://public/default/orders".into()],
            filtered: Some(true),
            topics_hash: Some("00000000".into()),
            changed: None,
        })
        .await;
    });
    let expected = TopicList {
        topics: vec!["persistent://public/default/orders".into()],
        filtered: true,
        hash: Some("00000000".into()),
        changed: true,
    };
    assert_eq!(list.unwrap(), expected);
}

#[tokio::test]
async fn failed_listing_returns_an_error() {
    let server = Server::start().await;
    let (client, mut peer) = connected(&server).await;
    let listing = client.topics_of_namespace("t/n", TopicsMode::Persistent, None, &[], None);
    let (list, ()) = join!(listing, async {
        let Command::GetTopicsOfNamespace(request) = peer.command().await else {
            panic!("expected GET_TOPICS_OF_NAMESPACE")
        };
        peer.send(CommandError {
            request_id: request.request_id,
            error: ServerError::MetadataError.into(),
            message: "lister failed".into(),
        })
        .await;
    });
    let error = list.unwrap_err();
    assert_eq!(error.to_string(), "listing topics failed: lister failed");
}

#[tokio::test]
async fn partitions_returns_partition_names() {
    let server = Server::start().await;
    let (client, mut peer) = connected(&server).await;
    let (names, ()) = join!(client.partitions("persistent://t/n/x", false), async {
        let Some(Frame::Simple(Command::PartitionedTopicMetadata(request))) = peer.next().await else {
            panic!("expected PARTITIONED_METADATA")
        };
        assert!(!request.metadata_auto_creation_enabled());
        peer.send(CommandPartitionedTopicMetadataResponse {
            partitions: Some(2),
            request_id: request.request_id,
            response: Some(MetadataLookupType::Success.into()),
            ..Default::default()
        })
        .await;
    });
    assert_eq!(names.unwrap(), ["persistent://t/n/x-partition-0", "persistent://t/n/x-partition-1"]);
}

#[tokio::test]
async fn missing_response_field_is_a_failure() {
    let server = Server::start().await;
    let (client, mut peer) = connected(&server).await;
    let (names, ()) = join!(client.partitions("x", true), async {
        let Some(Frame::Simple(Command::PartitionedTopicMetadata(request))) = peer.next().await else {
            panic!("expected PARTITIONED_METADATA")
        };
        peer.send(CommandPartitionedTopicMetadataResponse {
            request_id: request.request_id,
            error: Some(ServerError::InvalidTopicName.into()),
            message: Some("bad name".into()),
            ..Default::default()
        })
        .await;
    });
    let error = names.unwrap_err();
    assert_eq!(error.to_string(), "fetching partition metadata failed: bad name");
}

#[tokio::test]
async fn lookup_follows_redirects() {
    let (first, second) = (Server::start().await, Server::start().await);
    let (client, mut peer) = connected(&first).await;
    let lookup_response = |request_id, to: &Server, response: LookupType| CommandLookupTopicResponse {
        broker_service_url: Some(to.url.clone()),
        response: Some(response.into()),
        request_id,
        authoritative: Some(true),
        ..Default::default()
    };
    let (connection, _open) = join!(client.connection_for("x"), async {
        let Some(Frame::Simple(Command::LookupTopic(request))) = peer.next().await else {
            panic!("expected LOOKUP")
        };
        assert!(!request.authoritative());
        peer.send(lookup_response(request.request_id, &second, LookupType::Redirect)).await;
        let mut other = second.accept().await;
        let Some(Frame::Simple(Command::LookupTopic(request))) = other.next().await else {
            panic!("expected LOOKUP")
        };
        assert!(request.authoritative());
        other.send(lookup_response(request.request_id, &second, LookupType::Connect)).await;
        other
    });
    assert!(!connection.unwrap().is_closed());
    assert_eq!(client.inner.connections.lock().len(), 2);
}

#[tokio::test]
async fn connect_error_names_the_address() {
    let server = Server::start().await;
    let url = server.url.clone();
    drop(server);
    let error = Client::connect(&url, ClientOptions::default()).await.unwrap_err();
    let expected = format!("cannot connect to {}: ", url.trim_start_matches("pulsar://"));
    assert!(error.to_string().starts_with(&expected), "{error}");
}

#[track_caller]
fn check(url: &str, expected: &[&str]) {
    assert_eq!(hosts(url).unwrap(), expected);
}

#[test]
fn service_urls_are_parsed() {
    check("pulsar://localhost:6650", &["localhost:6650"]);
    check("localhost:6650", &["localhost:6650"]);
    check("a:1,[::1]:2", &["a:1", "[::1]:2"]);
    check("pulsar://localhost/", &["localhost:6650"]);
    check("pulsar://a,b:1234", &["a:6650", "b:1234"]);
    check("pulsar+ssl://a,b:1234", &["a:6651", "b:1234"]);
    check("pulsar://[::1]", &["[::1]:6650"]);
    check("pulsar://[::1]:7000", &["[::1]:7000"]);
}

#[test]
fn invalid_service_urls_are_rejected() {
    for url in ["", "localhost", "a:1,b", "http://localhost:8080", "pulsar://", "pulsar://a/b", "pulsar://:1"]
    {
        let error = hosts(url).unwrap_err();
        assert!(error.to_string().contains("expected pulsar://host:port"), "{url}: {error}");
    }
}

#[test]
fn server_name_is_the_host_without_its_port() {
    for (address, name) in
        [("weir.example:1", "weir.example"), ("10.0.0.1:1", "10.0.0.1"), ("[::1]:1", "::1")]
    {
        assert_eq!(server_name(address).unwrap().to_str(), name);
    }
    assert!(server_name("a b:1").unwrap_err().to_string().contains("neither a DNS name nor an IP address"));
}

#[tokio::test]
async fn lookup_without_an_address_for_the_scheme_is_final() {
    let server = Server::start().await;
    let (client, mut peer) = connected(&server).await;
    let (connection, ()) = join!(client.connection_for("x"), async {
        let Some(Frame::Simple(Command::LookupTopic(request))) = peer.next().await else {
            panic!("expected LOOKUP")
        };
        peer.send(CommandLookupTopicResponse {
            broker_service_url_tls: Some(server.url.replace(PLAIN_SCHEME, TLS_SCHEME)),
            response: Some(LookupType::Connect.into()),
            request_id: request.request_id,
            ..Default::default()
        })
        .await;
    });
    let error = connection.unwrap_err();
    assert_eq!(
        (&*error.to_string(), error.is_permanent()),
        ("the broker of x has no pulsar:// address", true)
    );
}

#[test]
fn partition_index_is_parsed_from_the_name() {
    assert_eq!(partition_of("persistent://t/n/x-partition-12"), 12);
    assert_eq!(partition_of("persistent://t/n/x"), -1);
    assert_eq!(partition_of("persistent://t/n/x-partition-"), -1);
}
