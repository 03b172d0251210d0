use std::time::Duration;

use tokio::io::{DuplexStream, duplex};
use tokio::join;
use weir_wire::pulsar::command::{
    CommandAuthChallenge, CommandConnected, CommandError, CommandFlow, CommandGetLastMessageId,
    CommandSuccess, CommandUnsubscribe, FeatureFlags, MessageIdData,
};

use super::*;
use crate::Security;
use crate::testing::{Peer, with_timeout};

fn connect_options() -> ConnectOptions {
    let long = Duration::from_secs(20);
    ConnectOptions { token: None, has_certificate: false, proxy_to: None, timeout: long, keep_alive: long }
}

/// Opens a connection and returns it with the server's end.
async fn connected(options: ConnectOptions) -> (Connection, Peer<DuplexStream>) {
    let (client_end, server_end) = duplex(1 << 20);
    let mut peer = Peer::new(server_end);
    let (connection, ()) =
        join!(Connection::open(client_end, options), peer.handshake("scripted", FeatureFlags::default()));
    (connection.unwrap(), peer)
}

fn unsubscribe(request_id: u64) -> CommandUnsubscribe {
    CommandUnsubscribe { consumer_id: 1, request_id, force: None }
}

/// Returns the id of the next request.
async fn request_id(peer: &mut Peer<DuplexStream>) -> u64 {
    match peer.command().await {
        Command::Unsubscribe(request) => request.request_id,
        Command::GetLastMessageId(request) => request.request_id,
        other => panic!("unexpected {}", other.name()),
    }
}

fn success(request_id: u64) -> CommandSuccess {
    CommandSuccess { request_id, schema: None }
}

#[tokio::test]
async fn handshake_negotiates_limits_and_protocol_version() {
    let (connection, _peer) = connected(connect_options()).await;
    assert_eq!(connection.server.max_message_size, 1 << 20);
    assert_eq!(connection.server.protocol_version, 21);
}

#[tokio::test]
async fn token_is_sent_on_connect_and_on_auth_challenge() {
    let (client_end, server_end) = duplex(1 << 20);
    let mut peer = Peer::new(server_end);
    let server = async {
        let Some(Frame::Simple(Command::Connect(connect))) = peer.next().await else {
            panic!("expected CONNECT")
        };
        assert_eq!(connect.auth_method_name(), "token");
        assert_eq!(connect.auth_data.unwrap(), "secret");
        peer.send(CommandAuthChallenge::default()).await;
        let Command::AuthResponse(response) = peer.command().await else { panic!("expected AUTH_RESPONSE") };
        assert_eq!(response.response.unwrap().auth_data.unwrap(), "secret");
        peer.send(CommandConnected { server_version: "s".into(), ..Default::default() }).await;
    };
    let (connection, ()) = join!(
        Connection::open(
            client_end,
            ConnectOptions { token: Some(TokenSource::Fixed("secret".into())), ..connect_options() }
        ),
        server
    );
    assert_eq!(connection.unwrap().server.max_message_size, DEFAULT_MAX_MESSAGE_SIZE);
}

#[tokio::test]
async fn challenge_on_an_open_connection_gets_a_fresh_token() {
    let calls = AtomicU64::new(0);
    let supplier = move || match calls.fetch_add(1, Ordering::Relaxed) {
        call @ ..2 => Ok(format!("token-{call}")),
        _ => Err(std::io::Error::other("the issuer is down")),
    };
    let token = Security::default().token_supplier(supplier).token;
    let (connection, mut peer) = connected(ConnectOptions { token, ..connect_options() }).await;
    peer.send(CommandAuthChallenge::default()).await;
    let Command::AuthResponse(response) = peer.command().await else { panic!("expected AUTH_RESPONSE") };
    assert_eq!(response.response.unwrap().auth_data.unwrap(), "token-1");

    peer.send(CommandAuthChallenge::default()).await;
    let error = with_timeout(connection.request(unsubscribe)).await.unwrap_err();
    assert_eq!(
        (&*error.to_string(), error.is_permanent()),
        ("cannot get the token: the issuer is down", false)
    );
}

#[tokio::test]
async fn refused_refresh_is_final() {
    let (connection, mut peer) = connected(connect_options()).await;
    let error = ServerError::AuthenticationError.into();
    peer.send(CommandError { request_id: NO_REQUEST, error, message: "expired".into() }).await;
    let error = with_timeout(connection.request(unsubscribe)).await.unwrap_err();
    assert_eq!((&*error.to_string(), error.is_permanent()), ("refreshing the token failed: expired", true));
}

#[tokio::test]
async fn rejected_handshake_reports_the_reason() {
    let (client_end, server_end) = duplex(1 << 20);
    let mut peer = Peer::new(server_end);
    peer.send(CommandError {
        request_id: NO_REQUEST,
        error: ServerError::AuthenticationError.into(),
        message: "no such token".into(),
    })
    .await;
    let error = Connection::open(client_end, connect_options()).await.unwrap_err();
    assert_eq!(error.to_string(), "connecting failed: no such token");
    assert!(error.is_permanent());
}

#[tokio::test(start_paused = true)]
async fn handshake_times_out() {
    let (client_end, _server_end) = duplex(1 << 20);
    let options = ConnectOptions { timeout: Duration::from_millis(10), ..connect_options() };
    let error = with_timeout(Connection::open(client_end, options)).await.unwrap_err();
    assert!(matches!(error, Error::Timeout { request: "CONNECT", .. }), "{error}");
}

#[tokio::test]
async fn responses_are_matched_to_their_requests() {
    let (connection, mut peer) = connected(connect_options()).await;
    let server = async {
        let (first, second) = (request_id(&mut peer).await, request_id(&mut peer).await);
        peer.send(CommandError {
            request_id: second,
            error: ServerError::MetadataError.into(),
            message: "Consumer not found".into(),
        })
        .await;
        peer.send(success(first)).await;
    };
    let (first, second, ()) = join!(
        connection.request(unsubscribe),
        connection.request(|request_id| CommandGetLastMessageId { consumer_id: 1, request_id }),
        server
    );
    assert!(matches!(first, Ok(Command::Success(_))));
    let error = second.unwrap_err().to_string();
    assert_eq!(error, "fetching the last message id failed: Consumer not found");
}

#[tokio::test(start_paused = true)]
async fn request_times_out_and_its_late_response_is_ignored() {
    let (connection, mut peer) =
        connected(ConnectOptions { timeout: Duration::from_millis(10), ..connect_options() }).await;
    let error = connection.request(unsubscribe).await.unwrap_err();
    assert!(matches!(error, Error::Timeout { request: "UNSUBSCRIBE", .. }), "{error}");
    assert!(connection.shared.state.lock().requests.is_empty());
    let late = request_id(&mut peer).await;
    peer.send(success(late)).await;
    peer.send(CommandPing {}).await;
    assert_eq!(peer.next().await, Some(Frame::Simple(CommandPong {}.into())));
}

#[tokio::test]
async fn ping_is_answered_with_pong() {
    let (_connection, mut peer) = connected(connect_options()).await;
    peer.send(CommandPing {}).await;
    assert_eq!(peer.next().await, Some(Frame::Simple(CommandPong {}.into())));
}

#[tokio::test(start_paused = true)]
async fn silent_server_is_pinged_and_then_disconnected() {
    let (connection, mut peer) =
        connected(ConnectOptions { keep_alive: Duration::from_millis(20), ..connect_options() }).await;
    assert_eq!(peer.next().await, Some(Frame::Simple(CommandPing {}.into())));
    // This request gets no response, so it fails when the connection closes.
    let error = with_timeout(connection.request(unsubscribe)).await.unwrap_err();
    assert_eq!(error.to_string(), "connection closed: the server sent nothing for 20ms");
    assert!(connection.is_closed());
}

#[tokio::test]
async fn disconnect_fails_requests_and_closes_channels() {
    let (connection, mut peer) = connected(connect_options()).await;
    let mut deliveries = connection.add_consumer(1, 1).unwrap();
    let mut receipts = connection.add_producer(1, 1).unwrap();
    let server = async {
        request_id(&mut peer).await;
        drop(peer);
    };
    let (response, ()) = join!(connection.request(unsubscribe), server);
    assert!(matches!(response, Err(Error::Closed(_))), "{response:?}");
    assert!(with_timeout(deliveries.recv()).await.is_none());
    assert!(with_timeout(receipts.recv()).await.is_none());
    assert!(matches!(connection.request(unsubscribe).await, Err(Error::Closed(_))));
    assert!(connection.add_consumer(2, 1).is_err());
}

#[tokio::test]
async fn error_without_a_request_id_closes_the_connection() {
    let (connection, mut peer) = connected(connect_options()).await;
    let server = async {
        request_id(&mut peer).await;
        peer.send(CommandError {
            request_id: NO_REQUEST,
            error: ServerError::NotAllowedError.into(),
            message: "too many connections".into(),
        })
        .await;
    };
    let (response, ()) = join!(connection.request(unsubscribe), server);
    assert_eq!(response.unwrap_err().to_string(), "connection closed: too many connections");
}

#[tokio::test]
async fn invalid_frame_closes_the_connection() {
    let (connection, mut peer) = connected(connect_options()).await;
    peer.send_bytes(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
    let error = with_timeout(connection.request(unsubscribe)).await.unwrap_err();
    assert!(matches!(error, Error::Protocol(_)), "{error}");
}

#[tokio::test]
async fn exceeding_permits_closes_the_connection() {
    let (connection, mut peer) = connected(connect_options()).await;
    let mut deliveries = connection.add_consumer(7, 2).unwrap();
    for entry_id in 0..3 {
        let message_id = MessageIdData { ledger_id: 1, entry_id, ..Default::default() };
        peer.send_entry(CommandMessage { consumer_id: 7, message_id, ..Default::default() }, b"entry").await;
    }
    let error = with_timeout(connection.request(unsubscribe)).await.unwrap_err();
    assert_eq!(error.to_string(), "connection closed: the server exceeded the permits of consumer 7");
    assert_eq!(deliveries.recv().await.unwrap().entry, "entry");
}

#[tokio::test]
async fn unknown_commands_are_ignored() {
    let (connection, mut peer) = connected(connect_options()).await;
    peer.send_bytes(&[0, 0, 0, 7, 0, 0, 0, 3, 8, 0xe7, 7]).await;
    peer.send(CommandFlow { consumer_id: 9, message_permits: 1 }).await;
    let server = async {
        let id = request_id(&mut peer).await;
        peer.send(success(id)).await;
    };
    let (response, ()) = join!(connection.request(unsubscribe), server);
    assert!(response.is_ok());
}

#[tokio::test]
async fn dropping_the_last_handle_flushes_and_closes() {
    let (connection, mut peer) = connected(connect_options()).await;
    let other = connection.clone();
    drop(connection);
    other.send(&CommandFlow { consumer_id: 1, message_permits: 5 }.into());
    drop(other);
    assert!(matches!(peer.next().await, Some(Frame::Simple(Command::Flow(_)))));
    assert_eq!(peer.next().await, None);
}
