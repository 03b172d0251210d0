use std::future::Future;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use weir_wire::rocketmq::Decoder;
use weir_wire::rocketmq::frame::encode;

use super::*;

const PATIENCE: Duration = Duration::from_secs(60);

fn limits() -> Limits {
    Limits {
        connections: 1,
        pulls: 1,
        frame: 1 << 20,
        filter: 64 << 10,
        pending_output: 1 << 20,
        pending_requests: 1 << 10,
        pending_deliveries: 1 << 10,
        all_deliveries: 1 << 20,
        largest_unpacked: 1 << 20,
        idle: PATIENCE,
    }
}

fn request(opaque: i32) -> Frame {
    Frame::request(RequestCode::GetMaxOffset, opaque, Fields::new())
}

fn bytes(frame: &Frame) -> Bytes {
    let mut bytes = BytesMut::new();
    encode(frame, &mut bytes).unwrap();
    bytes.freeze()
}

/// Connects to a mock server, which receives the accepted socket.
async fn connected<S: Future<Output = ()> + Send + 'static>(
    server: impl FnOnce(TcpStream) -> S + Send + 'static,
) -> (Arc<Remote>, Reading) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move { server(listener.accept().await.unwrap().0).await });
    Remote::connect(&address, &limits(), &limits().memory()).await.unwrap()
}

/// Reads `n` requests from a socket.
async fn requests(socket: &mut TcpStream, n: usize) -> Vec<Frame> {
    let (mut buffer, mut found) = (BytesMut::new(), Vec::new());
    while found.len() < n {
        match Decoder::default().decode(&mut buffer).unwrap() {
            Some(frame) => found.push(frame),
            None => drop(socket.read_buf(&mut buffer).await.unwrap()),
        }
    }
    found
}

#[tokio::test]
async fn routes_responses_to_callers_and_forwards_other_frames() {
    let said = request(7);
    let (remote, mut reading) = connected(|mut socket| async move {
        let received = requests(&mut socket, 2).await;
        // Send a server-initiated request first, then the responses in reverse order.
        socket.write_all(&bytes(&request(7))).await.unwrap();
        for request in received.iter().rev() {
            let response = request.response(weir_wire::rocketmq::ResponseCode::Success, None);
            // Each response exceeds the memory budget, so only one is held at a time.
            let response = Frame { body: vec![0; 64 << 10].into(), ..response };
            socket.write_all(&bytes(&response)).await.unwrap();
        }
        let _open = requests(&mut socket, 1).await;
    })
    .await;
    let passed = tokio::spawn(async move {
        let first = reading.next().await.unwrap();
        let _end = reading.next().await;
        first
    });
    let (first, second) = (request(1), request(2));
    let ask = async |request| remote.ask(request, PATIENCE).await.map(|response| response.frame.opaque);
    let (first, second) = tokio::join!(ask(&first), ask(&second));
    assert_eq!((first, second), (Ok(1), Ok(2)));
    remote.pass_on(bytes(&request(3))).await.unwrap();
    assert_eq!(passed.await.unwrap(), Some(bytes(&said)));
}

#[tokio::test]
async fn pending_requests_fail_when_connection_closes() {
    let (remote, mut reading) =
        connected(|mut socket| async move { drop(requests(&mut socket, 1).await) }).await;
    let reads = tokio::spawn(async move { while let Ok(Some(_)) = reading.next().await {} });
    assert_eq!(remote.ask(&request(1), PATIENCE).await.err(), Some(Unanswered::Gone));
    reads.await.unwrap();
    assert!(remote.has_ended());
    assert_eq!(remote.ask(&request(2), PATIENCE).await.err(), Some(Unanswered::Gone));
}

#[tokio::test]
async fn request_times_out_without_response() {
    let (remote, _reading) =
        connected(|mut socket| async move { drop(requests(&mut socket, 2).await) }).await;
    let asked = remote.ask(&request(1), Duration::from_millis(10)).await;
    assert_eq!(asked.err(), Some(Unanswered::Late));
    assert!(remote.asked.lock().is_empty(), "the timed-out request is no longer pending");
}
