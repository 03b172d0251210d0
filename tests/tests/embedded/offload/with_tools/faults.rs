//! Offloading to a real S3 server with throttling, timeouts, a proxy and a missing bucket.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;
use serde_json::Value;
use weir_tests::s3::{KEY, S3, SECRET, offload_to};
use weir_tests::weir::{Home, Weir};

use crate::embedded::offload::{
    TOPIC, last_ledger, publish, trigger, until_finished, with_unlimited_retention,
};

/// How the proxy handles a request.
enum ProxyAction {
    Forward,
    SlowDown,
    Ignore,
    Disconnect,
}

/// Fault-injecting reverse proxy that also works as an HTTP forward proxy. It runs until the test process
/// exits.
struct HttpProxy {
    address: SocketAddr,
    /// The request head of each upload so far, in lower case.
    uploads: Arc<Mutex<Vec<String>>>,
}

impl HttpProxy {
    /// Starts the proxy. `rule` receives the number of earlier uploads and decides how to handle the next
    /// one. Other requests are forwarded.
    fn new(server: SocketAddr, rule: fn(usize) -> ProxyAction) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Self { address: listener.local_addr().unwrap(), uploads: Arc::default() };
        let uploads = Arc::clone(&proxy.uploads);
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let uploads = Arc::clone(&uploads);
                // A failed connection affects only its client.
                thread::spawn(move || serve(&client, server, rule, &uploads).is_ok());
            }
        });
        proxy
    }
}

fn serve(
    mut client: &TcpStream,
    server: SocketAddr,
    rule: fn(usize) -> ProxyAction,
    uploads: &Mutex<Vec<String>>,
) -> io::Result<()> {
    let mut input = BufReader::new(client);
    let mut head = String::new();
    while input.read_line(&mut head)? > 2 {}
    let lower = head.to_lowercase();
    let length = lower.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    input.read_exact(&mut body)?;
    let mut action = ProxyAction::Forward;
    if head.starts_with("PUT ") {
        let mut uploads = uploads.lock();
        action = rule(uploads.len());
        uploads.push(lower);
    }
    match action {
        ProxyAction::Forward => {
            let mut upstream = TcpStream::connect(server)?;
            let head = head.replacen(&format!("http://{server}"), "", 1).replacen(
                "\r\n",
                "\r\nConnection: close\r\n",
                1,
            );
            upstream.write_all(&[head.as_bytes(), &body].concat())?;
            io::copy(&mut upstream, &mut client).map(drop)
        }
        ProxyAction::SlowDown => {
            client.write_all(b"HTTP/1.1 503 Slow Down\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        }
        ProxyAction::Ignore => input.read_to_end(&mut body).map(drop),
        ProxyAction::Disconnect => Ok(()),
    }
}

/// Offloads one ledger and returns the final status.
fn offload_one(weir: &Weir) -> Value {
    publish(weir, TOPIC, 0..15);
    assert_eq!(trigger(weir, TOPIC, last_ledger(weir, TOPIC)).status, 204);
    until_finished(weir, TOPIC)
}

#[test]
fn offload_survives_timeout_disconnect_and_throttling() {
    let directory = tempfile::tempdir().unwrap();
    let s3 = S3::start(directory.path());
    let proxy = HttpProxy::new(s3.address, |earlier| match earlier {
        0 => ProxyAction::Ignore,
        1 => ProxyAction::Disconnect,
        2..7 => ProxyAction::SlowDown,
        _ => ProxyAction::Forward,
    });
    let weir =
        offload_to(with_unlimited_retention(Home::new()), proxy.address).env("AWS_TIMEOUT", "2s").start();
    let final_status = offload_one(&weir);
    assert_eq!(final_status["status"], "SUCCESS", "{final_status}");
    assert!(proxy.uploads.lock().len() >= 8);
    assert_eq!(s3.objects().len(), 1);
}

#[test]
fn credentials_file_and_its_client_options_are_applied() {
    let directory = tempfile::tempdir().unwrap();
    let s3 = S3::start(directory.path());
    let proxy = HttpProxy::new(s3.address, |_| ProxyAction::Forward);
    let home = offload_to(with_unlimited_retention(Home::new()), s3.address);
    let file = home.directory().join("credentials");
    let text = format!(
        "\u{feff}[default]\r\naws_access_key_id = {KEY}\r\n\r\naws_secret_access_key = {SECRET}  # archive\r\n\
         AWS_PROXY_URL=http://{}\r\nAWS_USER_AGENT=archiver\r\n",
        proxy.address
    );
    std::fs::write(&file, text).unwrap();
    let home = home.set(&format!("offload.credentials-file={}", file.display()));
    let home = home.env("AWS_SECRET_ACCESS_KEY", "another").env("AWS_SESSION_TOKEN", "another");

    let failure = home.env("AWS_ALLOW_HTTP", "false").try_start().err().unwrap();
    assert!(failure.log.contains("ALLOW_HTTP is false"), "{failure:?}");
    let weir = failure.home.env("AWS_ALLOW_HTTP", "true").start();
    let final_status = offload_one(&weir);
    assert_eq!(final_status["status"], "SUCCESS", "{final_status}");
    let head = proxy.uploads.lock()[0].clone();
    assert!(head.contains("user-agent: archiver") && !head.contains("x-amz-security-token"), "{head}");
}

#[test]
fn missing_bucket_is_named_in_error() {
    let directory = tempfile::tempdir().unwrap();
    let s3 = S3::start(directory.path());
    let weir = offload_to(with_unlimited_retention(Home::new()), s3.address)
        .set("offload.to=s3://missing/weir")
        .start();
    let error = offload_one(&weir)["lastError"].to_string();
    assert!(
        error.contains("the bucket or container does not exist") && error.contains("/missing/weir/"),
        "{error}"
    );
}
