use std::future::Future;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use weir_wire::rocketmq::ResponseCode;

use super::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

const KEEP_ALIVE: Duration = Duration::from_millis(250);

fn limits() -> Limits {
    Limits {
        connections: 1,
        pulls: 1,
        frame: 1 << 20,
        filter: 64 << 10,
        pending_output: 1 << 20,
        pending_requests: 1 << 10,
        pending_deliveries: 1 << 10,
        total_pending_deliveries: 1 << 20,
        max_decompressed_size: 1 << 20,
        idle_timeout: TEST_TIMEOUT,
        keep_alive: TEST_TIMEOUT,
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
) -> (Arc<Upstream>, UpstreamReader) {
    connected_with(ServerKind::Broker, &limits(), server).await
}

async fn connected_with<S: Future<Output = ()> + Send + 'static>(
    kind: ServerKind,
    limits: &Limits,
    server: impl FnOnce(TcpStream) -> S + Send + 'static,
) -> (Arc<Upstream>, UpstreamReader) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move { server(listener.accept().await.unwrap().0).await });
    Upstream::connect(&Arc::default(), kind, &address, limits, &limits.memory()).await.unwrap()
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
    let server_request = request(7);
    let (upstream, mut upstream_reader) = connected(|mut socket| async move {
        let received = requests(&mut socket, 2).await;
        // Send a server-initiated request first, then the responses in reverse order.
        socket.write_all(&bytes(&request(7))).await.unwrap();
        for request in received.iter().rev() {
            let response = request.response(ResponseCode::Success, None);
            // Each response exceeds the memory budget, so only one is held at a time.
            let response = Frame { body: vec![0; 64 << 10].into(), ..response };
            socket.write_all(&bytes(&response)).await.unwrap();
        }
        let _open = requests(&mut socket, 1).await;
    })
    .await;
    let forwarded = tokio::spawn(async move {
        let first = upstream_reader.next().await.unwrap().map(|relayed| relayed.bytes);
        let _end = upstream_reader.next().await;
        first
    });
    let (first, second) = (request(1), request(2));
    let call = async |request| upstream.call(request, TEST_TIMEOUT).await.map(|response| response.opaque);
    let (first, second) = tokio::join!(call(&first), call(&second));
    assert_eq!((first, second), (Ok(1), Ok(2)));
    upstream.forward(bytes(&request(3))).await.unwrap();
    assert_eq!(forwarded.await.unwrap(), Some(bytes(&server_request)));
}

#[tokio::test]
async fn pending_requests_fail_when_connection_closes() {
    let (upstream, mut upstream_reader) =
        connected(|mut socket| async move { drop(requests(&mut socket, 1).await) }).await;
    let reads = tokio::spawn(async move { while let Ok(Some(_)) = upstream_reader.next().await {} });
    assert_eq!(upstream.call(&request(1), TEST_TIMEOUT).await.err(), Some(RequestError::ConnectionClosed));
    reads.await.unwrap();
    assert!(upstream.closed.is_cancelled());
    assert_eq!(upstream.call(&request(2), TEST_TIMEOUT).await.err(), Some(RequestError::ConnectionClosed));
}

#[tokio::test]
async fn request_times_out_without_response() {
    let (upstream, _reading) =
        connected(|mut socket| async move { drop(requests(&mut socket, 2).await) }).await;
    let result = upstream.call(&request(1), Duration::from_millis(10)).await;
    assert_eq!(result.err(), Some(RequestError::Timeout));
    assert!(upstream.pending.lock().is_empty(), "the timed-out request is no longer pending");
}

#[tokio::test]
async fn connection_lasts_until_a_probe_has_no_response() {
    let limits = Limits { keep_alive: KEEP_ALIVE, ..limits() };
    for (kind, code) in [
        (ServerKind::Broker, RequestCode::CheckClientConfig),
        (ServerKind::NameServer, RequestCode::GetRouteInfoByTopic),
    ] {
        let (probe, mut probes) = tokio::sync::mpsc::unbounded_channel();
        let (upstream, mut upstream_reader) = connected_with(kind, &limits, move |mut socket| async move {
            for response in [Some(ResponseCode::Success), Some(ResponseCode::NoPermission), None] {
                let request = requests(&mut socket, 1).await.remove(0);
                probe.send(request.code).unwrap();
                if let Some(response) = response {
                    socket.write_all(&bytes(&request.response(response, None))).await.unwrap();
                }
            }
            std::future::pending::<()>().await;
        })
        .await;
        // No response to a probe is returned for the client.
        assert!(upstream_reader.next().await.unwrap_err().is_timeout());
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| probes.try_recv().ok())), [code.number(); 3]);
        drop(upstream_reader);
        assert_eq!(
            upstream.call(&request(1), TEST_TIMEOUT).await.err(),
            Some(RequestError::ConnectionClosed)
        );
    }
}

#[tokio::test]
async fn wait_for_memory_does_not_count_as_silence() {
    let large = bytes(&Frame { body: vec![0; 64 << 10].into(), ..request(7) });
    let (limits, sent) = (Limits { keep_alive: KEEP_ALIVE, ..limits() }, large.repeat(2));
    let (_upstream, mut upstream_reader) =
        connected_with(ServerKind::Broker, &limits, |mut socket| async move {
            socket.write_all(&sent).await.unwrap();
            std::future::pending::<()>().await;
        })
        .await;
    // It exceeds the budget, so the second frame waits until a slow client has taken it.
    let first = upstream_reader.next().await.unwrap();
    let release = async move {
        tokio::time::sleep(4 * KEEP_ALIVE).await;
        drop(first);
    };
    let (second, ()) = tokio::join!(upstream_reader.next(), release);
    assert_eq!(second.unwrap().map(|it| (it.bytes, it.request_id)), Some((large, None)));
}

/// The timeout of a write in these tests, and the time that a slow broker takes for each.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
const WRITE_TIME: Duration = Duration::from_millis(100);

async fn write(upstream: &Upstream) -> Option<RequestError> {
    let code = RequestCode::SendMessageV2;
    upstream.request_among_writes(code, Fields::new(), Bytes::new(), WRITE_TIMEOUT).await.err()
}

async fn lock(upstream: &Upstream) -> Option<RequestError> {
    let code = RequestCode::LockBatchMq;
    upstream.request_among_writes(code, Fields::new(), Bytes::new(), WRITE_TIME / 2).await.err()
}

#[tokio::test]
async fn requests_wait_while_earlier_writes_are_confirmed() {
    const WRITES: usize = 15;
    let (upstream, mut upstream_reader) = connected(|mut socket| async move {
        let received = requests(&mut socket, WRITES + 1).await;
        for (index, request) in received.iter().enumerate() {
            let mut responses = bytes(&request.response(ResponseCode::Success, None)).to_vec();
            if index + 1 == WRITES {
                responses.extend(bytes(&received[WRITES].response(ResponseCode::Success, None)));
            }
            tokio::time::sleep(WRITE_TIME).await;
            socket.write_all(&responses).await.unwrap();
        }
    })
    .await;
    let _reader = AbortOnDropHandle::new(tokio::spawn(async move { upstream_reader.next().await }));
    let writes = futures_util::future::join_all((0..WRITES).map(|_| write(&upstream)));
    assert_eq!(tokio::join!(biased; writes, lock(&upstream)), (vec![None; WRITES], None));
}

#[tokio::test]
async fn lost_write_times_out_while_later_ones_are_confirmed() {
    let (upstream, mut upstream_reader) = connected(|mut socket| async move {
        let mut last = requests(&mut socket, 2).await.remove(1);
        loop {
            tokio::time::sleep(WRITE_TIME).await;
            socket.write_all(&bytes(&last.response(ResponseCode::Success, None))).await.unwrap();
            last = requests(&mut socket, 1).await.remove(0);
        }
    })
    .await;
    let _reader = AbortOnDropHandle::new(tokio::spawn(async move { upstream_reader.next().await }));
    tokio::select! {
        biased;
        lost = timeout(TEST_TIMEOUT, write(&upstream)) => assert_eq!(lost, Ok(Some(RequestError::Timeout))),
        () = async { while write(&upstream).await.is_none() {} } => panic!("a later write failed"),
    }
}

#[tokio::test]
async fn request_keeps_its_own_timeout_without_writes() {
    let (upstream, _reading) =
        connected(|mut socket| async move { drop(requests(&mut socket, 2).await) }).await;
    assert_eq!(timeout(WRITE_TIMEOUT, lock(&upstream)).await, Ok(Some(RequestError::Timeout)));
}

#[tokio::test]
async fn reservation_outlasts_the_response() {
    let (upstream, mut upstream_reader) = connected(|mut socket| async move {
        let response = requests(&mut socket, 1).await[0].response(ResponseCode::Success, None);
        for frame in [response, request(7)] {
            socket.write_all(&bytes(&Frame { body: vec![0; 64 << 10].into(), ..frame })).await.unwrap();
        }
    })
    .await;
    let mut next = tokio::spawn(async move { upstream_reader.next().await });
    let Response { frame, reservation } = upstream.exchange(&request(1), TEST_TIMEOUT).await.unwrap();
    drop(frame);
    assert!(timeout(KEEP_ALIVE, &mut next).await.is_err(), "the next frame waits for the memory");
    drop(reservation);
    assert!(next.await.unwrap().unwrap().is_some());
}
